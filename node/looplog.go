package node

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// electionEvent counts and logs an event of the election. The recorder logs what an operator follows: leaders and
// members. raftify logs alarms and refusals, at a limited rate.
func (n *Node) electionEvent(e core.Event) {
	n.recorder.Event(e)
	level := zerolog.DebugLevel
	switch e.Kind {
	case core.EventRound:
		return
	case core.EventAlarm:
		n.base.Monitor.Alarm(health.AlarmElection)
	case core.EventStale:
		n.base.Monitor.Alarm(health.AlarmOldDir)
	case core.EventTransfer:
		if e.Role != core.RoleLeader {
			n.transferTerm = e.Term + 1
		}
	case core.EventElected:
		n.metrics.elected.Inc()
		if e.Term != n.transferTerm {
			n.metrics.unplanned.Inc()
		}
	case core.EventStepDown:
		if strings.HasPrefix(e.Detail, replication.NoCommitInTime) {
			n.uncommitted.Add(1)
		}
	case core.EventJoined:
		level = zerolog.InfoLevel
	default:
	}
	n.log.WithLevel(level).Uint64("term", uint64(e.Term)).Stringer("role", e.Role).Str("peer", string(e.Peer)).
		Uint64("config", e.Cfg.Ver).Str("detail", e.Detail).Msgf("election: %v", e.Kind)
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
