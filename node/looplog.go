package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/node/trace"
	"github.com/baton-ha/baton/raftify/core"
)

// electionEvent logs an event of the election, so that an operator can follow it.
func (n *Node) electionEvent(e core.Event) {
	log := n.log.With().Uint64("term", uint64(e.Term)).Logger()
	switch e.Kind {
	case core.EventBootstrapped:
		log.Info().Uint64("config", e.Cfg.Ver).Msg("first configuration of the cluster adopted")
	case core.EventJoined:
		log.Info().Uint64("config", e.Cfg.Ver).Msg("joined the cluster as a learner")
	case core.EventReconfigured:
		log.Warn().Uint64("config", e.Cfg.Ver).Str("member", string(e.Peer)).Str("change", e.Detail).
			Msg("membership changed by this leader")
	case core.EventJoinRefused:
		// raftify logs a warning, at a limited rate
		log.Debug().Str("member", string(e.Peer)).Str("why", e.Detail).Msg("request to join refused")
	case core.EventAwaitsMembers: // raftify logs a warning
	case core.EventAlarm:
		n.metrics.alarms.Inc()
		log.Error().Msg(e.Detail)
	case core.EventTerm:
		log.Debug().Str("why", e.Detail).Msg("new term")
	case core.EventRole:
		log.Info().Str("role", e.Role.String()).Str("why", e.Detail).Msg("role")
	case core.EventElected:
		n.metrics.elected.Inc()
		log.Info().Msg("elected by a majority, the takeover begins")
	case core.EventStepDown:
		log.Warn().Str("why", e.Detail).Msg("stepping down")
	case core.EventLeader:
		log.Info().Str("leader", string(e.Peer)).Msg("leader")
	case core.EventVoteGranted:
		log.Info().Str("to", string(e.Peer)).Msg("vote granted")
	case core.EventVoteRefused:
		log.Debug().Str("to", string(e.Peer)).Str("why", e.Detail).Msg("vote refused")
	case core.EventTransfer:
		log.Info().Str("peer", string(e.Peer)).Str("what", e.Detail).Msg("leadership transfer")
	case core.EventConfig:
		log.Info().Uint64("config", e.Cfg.Ver).Msg("configuration")
	case core.EventExitNotice:
		log.Info().Str("peer", string(e.Peer)).Uint64("boot", e.Seq).
			Msg("its supervisor reports that this run has ended")
	case core.EventSuspected:
		log.Info().Str("peer", string(e.Peer)).Msg("the leader's host refuses connections")
	case core.EventFitness:
		if n.health.Stopping() {
			break
		}
		log.Warn().Str("fitness", e.Detail).Msg("fitness to lead")
	case core.EventStale:
		n.metrics.alarms.Inc()
		log.Error().Str("why", e.Detail).Msg("this data folder can never be used again")
	case core.EventLeave:
		log.Info().Str("leader", string(e.Peer)).Str("why_not", e.Detail).Msg("answer to this node's request to leave")
	// the end of the takeover is logged instead; rounds belong to reads; a node has no register
	case core.EventLeading, core.EventRound, core.EventRegister:
	}
}

// electionLogger returns the logger for the election, which uses slog.
func electionLogger(log zerolog.Logger) *slog.Logger {
	return slog.New(withoutTime{zerolog.NewSlogHandler(log.With().Str("part", "raftify").Logger())})
}

// withoutTime removes the time from records, because Config.Logger adds its own.
type withoutTime struct{ slog.Handler }

func (w withoutTime) Handle(ctx context.Context, r slog.Record) error {
	r.Time = time.Time{}
	return w.Handler.Handle(ctx, r)
}

// followLog logs that this node adopts the chain of a leader: one line when it begins to follow the leader of a term,
// at most one a second after that, and one when it has caught up. It belongs to the owner loop.
type followLog struct {
	log    zerolog.Logger
	term   core.Term
	logged time.Time // the last line
	count  int       // adoptions since then
	last   replication.Ref
}

const followLogEvery = time.Second

// synced records that the own chain equals the chain of the leader of a term, up to ref.
func (f *followLog) synced(ref replication.Ref, term core.Term, now time.Time) {
	f.last = ref
	f.count++
	if term != f.term || now.Sub(f.logged) >= followLogEvery {
		f.term, f.logged = term, now
		f.line("own chain follows the term's leader")
	}
}

// appended records that the node has appended a proposed block: it has caught up.
func (f *followLog) appended() {
	if f.count > 0 {
		f.line("own chain has caught up with the term's leader")
	}
}

func (f *followLog) line(text string) {
	f.log.Info().Stringer("block", f.last).Uint64("term", uint64(f.term)).Int("records", f.count).Msg(text)
	f.count = 0
}

// tracedChain records the calls of the election core that only the replication core receives.
type tracedChain struct {
	*replication.Chain
	t *trace.Writer
}

func (c tracedChain) Elected(now core.Instant, term core.Term, reports []core.Report) {
	c.t.Elected(term, reports)
	c.Chain.Elected(now, term, reports)
}

// hook returns the functions that the election core calls.
func (l *ownerLoop) hook() core.Hook {
	if l.trace == nil {
		return l.chain
	}
	return tracedChain{l.chain, l.trace}
}

// traceStart records the state with which this run begins. Nothing runs yet.
func (l *ownerLoop) traceStart(genesis block.Hash) {
	if l.trace == nil {
		return
	}
	synced, tip, hash := l.node.store.Position()
	if tip == 0 {
		hash = genesis
	}
	l.trace.Start(core.NodeID(l.node.cfg.ID), l.node.raft.Status(), core.Term(synced),
		replication.Ref{Height: tip, Hash: hash}, l.chain.Commit())
	l.trace.Flush()
}

// traceElection returns the function that records the election core, nil without a trace.
func (l *ownerLoop) traceElection() func(core.Ready) {
	if l.trace == nil {
		return nil
	}
	return l.trace.Election
}

// traceChain records what the replication core wants, before it is carried out.
func (l *ownerLoop) traceChain(c *core.Core, r *replication.Ready) {
	if l.trace != nil {
		l.trace.Chain(core.NodeID(l.node.cfg.ID), c.Status().Role == core.RoleLeader, r)
	}
}

// traceStep ends the record of a step.
func (l *ownerLoop) traceStep(now core.Instant, c *core.Core) {
	if l.trace != nil {
		l.trace.Stepped(now, c.Status().Lease, l.chain.Commit())
		l.trace.Flush()
	}
}
