package trace

import (
	"bytes"
	"encoding/json"
	"io"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// Writer writes the trace of one process. Lines are buffered in memory until [Writer.Flush]. It is safe for concurrent
// use, and its recording methods do nothing on a nil receiver.
type Writer struct {
	to    io.Writer
	log   zerolog.Logger
	clock func() int64 // must be shared by all traces that will be merged
	since func(now core.Instant, at int64) int64

	mu     sync.Mutex
	buf    bytes.Buffer
	enc    *json.Encoder
	failed bool

	// The values that were last recorded, so that unchanged values are not recorded again.
	sentTerms map[core.MessageType]core.Term
	commit    replication.Ref
	lease     reportedLease
}

type reportedLease struct {
	term  core.Term
	until int64
}

// New returns a [Writer] that writes to w, which should be unbuffered. After the first write error, it logs the error
// and stops writing.
func New(w io.Writer, log zerolog.Logger) *Writer {
	t := &Writer{
		to: w, log: log, clock: sharedClockNanos, since: nanosBetween, sentTerms: map[core.MessageType]core.Term{},
	}
	t.enc = json.NewEncoder(&t.buf)
	t.enc.SetEscapeHTML(false)
	return t
}

// SetClock replaces the clock used for timestamps, which all traces of a cluster must share. since must return the
// time that has elapsed since a reading of the node's own clocks. Call SetClock before anything is recorded.
func (tw *Writer) SetClock(now func() int64, since func(core.Instant) time.Duration) {
	tw.clock, tw.since = now, func(i core.Instant, _ int64) int64 { return max(int64(since(i)), 0) }
}

// add appends an event to the buffer. The caller must hold [Writer.mu].
func (tw *Writer) add(e Event) {
	if tw.failed {
		return
	}
	e.At = tw.clock()
	if err := tw.enc.Encode(e); err != nil {
		tw.failed = true
		tw.log.Error().Err(err).Msg("failed to write the trace; tracing is now disabled")
	}
}

// Flush writes out the buffered lines. Call it before any of the recorded actions can take effect.
func (tw *Writer) Flush() {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	if tw.buf.Len() == 0 {
		return
	}
	if !tw.failed {
		if _, err := tw.to.Write(tw.buf.Bytes()); err != nil {
			tw.failed = true
			tw.log.Error().Err(err).Msg("failed to write the trace; tracing is now disabled")
		}
	}
	tw.buf.Reset()
}

// RecordStart records the durable state at startup.
func (tw *Writer) RecordStart(id core.NodeID, s core.Status, synced core.Term, tip, commit replication.Ref) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	inc := Inc(s.Inc)
	tw.add(Event{
		Kind: KindStart, Node: id, Inc: &inc, Boot: s.Boot, Term: s.Term, Vote: formatVote(s.Vote),
		Cfg:    newConfig(s.Cfg),
		Synced: &synced, Ref: newRef(tip), Commit: newRef(commit),
	})
	tw.commit = commit
}

// RecordElection records the actions of the election core. If they include a write of the hard state, it flushes the
// trace, so that a killed process cannot leave a term or vote on disk that appears in no trace.
func (tw *Writer) RecordElection(rd core.Ready) {
	if tw == nil {
		return
	}
	if rd.HardState != nil {
		defer tw.Flush()
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	if hs := rd.HardState; hs != nil {
		tw.add(Event{
			Kind: KindHardState, Boot: hs.Boot, Term: hs.Term, Vote: formatVote(hs.Vote), Cfg: newConfig(hs.Cfg),
		})
	}
	for i := range rd.Messages {
		m := &rd.Messages[i]
		e := Event{Kind: KindSend, Type: m.Type.String(), To: m.To, Term: m.Term, OK: m.OK}
		switch {
		case m.Type == core.MsgVote:
		case m.Type == core.MsgVoteResp && m.OK:
			e.Position = newPosition("", m.Attachment)
		case m.Type == core.MsgPreVote || m.Type == core.MsgPreVoteResp || tw.sentTerms[m.Type] >= m.Term:
			continue
		}
		tw.sentTerms[m.Type] = max(tw.sentTerms[m.Type], m.Term)
		tw.add(e)
	}
	for _, e := range rd.Events {
		if e.Kind == core.EventAlarm {
			tw.add(Event{Kind: KindAlarm, Term: e.Term, To: e.Peer, Text: e.Detail})
		}
	}
}

// RecordElected records that a majority has elected this node, along with the chain position that each voter reported.
func (tw *Writer) RecordElected(term core.Term, reports []core.Report) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	e := Event{Kind: KindElected, Term: term}
	for _, r := range reports {
		if rep := newPosition(r.From, r.Attachment); rep != nil {
			e.Positions = append(e.Positions, *rep)
		}
	}
	tw.add(e)
}

// RecordReplication records the actions of the replication core, in the order that the simulator's checker expects. id
// is this node's ID, and lead reports whether it is the leader. Messages are not included, because
// [Writer.RecordMessage] records them when they are sent.
//
// If the actions include a write, RecordReplication flushes the trace. The store writes on its own goroutine, so a
// killed process could otherwise leave a block on disk that appears in no trace.
func (tw *Writer) RecordReplication(id core.NodeID, lead bool, r *replication.Ready) {
	if tw == nil {
		return
	}
	if len(r.Writes) > 0 {
		defer tw.Flush()
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	for i := range r.Writes {
		tw.write(id, lead, &r.Writes[i])
	}
	for _, e := range r.Events {
		switch e.Kind {
		case replication.EventTakeover:
			tw.add(Event{Kind: KindTakeover, Term: e.CTerm, Ref: newRef(e.Ref)})
		case replication.EventCommitted, replication.EventSnapshotInstalled:
			tw.add(Event{Kind: KindCommitted, Term: e.CTerm, Ref: newRef(e.Ref)})
		case replication.EventAlarm:
			tw.add(Event{Kind: KindAlarm, Text: e.Detail})
		default: // the recorded writes already cover the other events
		}
	}
}

func (tw *Writer) write(id core.NodeID, lead bool, w *replication.Write) {
	e := Event{Kind: KindWrite, Seq: w.Seq, Lead: lead, Cut: w.Cut, Synced: w.Synced}
	if w.Install != nil {
		e.Install = &Ref{w.Install.Header.Height, w.Install.Hash()}
	}
	for _, b := range w.Append {
		ref := Ref{b.Header.Height, b.Hash()}
		if b.Header.Proposer == string(id) {
			tw.add(Event{Kind: KindBlock, Ref: &ref, Body: b.Encode()})
		}
		e.Append = append(e.Append, ref)
	}
	if c := w.Commit; c != nil {
		e.Commit = newRef(c.Ref)
		e.CTerm = c.CTerm
		e.From = c.From
	}
	tw.add(e)
}

// RecordMessage records that a replication message is being sent.
func (tw *Writer) RecordMessage(m *replication.Message) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	switch m.Type {
	case replication.MsgProp:
		tw.add(Event{Kind: KindProp, To: m.To, Term: m.Term, Ref: &Ref{m.Block.Header.Height, m.Block.Hash()}})
	case replication.MsgAck:
		tw.add(Event{Kind: KindAck, To: m.To, Term: m.Term, Ref: newRef(m.Ref)})
	default: // for other messages, the checker needs only their effects
	}
}

// RecordDurable records that the writes up to seq are durable.
func (tw *Writer) RecordDurable(seq uint64) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	tw.add(Event{Kind: KindDurable, Seq: seq})
}

// RecordStep records the latest commit and the state of the lease after a step of the owner loop, if they have changed.
func (tw *Writer) RecordStep(now core.Instant, l core.Lease, commit replication.Ref) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	defer tw.mu.Unlock()
	if commit != tw.commit {
		tw.commit = commit
		tw.add(Event{Kind: KindCommit, Ref: newRef(commit)})
	}
	at := tw.clock()
	left := max(int64(l.Left(now))-tw.since(now, at), 0) // the process may have been paused since now was read
	switch until := at + left; {
	case left == 0 && tw.lease.until > at, left > 0 && l.Term != tw.lease.term:
		tw.lease = reportedLease{l.Term, until}
	case left > 0 && until > tw.lease.until+int64(minLeaseGrowth):
		tw.lease.until = until
	default:
		return
	}
	tw.add(Event{Kind: KindLease, Term: l.Term, Left: left})
}

// minLeaseGrowth is the smallest lease extension that is recorded. The end of a lease is computed from two separate
// clock readings, so it varies slightly between steps, and that noise must not be recorded as an extension.
const minLeaseGrowth = 100 * time.Microsecond

// RecordSignature records that the node signed a block, and calls [Writer.Flush].
func (tw *Writer) RecordSignature(height block.Height, hash block.Hash) {
	if tw == nil {
		return
	}
	tw.mu.Lock()
	tw.add(Event{Kind: KindSigned, Ref: &Ref{height, hash}})
	tw.mu.Unlock()
	tw.Flush()
}
