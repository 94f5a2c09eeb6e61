package consensus

import (
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
)

// tracedChain records the votes of a won election. The election core passes them directly to its hook, so the loop
// would not see them otherwise.
type tracedChain struct {
	explainedChain
	t *trace.Writer
}

func (c tracedChain) Elected(now core.Instant, term core.Term, reports []core.Report) {
	c.t.Elected(term, reports)
	c.Chain.Elected(now, term, reports)
}

// hook returns the hook of the election core: the replication core, with tracing if there is a trace.
func (l *Loop) hook() core.Hook {
	if l.trace == nil {
		return explainedChain{l.chain}
	}
	return tracedChain{explainedChain{l.chain}, l.trace}
}

// traceStart records the state with which this run begins. Nothing runs yet.
func (l *Loop) traceStart() {
	if l.trace == nil {
		return
	}
	synced, tip, hash := l.cfg.Store.Position()
	if tip == 0 {
		hash = l.cfg.Genesis
	}
	l.trace.Start(l.cfg.ID, l.election.Status(), core.Term(synced),
		replication.Ref{Height: tip, Hash: hash}, l.chain.Commit())
	l.trace.Flush()
}

// traceElection returns the function that records the election core, nil without a trace.
func (l *Loop) traceElection() func(core.Ready) {
	if l.trace == nil {
		return nil
	}
	return l.trace.Election
}

// traceChain records the actions of the replication core, before they are carried out.
func (l *Loop) traceChain(c *core.Core, r *replication.Ready) {
	if l.trace != nil {
		l.trace.Chain(l.cfg.ID, c.Status().Role == core.RoleLeader, r)
	}
}

// traceStep ends the record of a step.
func (l *Loop) traceStep(now core.Instant, c *core.Core) {
	if l.trace != nil {
		l.trace.Stepped(now, c.Status().Lease, l.chain.Commit())
		l.trace.Flush()
	}
}
