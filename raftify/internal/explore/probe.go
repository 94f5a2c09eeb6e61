package explore

import (
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// probeHook is the core.Hook used in explorations. The report that it attaches to a vote contains the term and vote on
// disk at that moment, so the receiver can check that the vote was already durable (R1). It completes a takeover as
// soon as the takeover is durable.
type probeHook struct {
	core.BasicHook
	id   core.NodeID
	disk core.HardState     // the durable state of this node
	cfg  core.Configuration // the latest configuration observed
	prev core.Configuration // the configuration before cfg
	bad  string             // describes the first invalid report, if any
}

// reportOf formats the term and vote in hs as a vote report.
func reportOf(hs core.HardState) string { return fmt.Sprintf("%d %v", hs.Term, hs.Vote) }

// promised returns the report that we expect from a node that has durably voted for id in term t.
func promised(t core.Term, id core.NodeID) string {
	return fmt.Sprintf("%d %v", t, core.Vote{Kind: core.VoteFor, ID: id})
}

func (p *probeHook) clone() *probeHook {
	q := *p
	q.BasicHook = p.Clone()
	return &q
}

func (p *probeHook) Observe(_ core.Instant, s core.Status) {
	if s.Cfg.Version != p.cfg.Version {
		p.prev = p.cfg
		p.cfg = s.Cfg
	}
}

func (p *probeHook) Report() []byte { return []byte(reportOf(p.disk)) }

// Elected checks the reports that an election winner has collected. They must come from a majority of its
// configuration, and each must have been read after the vote was durable (I5).
func (p *probeHook) Elected(now core.Instant, t core.Term, reports []core.Report) {
	voters := 0
	for _, r := range reports {
		if p.cfg.IsVoter(r.From) {
			voters++
		}
		if want := promised(t, p.id); string(r.Attachment) != want && p.bad == "" {
			p.bad = fmt.Sprintf("I5: %s takes over term %d by a report of %s that was read at %q, not at %q", p.id, t,
				r.From, r.Attachment, want)
		}
	}
	if voters < p.cfg.Majority() && p.bad == "" {
		p.bad = fmt.Sprintf("I5: %s takes over term %d by the reports of %d of the voters %v", p.id, t, voters,
			p.cfg.Voters())
	}
	p.BasicHook.Elected(now, t, reports)
}
