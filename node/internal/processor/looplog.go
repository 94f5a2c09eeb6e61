package processor

import (
	"context"
	"log/slog"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/raftify/core"
)

// electionLogger returns the logger for the election, which uses slog.
func electionLogger(log zerolog.Logger) *slog.Logger {
	return slog.New(electionLogHandler{zerolog.NewSlogHandler(log.With().Str("component", "raftify").Logger())})
}

// electionLogHandler adapts the election's log records to the node's log. It strips their timestamps, because
// Config.Logger adds its own. It also lowers info records to debug level, because the node reports elections itself.
type electionLogHandler struct{ next slog.Handler }

func lowerLevel(level slog.Level) slog.Level {
	if level == slog.LevelInfo {
		return slog.LevelDebug
	}
	return level
}

func (h electionLogHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.next.Enabled(ctx, lowerLevel(level))
}

func (h electionLogHandler) Handle(ctx context.Context, r slog.Record) error {
	r.Time = time.Time{}
	r.Level = lowerLevel(r.Level)
	return h.next.Handle(ctx, r)
}

func (h electionLogHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return electionLogHandler{h.next.WithAttrs(attrs)}
}

func (h electionLogHandler) WithGroup(name string) slog.Handler {
	return electionLogHandler{h.next.WithGroup(name)}
}

// syncLog rate-limits the log lines of a node that is syncing its chain with the leader. It logs one line when the
// node starts to follow the leader of a term, at most one per second after that, and one when the node has caught up.
// Only the owner loop may use it.
type syncLog struct {
	log    zerolog.Logger
	term   core.Term
	logged time.Time // when the last line was logged
	count  int       // sync events since that line
	last   replication.Ref
}

const syncLogInterval = time.Second

// onSynced records that the local chain matches the chain of the given term's leader up to ref.
func (l *syncLog) onSynced(ref replication.Ref, term core.Term, now time.Time) {
	l.last = ref
	l.count++
	if term != l.term || now.Sub(l.logged) >= syncLogInterval {
		l.term, l.logged = term, now
		l.logProgress("syncing chain with the leader")
	}
}

// onAppended records that the node has appended a block proposed by the leader, which means that it has caught up.
func (l *syncLog) onAppended() {
	if l.count > 0 {
		l.logProgress("caught up with the leader")
	}
}

func (l *syncLog) logProgress(text string) {
	l.log.Info().Stringer("block", l.last).Uint64("term", uint64(l.term)).Int("records", l.count).Msg(text)
	l.count = 0
}

const (
	// slowBlockThreshold is how long a block must take, from the arrival of its oldest transaction to its commit, to be
	// reported. It leaves room for a round trip between continents.
	slowBlockThreshold = 500 * time.Millisecond
	// slowBlockLogInterval is the minimum interval between warnings about similarly slow blocks.
	slowBlockLogInterval = 10 * time.Second
)

// slowBlockLog warns of the blocks that this leader was slow to commit. One stall delays all the blocks that are in
// flight or queued behind it, so the warnings are rate-limited. Only the owner loop may use it.
type slowBlockLog struct {
	log        zerolog.Logger
	loggedAt   time.Time     // when the last warning was logged
	loggedTook time.Duration // how long its block took
	suppressed int           // slow blocks since then
}

// onCommitted logs a warning if block b was slow. waitedFor is the member whose acknowledgement completed the majority.
// A block that took twice as long as the last logged block bypasses the rate limit, so that a brief delay cannot hide a
// long stall that follows it.
func (l *slowBlockLog) onCommitted(b execution.ProposedBlock, waitedFor core.NodeID, now time.Time) {
	replicating := now.Sub(b.Proposed)
	took := b.Queued + b.Executing + replicating
	if took < slowBlockThreshold {
		return
	}
	if now.Sub(l.loggedAt) < slowBlockLogInterval && took < 2*l.loggedTook {
		l.suppressed++
		return
	}
	l.log.Warn().Uint64("height", uint64(b.Height)).Int("txs", b.Txs).
		Stringer("took", took.Round(time.Millisecond)).
		Stringer("queued", b.Queued.Round(time.Millisecond)).
		Stringer("executing", b.Executing.Round(time.Millisecond)).
		Stringer("replicating", replicating.Round(time.Millisecond)).
		Str("waited_for", string(waitedFor)).Int("suppressed", l.suppressed).Msg("slow block")
	l.loggedAt, l.loggedTook, l.suppressed = now, took, 0
}
