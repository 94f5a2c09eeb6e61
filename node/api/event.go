package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrUnknownEvent is returned for an event of an unknown type. Clients should skip such events, because newer nodes
// may send new types.
var ErrUnknownEvent = errors.New("unknown event type")

// StreamHeartbeat is the interval between the keep-alive comments that a node sends on an idle event stream.
const StreamHeartbeat = 400 * time.Millisecond

// EventType is the kind of an [Event].
type EventType string

// Types of events.
const (
	EventBlock    EventType = "block"
	EventLeader   EventType = "leader"
	EventTxFailed EventType = "tx_failed"
	EventMember   EventType = "member"
	EventUpgrade  EventType = "upgrade"
	// EventCluster is sent only to subscribers that request ?cluster=1.
	EventCluster EventType = "cluster"
	// EventApp is sent only to subscribers that request ?app=1, ?type=T or ?account=KEY. They receive no other event
	// types.
	EventApp EventType = "app"
)

// Event is one entry of the event stream. Exactly one field is set.
type Event struct {
	// Block is set when a block becomes final. Block events arrive in ascending order of height, without gaps.
	Block *BlockEvent
	// Leader is set when the node learns of a leader change.
	Leader *LeaderEvent
	// TxFailed is set when a transaction that was submitted to this node is rejected.
	TxFailed *TxFailedEvent
	// Member is set when the membership changes, or when a member is detected as alive or dead.
	Member *MemberEvent
	// Upgrade is set when an upgrade is proposed, confirmed or canceled, or when the chain switches versions.
	Upgrade *UpgradeEvent
	// Cluster is set in events that report the current status of all members.
	Cluster *Cluster
	// App is set when the application has emitted events in a final block.
	App *BlockEvents
}

// BlockEvent describes a final block without its transactions, which are available from GET /v1/blocks/{height}.
type BlockEvent struct {
	Height     block.Height `json:"height"`
	Hash       block.Hash   `json:"hash"`
	ParentHash block.Hash   `json:"parent_hash"`
	Time       int64        `json:"time"` // Unix milliseconds
	StateRoot  block.Hash   `json:"state_root"`
	Proposer   string       `json:"proposer"`
	Term       uint64       `json:"term"`
	TxCount    uint32       `json:"tx_count"`
	// ScheduledCount is how many of the TxCount transactions run a scheduled message or a step of a migration.
	ScheduledCount uint32 `json:"scheduled_count,omitempty"`
}

// NewBlockEvent returns the event for b.
func NewBlockEvent(b *block.Block) *BlockEvent { return BlockEventOf(&b.Header, b.Payloads()) }

// BlockEventOf returns the event for the block with header h, and transactions with the given payloads.
func BlockEventOf(h *block.Header, payloads iter.Seq[[]byte]) *BlockEvent {
	return &BlockEvent{
		Height: h.Height, Hash: h.Hash(), ParentHash: h.Parent, Time: h.TimeMs, StateRoot: h.StateRoot,
		Proposer: h.Proposer, Term: h.Term, TxCount: h.TxCount, ScheduledCount: countScheduled(payloads),
	}
}

// countScheduled counts the run_timer transactions. Leaders write them in a fixed layout, so it is enough to look at
// the start of each payload's first array.
func countScheduled(payloads iter.Seq[[]byte]) (count uint32) {
	for payload := range payloads {
		head, rest, _ := bytes.Cut(payload, []byte("["))
		if bytes.HasSuffix(head, []byte(`,"messages":`)) && bytes.HasPrefix(rest, []byte(`{"type":"run_timer",`)) {
			count++
		}
	}
	return count
}

// LeaderEvent reports a leader change. Leader is empty if the node knows of no leader.
type LeaderEvent struct {
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
}

// TxFailedEvent reports that a transaction was rejected, and why.
type TxFailedEvent struct {
	Hash    block.Hash `json:"hash"`
	Code    Code       `json:"code"`
	Message string     `json:"message"`
	// AppCode is the machine-readable reason for the rejection, if any.
	AppCode string `json:"app_code,omitempty"`
}

// MemberEvent reports a change to a cluster member.
type MemberEvent struct {
	ID string `json:"id"`
	// Change is added, removed, promoted, demoted, moved, alive or dead.
	Change        string `json:"change"`
	Voter         bool   `json:"voter"`
	Alive         bool   `json:"alive"`
	ConfigVersion uint64 `json:"config_version"`
}

// Type returns the type of e, or "" if no field is set.
func (e Event) Type() EventType {
	typ, _ := e.field()
	return typ
}

// Data returns the field of e that is set, or nil. Its JSON encoding is the data line of the server-sent event.
func (e Event) Data() any {
	_, data := e.field()
	return data
}

func (e Event) field() (EventType, any) {
	switch {
	case e.Block != nil:
		return EventBlock, e.Block
	case e.Leader != nil:
		return EventLeader, e.Leader
	case e.TxFailed != nil:
		return EventTxFailed, e.TxFailed
	case e.Member != nil:
		return EventMember, e.Member
	case e.Upgrade != nil:
		return EventUpgrade, e.Upgrade
	case e.Cluster != nil:
		return EventCluster, e.Cluster
	case e.App != nil:
		return EventApp, e.App
	default:
		return "", nil
	}
}

// ParseEvent decodes an event from its type and its data line. It returns [ErrUnknownEvent] for an unknown type.
func ParseEvent(typ EventType, data []byte) (Event, error) {
	var e Event
	switch typ {
	case EventBlock:
		e.Block = new(BlockEvent)
	case EventLeader:
		e.Leader = new(LeaderEvent)
	case EventTxFailed:
		e.TxFailed = new(TxFailedEvent)
	case EventMember:
		e.Member = new(MemberEvent)
	case EventUpgrade:
		e.Upgrade = new(UpgradeEvent)
	case EventCluster:
		e.Cluster = new(Cluster)
	case EventApp:
		e.App = new(BlockEvents)
	default:
		return Event{}, fmt.Errorf("event %.32q: %w", typ, ErrUnknownEvent)
	}
	if err := json.Unmarshal(data, e.Data()); err != nil {
		return Event{}, fmt.Errorf("event %s: %w", typ, err)
	}
	return e, nil
}
