package processor

import (
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/core"
)

// loopObserver tells the components what happens in the owner loop. It implements [consensus.Observer]. Its methods run
// in that loop, so they must never block.
type loopObserver struct {
	node         *Node
	syncLog      syncLog
	slowBlockLog slowBlockLog
	transferTerm core.Term // the term that the latest leadership transfer to this node would start
}

// Configuration implements consensus.Observer.
func (o *loopObserver) Configuration(cfg core.Configuration) {
	o.node.membership.ApplyConfiguration(cfg)
	o.node.recorder.RecordConfiguration(cfg)
}

// Dropped implements consensus.Observer.
func (o *loopObserver) Dropped() { o.node.metrics.dropped.Inc() }

// ViewChanged publishes the new view and notifies the components of what changed. A new leader starts accepting
// forwarded transactions before it publishes the view, so that it is ready by the time others see it as the leader.
func (o *loopObserver) ViewChanged(old, v *replication.View) {
	if v.Leading && (!old.Leading || v.Term != old.Term) {
		o.node.submit.Lead(v.Term)
	}
	o.node.view.Store(v)
	if old.Leading && !v.Leading {
		o.node.submit.Lead(0)
		o.node.engine.EndLeadership()
	}
	if v.Leader != old.Leader || v.Leading != old.Leading || v.Term != old.Term {
		o.node.submit.LeaderChanged(v)
		o.recordLeader(v)
	}
	if v.TakeoverAcked && (!old.TakeoverAcked || v.Term != old.Term) {
		o.node.submit.TakeoverAcked()
	}
	if v.Leader != old.Leader && (v.Leader != o.node.cfg.ID || v.Leading) || v.Leading != old.Leading {
		o.node.fullNode.Events.Publish(api.Event{Leader: &api.LeaderEvent{Leader: v.Leader, Term: uint64(v.Term)}})
	}
}

// recordLeader adds the current leader to the leader history. If this node was elected, it counts as the leader only
// once its takeover is complete.
func (o *loopObserver) recordLeader(v *replication.View) {
	leader := v.Leader
	if leader == o.node.cfg.ID && !v.Leading {
		leader = ""
	}
	now := time.Now()
	// Date the leaderless period from the old leader's last message, not from when this node noticed that the leader
	// was gone.
	if old, _, _ := o.node.fullNode.Leaders.Current(); old != leader && old != "" {
		for _, m := range o.node.raft.Members() {
			if string(m.ID) == old && m.Heard && !m.Self {
				o.node.fullNode.Leaders.Record("", v.Term, now.Add(-m.LastHeard))
			}
		}
	}
	o.node.fullNode.Leaders.Record(leader, v.Term, now)
	if leader == o.node.cfg.ID {
		o.node.fullNode.Leaders.SetReason(v.Term, o.node.recorder.ElectionCause())
	}
	o.node.fullNode.Monitor.CheckNow()
	o.node.poller.TriggerPoll()
}

// Event updates the metrics and the log for an event from the replication core.
func (o *loopObserver) Event(e replication.Event) {
	withEvent := func(line *zerolog.Event) *zerolog.Event {
		return line.Str("event", e.Kind.String()).Stringer("block", e.Ref)
	}
	switch e.Kind {
	case replication.EventCommitted:
		for _, b := range o.node.engine.Committed(e.Ref.Height) {
			now := time.Now()
			o.node.metrics.commit.Observe(now.Sub(b.Proposed).Seconds())
			o.slowBlockLog.onCommitted(b, e.Peer, now)
		}
	case replication.EventTip:
	case replication.EventAppended:
		o.syncLog.onAppended()
	case replication.EventCut:
		withEvent(o.node.log.Warn()).Msg("truncated uncommitted blocks from the local chain")
	case replication.EventSynced:
		o.syncLog.onSynced(e.Ref, e.CTerm, time.Now())
	case replication.EventTakeover:
		withEvent(o.node.log.Info()).Uint64("term", uint64(e.CTerm)).Msg("takeover complete, now serving as leader")
	case replication.EventVoterChainSkipped:
		withEvent(o.node.log.Warn()).Msg(
			"could not fetch a voter's blocks; taking over without them, since the other voters form a majority")
	case replication.EventNacked:
		withEvent(o.node.log.Error()).Str("leader", string(e.Peer)).
			Msg("failed to reproduce the leader's block; refusing the block")
		o.node.fullNode.Monitor.Note("refused", health.NewProblem(api.ReasonNondeterminism,
			"this node computed a different result from the leader %s for block %d",
			e.Peer, e.Ref.Height), execution.ProblemTTL)
		if version := o.node.poller.Report(string(e.Peer)).Version; version != o.node.cfg.Version {
			o.node.status.refusal.Store(&releaseRefusal{version: version, at: time.Now()})
		}
	case replication.EventSnapshotInstalled:
		withEvent(o.node.log.Info()).Uint64("term", uint64(e.CTerm)).
			Msg("installed snapshot; the local chain continues from this committed block")
	case replication.EventPruned:
		o.node.fullNode.Installer.OnPruned(e.Ref.Height, string(e.Peer))
	case replication.EventNotReproduced:
		o.node.fullNode.Installer.OnNotReproduced(e.Ref,
			fmt.Errorf("block %d cannot be reproduced; %w", e.Ref.Height, statemachine.ErrNondeterministic))
	case replication.EventRepaired:
		withEvent(o.node.log.Warn()).Uint64("term", uint64(e.CTerm)).
			Msg("corrupt local blocks were restored, or replaced by a later leader's blocks")
	case replication.EventAlarm:
		o.node.fullNode.Monitor.CountAlarm(health.AlarmReplication)
		withEvent(o.node.log.Error()).Msg(e.Detail)
	}
}

// onElectionEvent counts an election event. Most events are logged elsewhere: leader and membership changes by the
// recorder, and the rest by raftify, which rate-limits alarms and refusals.
func (o *loopObserver) onElectionEvent(e core.Event) {
	o.node.recorder.OnElectionEvent(e)
	switch e.Kind {
	case core.EventAlarm:
		o.node.fullNode.Monitor.CountAlarm(health.AlarmElection)
	case core.EventStale:
		o.node.fullNode.Monitor.CountAlarm(health.AlarmStaleDir)
	case core.EventTransfer:
		if e.Role != core.RoleLeader {
			o.transferTerm = e.Term + 1
		}
	case core.EventElected:
		o.node.metrics.elected.Inc()
		if e.Term != o.transferTerm {
			o.node.metrics.unplanned.Inc()
		}
	case core.EventStepDown:
		if strings.HasPrefix(e.Detail, replication.ReasonCommitTimeout) {
			o.node.checker.commitTimeouts.Add(1)
		}
	case core.EventJoined:
		o.node.log.Info().Uint64("term", uint64(e.Term)).Stringer("role", e.Role).Uint64("config", e.Cfg.Ver).
			Msg("joined the cluster")
	default:
	}
}
