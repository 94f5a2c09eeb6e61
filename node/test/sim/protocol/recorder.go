package protocol

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

// Recording is a run expressed as steps of the specification in raftify/proof. The recorder only translates;
// raftify/proof/replay.qnt decides whether each step is allowed. A node of the specification is one incarnation of a
// data directory, and its state is what is durable there.
type Recording struct {
	Nodes  []string `json:"nodes"`
	Voters []string `json:"voters"` // voters in the initial configuration
	// Steps contains, for each step, the name of an action of replay.qnt followed by the action's arguments.
	Steps [][]any `json:"steps"`

	names     map[core.Inc]string
	configs   map[core.ConfigVersion]bool // configurations that exist in the specification
	requests  map[candidacy]specRequest
	leaders   map[core.Term]string
	certified map[certificate]bool
	messages  map[string]bool // steps recorded by addOnce
}

type candidacy struct {
	id   core.NodeID
	term core.Term
}

type certificate struct {
	term core.Term
	ref  replication.Ref
}

// The record types of the specification.
type (
	specVersion struct {
		CTerm core.Term `json:"cterm"`
		Ver   uint64    `json:"ver"`
	}
	specRequest struct {
		Sender string      `json:"sender"`
		Term   core.Term   `json:"term"`
		Cfg    specVersion `json:"cfg"`
	}
	specBlock struct {
		Height uint64    `json:"height"`
		Term   core.Term `json:"term"` // term in which the block was proposed
	}
)

func versionOf(v core.ConfigVersion) specVersion { return specVersion{CTerm: v.CTerm, Ver: v.Ver} }

// NewRecording returns an empty recording for Options.Recording.
func NewRecording() *Recording {
	return &Recording{
		names: map[core.Inc]string{}, configs: map[core.ConfigVersion]bool{{Ver: 1}: true},
		requests: map[candidacy]specRequest{}, leaders: map[core.Term]string{}, certified: map[certificate]bool{},
		messages: map[string]bool{},
	}
}

// name returns the specification's name for an incarnation, such as "b1".
func (r *Recording) name(id core.NodeID, inc core.Inc) string {
	if r.names[inc] == "" {
		r.names[inc] = fmt.Sprintf("%s%d", id, len(r.Nodes))
		r.Nodes = append(r.Nodes, r.names[inc])
	}
	return r.names[inc]
}

func (r *Recording) votersOf(cfg core.Configuration) []string {
	names := []string{}
	for _, m := range cfg.Members {
		if m.Voter {
			names = append(names, r.name(m.ID, m.Inc))
		}
	}
	return names
}

// recorder adds the steps of one machine to a Recording. The methods that the simulator calls do nothing on a nil
// recorder.
//
// A write is recorded when the cores learn that it is durable, because they act on the previous state until then.
type recorder struct {
	*Recording
	n       *node
	me      string
	hard    core.HardState       // as of the last recorded step
	pos     replication.Position // as of the last recorded step
	granted map[core.Term]bool   // terms in which the node has granted a vote request
	pending []pendingWrite       // on the disk, but not yet reported to the cores
}

type pendingWrite struct {
	write  raftifytest.Record
	record func()
}

func (r *recorder) add(action string, args ...any) {
	r.Steps = append(r.Steps, append([]any{action, r.me}, args...))
}

// addOnce records a message. The specification keeps messages forever, so a retransmission is not a step.
func (r *recorder) addOnce(action string, args ...any) {
	if key := fmt.Sprintln(action, r.me, args); !r.messages[key] {
		r.messages[key] = true
		r.add(action, args...)
	}
}

func (r *recorder) block(ref replication.Ref) specBlock {
	return specBlock{Height: uint64(ref.Height), Term: core.Term(r.n.s.led.blocks[ref.Hash].Header.Term)}
}

// leads reports whether the node has taken over the term and has not stored a later term.
func (r *recorder) leads(term core.Term) bool { return r.leaders[term] == r.me && r.hard.Term == term }

// stopped records a crash. It first records the pending writes, which reached the disk and so survive the crash.
func (r *recorder) stopped() {
	if r == nil {
		return
	}
	r.flush(len(r.pending))
	r.add("onStepDown")
}

// started records a process start. If the process runs on a new data directory, it becomes a new node in the
// specification.
func (r *recorder) started() {
	if r == nil {
		return
	}
	hs := r.n.Durable()
	if r.Voters == nil {
		r.Voters = r.votersOf(hs.Cfg)
	}
	if me := r.name(hs.ID, hs.Inc); me != r.me {
		r.me, r.hard, r.pos = me, hs, r.n.disk.promisedPosition()
		r.granted = map[core.Term]bool{}
	}
}

// Applied implements raftifytest.HardStateObserver.
func (r *recorder) Applied(write raftifytest.Record, hs core.HardState) {
	r.pending = append(r.pending, pendingWrite{write, func() { r.recordHardState(hs) }})
}

// Done implements raftifytest.HardStateObserver. It is called for the chain's writes too.
func (r *recorder) Done(write raftifytest.Record) {
	if r != nil {
		r.flush(slices.IndexFunc(r.pending, func(p pendingWrite) bool { return p.write == write }) + 1)
	}
}

// flush records the first count pending writes.
func (r *recorder) flush(count int) {
	for _, p := range r.pending[:count] {
		p.record()
	}
	r.pending = r.pending[count:]
}

func (r *recorder) recordHardState(hs core.HardState) {
	old, cfg := r.hard, hs.Cfg.Version
	r.hard = hs
	// Every node of the specification starts with the first configuration, including a node that joins later.
	if cfg != old.Cfg.Version && cfg != (core.ConfigVersion{Ver: 1}) {
		action := "onInstall"
		if r.configs[cfg] {
			action = "onAdopt"
		}
		r.configs[cfg] = true
		r.add(action, versionOf(cfg), r.votersOf(hs.Cfg))
		if r.leads(cfg.CTerm) { // a leader acknowledges to itself without sending a message
			r.addOnce("onAckHeartbeat", hs.Term, versionOf(cfg))
		}
	}
	voted := hs.Vote.Kind == core.VoteFor && (hs.Vote != old.Vote || hs.Term != old.Term)
	switch {
	case voted && hs.Vote.ID == hs.ID:
		r.requests[candidacy{hs.ID, hs.Term}] = specRequest{Sender: r.me, Term: hs.Term, Cfg: versionOf(cfg)}
		r.add("onCampaign", hs.Term)
	case voted && r.granted[hs.Term]: // accepting a leader also sets the vote (R2), but grants no request
		r.addOnce("onVote", r.requests[candidacy{hs.Vote.ID, hs.Term}])
	case hs.Term > max(old.Term, cfg.CTerm):
		r.add("onLearnTerm", hs.Term)
	}
}

// chainApplied is called when a chain write has reached the disk.
func (r *recorder) chainApplied(write *record) {
	if r == nil {
		return
	}
	// Use the promised position, because a node that has lost blocks to corruption still reports it (R25).
	pos := r.n.disk.promisedPosition()
	r.pending = append(r.pending, pendingWrite{write, func() { r.recordPosition(pos, write.w) }})
}

func (r *recorder) recordPosition(pos replication.Position, w *replication.Write) {
	if pos == r.pos {
		return
	}
	r.pos = pos
	if w.Cut != nil && w.Synced == nil {
		r.add("onCut", pos.SyncedTerm, pos.Tip.Height)
		return
	}
	r.add("onSync", pos.SyncedTerm, r.block(pos.Tip))
	if r.leads(pos.SyncedTerm) { // a leader acknowledges to itself without sending a message
		r.addOnce("onAck", pos.SyncedTerm, r.block(pos.Tip))
	}
}

// chainQueued records a takeover or a proposal as soon as the leader queues its write, because other nodes may see
// the decision before it is durable.
func (r *recorder) chainQueued(w *replication.Write) {
	if r == nil || r.n.Status.Role != core.RoleLeader {
		return
	}
	term, tip := r.n.Status.Term, r.n.queued.Tip
	switch {
	case w.Synced != nil && *w.Synced == term:
		var synced core.Term // synced term of the adopted chain
		for _, p := range r.n.s.chk.elected[term].reports {
			if p.Tip == tip {
				synced = max(synced, p.SyncedTerm)
			}
		}
		r.leaders[term] = r.me
		r.configs[core.ConfigVersion{CTerm: term, Ver: r.hard.Cfg.Version.Ver}] = true
		r.add("onTakeOver", term, synced, r.block(tip))
	case w.Synced == nil:
		for _, b := range w.Append {
			r.add("onPropose", specBlock{Height: uint64(b.Header.Height), Term: core.Term(b.Header.Term)})
		}
	}
}

// electionOutput records the votes and heartbeat responses that the election core sends.
func (r *recorder) electionOutput(rd core.Ready) {
	if r == nil {
		return
	}
	for _, e := range rd.Events {
		if e.Kind == core.EventVoteGranted {
			r.granted[e.Term] = true
		}
	}
	for _, m := range rd.Messages {
		switch {
		case m.Type == core.MsgHBAck && m.CfgVersion.CTerm == m.Term: // no other response counts for R14
			r.addOnce("onAckHeartbeat", m.Term, versionOf(m.CfgVersion))
		case m.Type == core.MsgVoteResp && m.OK:
			pos, err := replication.DecodePosition(m.Attachment)
			if err != nil {
				r.n.s.violate("R5: the vote of %s contains no position: %v", r.n.ID, err)
				return
			}
			// The vote has not been recorded yet if the node accepted the winner as its leader before receiving the
			// vote request.
			r.addOnce("onVote", r.requests[candidacy{m.To, m.Term}])
			r.addOnce("onVoteSent", m.Term, pos.SyncedTerm, r.block(pos.Tip))
		}
	}
}

// chainMessage records an ack or a certificate that the node sends.
func (r *recorder) chainMessage(m replication.Message) {
	switch {
	case r == nil:
	case m.Type == replication.MsgAck:
		r.addOnce("onAck", m.Term, r.block(m.Ref))
	case m.Type == replication.MsgCommitted:
		r.committed(m.CTerm, m.Ref)
	}
}

// committed records a certificate when it first appears on any node.
func (r *recorder) committed(term core.Term, ref replication.Ref) {
	if r == nil || ref.Height == 0 || r.certified[certificate{term, ref}] {
		return
	}
	r.certified[certificate{term, ref}] = true
	if r.leads(term) {
		r.add("onCommit", term, r.block(ref))
	} else {
		r.add("onCertificate", term, r.block(ref))
	}
}

func (r *recorder) signed(ref replication.Ref) {
	if r != nil {
		r.add("onSign", r.n.Status.Term, r.block(ref))
	}
}
