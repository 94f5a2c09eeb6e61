package consensus

import (
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/raftify/core"
)

// tracedChain wraps the replication core's [core.Hook] to trace the votes that won an election. The election core
// passes those votes directly to the hook, so the loop would not otherwise see them.
type tracedChain struct {
	stepDownAnnotator
	t *trace.Writer
}

func (c tracedChain) Elected(now core.Instant, term core.Term, reports []core.Report) {
	c.t.RecordElected(term, reports)
	c.Chain.Elected(now, term, reports)
}

// hook returns the replication core as the election core's hook, wrapped for tracing if tracing is enabled.
func (l *Loop) hook() core.Hook {
	if l.trace == nil {
		return stepDownAnnotator{l.chain}
	}
	return tracedChain{stepDownAnnotator{l.chain}, l.trace}
}

// traceStart records the node's initial state in the trace. It is called before the owner loop starts.
func (l *Loop) traceStart() {
	if l.trace == nil {
		return
	}
	synced, tip, hash := l.cfg.Store.Position()
	if tip == 0 {
		hash = l.cfg.Genesis
	}
	l.trace.RecordStart(l.cfg.ID, l.election.Status(), core.Term(synced),
		replication.Ref{Height: tip, Hash: hash}, l.chain.Commit())
	l.trace.Flush()
}

// traceElection returns the callback that traces the election core's actions, or nil if tracing is disabled.
func (l *Loop) traceElection() func(core.Ready) {
	if l.trace == nil {
		return nil
	}
	return l.trace.RecordElection
}

// traceChain records the actions of the replication core, before they are carried out.
func (l *Loop) traceChain(c *core.Core, r *replication.Ready) {
	if l.trace != nil {
		l.trace.RecordReplication(l.cfg.ID, c.Status().Role == core.RoleLeader, r)
	}
}

// traceStep records the lease and the commit at the end of a step, and flushes the trace.
func (l *Loop) traceStep(now core.Instant, c *core.Core) {
	if l.trace != nil {
		l.trace.RecordStep(now, c.Status().Lease, l.chain.Commit())
		l.trace.Flush()
	}
}
