package timeline

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/health/fitness"
	"github.com/baton-ha/baton/node/internal/membership"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	pollInterval = 250 * time.Millisecond
	// reasonTimeout is how long a follower delays recording a new leader while it waits for that leader's report, which
	// contains the reason for the election.
	reasonTimeout = 2 * time.Second
)

// Config contains the dependencies of a Recorder.
type Config struct {
	ID       string
	Timeline *Log
	Election *driver.Node
	Leaders  *cluster.LeaderLog
	Peers    *cluster.StatusPoller
	Health   *fitness.Monitor
	Store    *blockstore.Store
	Timing   core.Timing
	Logger   zerolog.Logger
}

// Recorder adds the events that a processor observes to its timeline, and also logs them, so that an incident can be
// reconstructed from the log of any node. Event, RecordConfiguration and ElectionCause must be called from the owner
// loop; the other methods may be called from any goroutine.
type Recorder struct {
	cfg Config

	// These fields are accessed only by the owner loop.
	members  core.Configuration
	leader   core.NodeID // the last known leader
	cause    string      // why that node is no longer the leader
	lostTerm core.Term   // the last term for which the loss of the leader was logged

	// These fields are accessed only by Run.
	alive map[core.NodeID]bool
	term  uint64 // term of the last recorded leader
}

// NewRecorder returns a Recorder. It must be called before cfg.Election is started.
func NewRecorder(cfg Config) *Recorder {
	return &Recorder{cfg: cfg, members: cfg.Election.Status().Cfg, alive: map[core.NodeID]bool{}}
}

// record adds an entry to the timeline, and logs it unless it is a duplicate. If e.Time is zero, the current time is
// used.
func (r *Recorder) record(level zerolog.Level, e adminapi.TimelineEntry, format string, args ...any) {
	if e.Time == 0 {
		e.Time = time.Now().UnixMilli()
	}
	e.Text = fmt.Sprintf(format, args...)
	e.SeenBy = []string{r.cfg.ID}
	if r.cfg.Timeline.add(e) {
		r.cfg.Logger.WithLevel(level).Msg(e.Text)
	}
}

// formatMember formats a member's ID together with its address, if the address is known.
func (r *Recorder) formatMember(id core.NodeID) string {
	for _, m := range r.cfg.Election.Members() {
		if m.ID == id {
			return health.FormatMember(string(id), m.Addr)
		}
	}
	return string(id)
}

// dedupKey builds an entry's deduplication key from parts. The key includes the cluster ID, because recoveries can give
// a chain several clusters over its lifetime.
func (r *Recorder) dedupKey(parts ...any) string {
	return r.cfg.Election.Status().ClusterID.String() + " " + strings.TrimSpace(fmt.Sprintln(parts...))
}

// RecordStart records that this node is starting, and the version of its binary.
func (r *Recorder) RecordStart(version string) {
	level, after := zerolog.DebugLevel, "" // debug level, because the node logs its own message once it has started
	if r.cfg.Timeline.lastKind(r.cfg.ID, kindStart, kindStop) == kindStart {
		level, after = zerolog.WarnLevel, "; its previous run did not shut down gracefully"
	}
	r.record(level, adminapi.TimelineEntry{Kind: kindStart, Member: r.cfg.ID}, "%s starts with version %s%s",
		r.formatMember(core.NodeID(r.cfg.ID)), version, after)
}

// RecordCrash records that this node's previous process exited unexpectedly. Repeated calls for the same exit are
// ignored.
func (r *Recorder) RecordCrash(d health.Crash) {
	at := d.Time.UnixMilli()
	key := fmt.Sprint(kindCrash, " ", r.cfg.ID, " ", at)
	e := adminapi.TimelineEntry{Time: at, Kind: kindCrash, Member: r.cfg.ID, Key: key}
	r.record(zerolog.DebugLevel, e, "the process of %s exits unexpectedly: %s", r.formatMember(core.NodeID(r.cfg.ID)),
		d.Cause)
}

// RecordStop records that this node is stopping. err is the cause, or nil for a graceful shutdown.
func (r *Recorder) RecordStop(err error) {
	e, name := adminapi.TimelineEntry{Kind: kindStop, Member: r.cfg.ID}, r.formatMember(core.NodeID(r.cfg.ID))
	if err == nil {
		r.record(zerolog.InfoLevel, e, "%s stops on request", name)
	} else {
		r.record(zerolog.DebugLevel, e, "%s stops: %s", name, strings.ReplaceAll(err.Error(), "\n", "; "))
	}
}

// RecordRecovery records the recovery that formed this cluster. Repeated calls for the same cluster are ignored.
func (r *Recorder) RecordRecovery(at time.Time, report string) {
	r.record(zerolog.DebugLevel,
		adminapi.TimelineEntry{Time: at.UnixMilli(), Kind: kindRecovery, Key: r.dedupKey(kindRecovery)},
		"Recovery: %s", strings.Join(strings.Fields(report), " "))
}

// RecordUpgrade records that the chain has switched to a new version of the application.
func (r *Recorder) RecordUpgrade(e *api.UpgradeEvent, blockTimeMs int64) {
	r.record(zerolog.DebugLevel,
		adminapi.TimelineEntry{Time: blockTimeMs, Kind: kindVersion, Key: "version " + e.Version},
		"the chain runs version %s of the application at block %d", e.Version, e.Height)
}

// RecordKeyRotation records the processor key rotation in the final block b, if b contains one. signers is the key list
// in the state after b.
func (r *Recorder) RecordKeyRotation(b *block.Block, signers block.Signers) {
	rotation := signers.Latest()
	if len(signers.Rotations) == 0 || rotation.From != b.Header.Height {
		return
	}
	by := "the previous key"
	if slices.Contains(signers.Root.PublicKeys, rotation.Signatures[0].PublicKey) {
		by = "the root key"
	}
	e := adminapi.TimelineEntry{Time: b.Header.TimeMs, Kind: kindKey, Key: "key " + rotation.PublicKey.String()}
	r.record(zerolog.DebugLevel, e, "the processor key %s signs from block %d on, granted by %s", rotation.PublicKey,
		rotation.From, by)
}

// RecordConfiguration records the differences between cfg and the previous cluster configuration.
func (r *Recorder) RecordConfiguration(cfg core.Configuration) {
	old := r.members
	if cfg.Version == old.Version {
		return
	}
	r.members = cfg
	ver := cfg.Version.Ver
	switch {
	case ver != old.Version.Ver+1: // we skipped versions; the nodes that saw each change have recorded it
		return
	case ver == 1:
		var names []string
		for _, m := range cfg.Members {
			names = append(names, health.FormatMember(string(m.ID), m.Addr))
		}
		r.record(zerolog.InfoLevel, adminapi.TimelineEntry{Kind: kindMember, Key: r.dedupKey("founded")},
			"the cluster is formed by %s", strings.Join(names, ", "))
		return
	}
	texts := map[string]string{
		"added": "joins as a learner", "removed": "is removed", "promoted": "becomes a voter",
		"demoted": "loses its vote", "moved": "has a new address",
	}
	for _, e := range membership.MemberChanges(old, cfg) {
		m, ok := cfg.Member(core.NodeID(e.ID))
		if !ok || e.Change == "removed" {
			m, _ = old.Member(core.NodeID(e.ID))
		}
		r.record(zerolog.InfoLevel,
			adminapi.TimelineEntry{Kind: kindMember, Member: e.ID, Key: r.dedupKey(ver, e.ID, e.Change)},
			"%s %s; voters: %d", health.FormatMember(e.ID, m.Addr), texts[e.Change], len(cfg.Voters()))
	}
	for _, m := range old.Members {
		if was, is := nodeKey(old, m.ID), nodeKey(cfg, m.ID); was != "" && is != "" && was != is {
			e := adminapi.TimelineEntry{Kind: kindKey, Member: string(m.ID), Key: r.dedupKey(ver, m.ID, kindKey)}
			r.record(zerolog.InfoLevel, e, "%s changes its node key to %s", m.ID, is)
		}
	}
	if until := consensus.PausedUntil(cfg); until != consensus.PausedUntil(old) {
		text := "automatic membership changes are resumed"
		if until > 0 {
			text = "automatic membership changes are paused until " + health.FormatTime(until)
		}
		r.record(zerolog.InfoLevel, adminapi.TimelineEntry{Kind: kindPause, Key: r.dedupKey(ver, kindPause, until)},
			"%s", text)
	}
}

// nodeKey returns the hex-encoded node key of id in cfg, or "" if cfg contains no key for that node.
func nodeKey(cfg core.Configuration, id core.NodeID) string {
	admission, _ := cfg.Admission(id) // if there is no admission, the decoding below fails
	info, err := peerapi.DecodeAdmission(admission.Info)
	if err != nil {
		return ""
	}
	return hex.EncodeToString(info.Key)
}

// OnElectionEvent handles an election event. It keeps track of why the last leader stopped leading, and records this
// node's own leadership transfers and step-downs.
func (r *Recorder) OnElectionEvent(e core.Event) {
	self := core.NodeID(r.cfg.ID)
	switch {
	case e.Kind == core.EventLeader && e.Peer != "" && e.Peer != self:
		r.leader = e.Peer
		r.cause = ""
	case e.Kind == core.EventTransfer && e.Peer != "" && e.Role == core.RoleLeader:
		reason := r.cfg.Health.UnfitReason()
		if reason != "" {
			reason = ", because " + reason
		}
		r.record(zerolog.InfoLevel, adminapi.TimelineEntry{Kind: kindTransfer, Member: r.cfg.ID},
			"%s transfers the leadership to %s%s", r.formatMember(self), r.formatMember(e.Peer), reason)
	case e.Kind == core.EventTransfer && e.Peer != "":
		r.cause = fmt.Sprintf("%s transferred the leadership", e.Peer)
	case e.Kind == core.EventStepDown:
		r.leader = self
		r.cause = fmt.Sprintf("%s had stepped down: %s", self, e.Detail)
		if !strings.HasPrefix(e.Detail, "higher term") { // otherwise the next leader records the reason
			r.record(zerolog.WarnLevel, adminapi.TimelineEntry{Kind: kindStepDown, Member: r.cfg.ID},
				"%s steps down: %s%s", r.formatMember(self), e.Detail, r.describeSuspects(e.Detail))
		}
	case e.Kind == core.EventRole && e.Role == core.RolePreCandidate && r.cause == "" && r.leader != "":
		r.onLeaderLost(e)
	}
}

// describeSuspects returns the text that follows the reason for a step-down, and directs the operator to the likely
// cause.
func (r *Recorder) describeSuspects(reason string) string {
	// A voter responds to every heartbeat, even while its disk is stalled.
	var silent []string
	for _, m := range r.cfg.Election.Members() {
		if m.Voter && !m.Self && (!m.Heard || m.LastHeard > r.cfg.Timing.QuorumTimeout()/2) {
			silent = append(silent, health.FormatMember(string(m.ID), m.Addr))
		}
	}
	text := ""
	if len(silent) > 0 {
		text = "; no recent response from " + strings.Join(silent, ", ")
	}
	if strings.HasPrefix(reason, replication.ReasonCommitTimeout+":") { // the followers' names follow the colon
		text += ". Check the disks of those nodes, and the network to them"
	}
	return text
}

// onLeaderLost notes why this follower no longer has a leader, and logs it once per term.
func (r *Recorder) onLeaderLost(e core.Event) {
	r.cause = fmt.Sprintf("%s was lost: %s", r.leader, e.Detail)
	line := fmt.Sprintf("lost the leader %s: %s", r.formatMember(r.leader), e.Detail)
	// A healthy leader steps down when its followers cannot store its blocks. To a follower that looks like a failed
	// leader, so a follower with a stalled disk must not blame the leader. The disk may have recovered during the
	// election timeout that has just expired.
	if r.cfg.Store.RecentStall(3*r.cfg.Timing.MinElection) > 0 {
		r.cause = fmt.Sprintf("%s stopped leading while the disk of %s was stalled: %s", r.leader, r.cfg.ID, e.Detail)
		line = r.cause
	}
	if e.Term != r.lostTerm {
		r.lostTerm = e.Term
		r.cfg.Logger.Warn().Msg(line)
	}
}

// ElectionCause returns the reason for the election that this node has just won, such as the loss of the previous
// leader.
func (r *Recorder) ElectionCause() string {
	if r.cause == "" {
		return "first election since the node started"
	}
	return r.cause
}

// Run records leader changes, and members that stop or resume responding, until ctx is canceled.
func (r *Recorder) Run(ctx context.Context) {
	for range wait.Ticks(ctx, pollInterval, nil) {
		r.pollMembers()
		r.pollLeaders()
	}
}

func (r *Recorder) pollMembers() {
	members := r.cfg.Election.Members()
	joined := slices.ContainsFunc(members, func(m driver.Member) bool { return m.Voter })
	alive := make(map[core.NodeID]bool, len(members))
	for _, m := range members {
		id, name := string(m.ID), health.FormatMember(string(m.ID), m.Addr)
		alive[m.ID] = m.Alive
		switch {
		case !joined || m.Self || m.Alive == r.alive[m.ID]:
		case !m.Alive && m.Heard:
			e := adminapi.TimelineEntry{Time: time.Now().Add(-m.LastHeard).UnixMilli(), Kind: kindSilent, Member: id}
			r.record(zerolog.WarnLevel, e, "%s stops responding: %v", name, health.Assess(new(r.cfg.Peers.Cluster())))
		case m.Alive && r.cfg.Timeline.lastKind(id, kindSilent, kindReturned) == kindSilent:
			e := adminapi.TimelineEntry{Kind: kindReturned, Member: id}
			r.record(zerolog.InfoLevel, e, "%s responds again", name)
		}
	}
	r.alive = alive
}

func (r *Recorder) pollLeaders() {
	spans := r.cfg.Leaders.Leaders(r.cfg.ID, time.Now()).Spans
	for i, s := range spans {
		if s.Leader == "" || s.Term <= r.term {
			continue
		}
		if s.Reason == "" && i == len(spans)-1 && s.Micros < reasonTimeout.Microseconds() {
			return
		}
		r.term = s.Term
		text := ""
		if i > 1 && spans[i-1].Leader == "" { // span 0 is this node's startup, not an outage
			text = ", after " + health.FormatDuration(time.Duration(spans[i-1].Micros)*time.Microsecond) +
				" without a leader"
		}
		if s.Reason != "" {
			text += ": " + s.Reason
		}
		e := adminapi.TimelineEntry{
			Time: s.From, Kind: kindLeader, Member: s.Leader, Term: s.Term, Reason: s.Reason,
			Key: r.dedupKey("leads", s.Term),
		}
		r.record(zerolog.InfoLevel, e, "%s becomes the leader in term %d%s",
			r.formatMember(core.NodeID(s.Leader)), s.Term, text)
	}
}
