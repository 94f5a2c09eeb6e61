package explore

import (
	"fmt"

	"github.com/baton-ha/baton/raftify/core"
)

// probe is the application of an explored core. Its report is the term and vote on the disk at the moment of the
// call, so a reader of the report can check that the vote was durable by then (R1). Its takeover is done once it is
// durable.
type probe struct {
	core.BasicHook
	id   core.NodeID
	disk core.HardState     // the durable state of this node
	cfg  core.Configuration // the newest observed configuration
	prev core.Configuration // the previous one
	bad  string             // the first wrong report
}

// reportOf returns a report: the durable term and vote.
func reportOf(hs core.HardState) string { return fmt.Sprintf("%d %v", hs.Term, hs.Vote) }

// promised returns the report of a node that has voted for id in a term.
func promised(t core.Term, id core.NodeID) string {
	return fmt.Sprintf("%d %v", t, core.Vote{Kind: core.VoteFor, ID: id})
}

func (p *probe) clone() *probe {
	q := *p
	q.BasicHook = p.Clone()
	return &q
}

func (p *probe) Observe(_ core.Instant, s core.Status) {
	if s.Cfg.Version != p.cfg.Version {
		p.prev = p.cfg
		p.cfg = s.Cfg
	}
}

func (p *probe) Report() []byte { return []byte(reportOf(p.disk)) }

// Elected checks the reports of a winner (I5): they are from a majority of its configuration, and each was read when
// the vote was durable.
func (p *probe) Elected(now core.Instant, t core.Term, reports []core.Report) {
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
