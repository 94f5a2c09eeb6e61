package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// ErrUnknownEvent is returned for an unknown type of event. Clients skip such events, because newer nodes may send new
// types.
var ErrUnknownEvent = errors.New("unknown event type")

// StreamHeartbeat is the time between two comments with which a node shows that an event stream works.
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
	// EventCluster is sent only to readers of ?cluster=1.
	EventCluster EventType = "cluster"
	// EventApp is sent only to readers of ?app=1, ?type=T or ?account=KEY, who receive no other events.
	EventApp EventType = "app"
)

// Event is one entry of the event stream. Exactly one field is set.
type Event struct {
	// Block: a block became final. These events come in ascending order without gaps.
	Block *BlockEvent
	// Leader: the known leader changed.
	Leader *LeaderEvent
	// TxFailed: a transaction that this node received was rejected.
	TxFailed *TxFailedEvent
	// Member: the membership changed, or a member became alive or dead.
	Member *MemberEvent
	// Upgrade: a version was proposed, confirmed or withdrawn, or the chain switches to it.
	Upgrade *UpgradeEvent
	// Cluster: the current state of all members.
	Cluster *Cluster
	// App: the application emitted events in a final block.
	App *BlockEvents
}

// BlockEvent describes a final block. GET /v1/blocks/{height} has the transactions.
type BlockEvent struct {
	Height     block.Height `json:"height"`
	Hash       block.Hash   `json:"hash"`
	ParentHash block.Hash   `json:"parent_hash"`
	Time       int64        `json:"time"` // Unix milliseconds
	StateRoot  block.Hash   `json:"state_root"`
	Proposer   string       `json:"proposer"`
	Term       uint64       `json:"term"`
	TxCount    uint32       `json:"tx_count"`
}

// NewBlockEvent returns the event for b.
func NewBlockEvent(b *block.Block) *BlockEvent {
	h := &b.Header
	return &BlockEvent{
		Height: h.Height, Hash: b.Hash(), ParentHash: h.Parent, Time: h.TimeMs, StateRoot: h.StateRoot,
		Proposer: h.Proposer, Term: h.Term, TxCount: h.TxCount,
	}
}

// LeaderEvent has the leader that the node knows, or "" for none.
type LeaderEvent struct {
	Leader string `json:"leader"`
	Term   uint64 `json:"term"`
}

// TxFailedEvent has the reason of a rejection.
type TxFailedEvent struct {
	Hash    block.Hash `json:"hash"`
	Code    Code       `json:"code"`
	Message string     `json:"message"`
	// AppCode is the application's own code of the rejection, if it has one.
	AppCode string `json:"app_code,omitempty"`
}

// MemberEvent describes a change of a member.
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

// Data returns the field that is set, or nil. Its JSON is the data line of the stream.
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
