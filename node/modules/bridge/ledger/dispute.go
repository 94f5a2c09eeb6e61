package ledger

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/codec"
)

const disputeType = "dispute"

// Keys behind the name of a bridge.
const (
	bridgeDivergence = "/t"
	// bridgeStopped is present while [Divergence.Stopped] is true. Each transfer of a bridged asset reads it.
	bridgeStopped = "/s"
)

// The types of the events of a divergence.
const (
	EventStopped   = "bridge.stopped"   // the assets of a bridge no longer move
	EventContinued = "bridge.continued" // they move again
	EventReopened  = "bridge.reopened"  // the end of a withdrawal is undone; with [BridgeEventFields]
	EventResolved  = "bridge.resolved"  // all three groups have decided about a divergence
	EventUnordered = "bridge.unordered" // the contract has executed a signed call that the chain did not order
)

// bridgeNameFields has the fields of [EventStopped] and [EventContinued].
type bridgeNameFields struct {
	Bridge string `json:"bridge"`
}

// ErrBridgeStopped is returned for a transfer or a withdrawal of an asset while [Divergence.Stopped] is true.
var ErrBridgeStopped = errors.New("the asset does not move until the divergence of its bridge is resolved")

// Divergence is the state of the divergences between a bridge and its contract. It is zero if there never was one.
type Divergence struct {
	// Disputes has the listeners and approvers that see another history of events in the contract. Diverged is true
	// while they are a quorum of one of the two groups.
	Disputes []ethsig.Address `json:"disputes,omitempty"`
	Diverged bool             `json:"diverged,omitempty"`
	// Resolutions counts the executed [ResolveMessage]s, and Votes are those for the next one.
	Resolutions uint64        `json:"resolutions,omitempty"`
	Votes       []ResolveVote `json:"votes,omitempty"`
	// Unordered has the events of payments that the chain did not order, and that no resolution has examined: the
	// oldest one and the newest 255 (PROTOCOL B24). The journal has those in between.
	Unordered []uint64 `json:"unordered,omitempty"`
	// Missing is the loss that nothing has covered yet, by asset. Deposits to LossAccount cover it. It is negative if a
	// fork has removed a payment whose loss was covered.
	Missing     map[string]*big.Int `json:"missing,omitempty"`
	LossAccount chain.PublicKey     `json:"loss_account,omitzero"`
	// Unconfirmed is the [Sets.Hash] of the keys that have decided the newest resolution, until an event shows
	// that the contract has them as UnconfirmedVersion or a later one (PROTOCOL B28).
	Unconfirmed        block.Hash `json:"unconfirmed,omitzero"`
	UnconfirmedVersion uint64     `json:"unconfirmed_version,omitempty"`
}

// ResolveVote is a vote for the [ResolveMessage] whose JSON has this SHA-256.
type ResolveVote struct {
	Voter ethsig.Address `json:"voter"`
	For   block.Hash     `json:"for"`
}

// Stopped reports whether the chain refuses withdrawals and transfers of the bridge's assets (PROTOCOL B20).
func (t *Divergence) Stopped() bool { return t.Diverged || t.unresolved() }

// unresolved reports whether the bridge is stopped even without a dispute (PROTOCOL B22, B24, B28).
func (t *Divergence) unresolved() bool {
	for _, missing := range t.Missing {
		if missing.Sign() > 0 {
			return true
		}
	}
	return len(t.Unordered) > 0 || t.Unconfirmed != block.Hash{}
}

func readDivergence(get func(key []byte) ([]byte, bool, error), bridge string) (t Divergence, err error) {
	data, ok, err := get(bridgeKey(bridge + bridgeDivergence))
	if err != nil {
		return t, fmt.Errorf("read bridge %s: %w", bridge, err)
	}
	if ok && json.Unmarshal(data, &t) != nil {
		return t, fmt.Errorf("%w: divergence of bridge %s", chain.ErrBadState, bridge)
	}
	return t, nil
}

func (ex *execution) divergence(b *Config) (*Divergence, error) {
	t, err := readDivergence(ex.Get, b.Name)
	if err != nil {
		return nil, ex.Fail(err)
	}
	return &t, nil
}

// setDivergence stores t, and stops or continues the bridge.
func (ex *execution) setDivergence(b *Config, t *Divergence) error {
	data, err := codec.CompactJSON(t)
	invariant(err == nil, "encode the divergence of bridge %s: %v", b.Name, err)
	if err := ex.Set(bridgeKey(b.Name+bridgeDivergence), data); err != nil {
		return err
	}
	key := bridgeKey(b.Name + bridgeStopped)
	_, was, err := ex.Get(key)
	if err != nil || was == t.Stopped() {
		return err
	}
	if was {
		ex.Emit(EventContinued, bridgeNameFields{b.Name})
		return ex.Set(key, nil)
	}
	ex.Emit(EventStopped, bridgeNameFields{b.Name})
	return ex.Set(key, []byte{bridgeLayout})
}

// checkMoves returns [ErrBridgeStopped] for an asset of a stopped bridge. Otherwise the owner of a wrong credit could
// move it ahead of each vote that takes it back, or sell it for the assets of other bridges.
func (ex *execution) checkMoves(asset string) error {
	for i := range ex.parent().bridges {
		if b := &ex.parent().bridges[i]; b.asset(asset) != nil {
			_, stopped, err := ex.Get(bridgeKey(b.Name + bridgeStopped))
			if stopped {
				return ErrBridgeStopped
			}
			return err
		}
	}
	return nil
}

// DisputeMessage reports that the provider of a listener or an approver has another history of events than the chain,
// or the same one again.
type DisputeMessage struct {
	Bridge string `json:"bridge"`
	// Resolutions is [Divergence.Resolutions] of the state that the sender has compared.
	Resolutions uint64 `json:"resolutions"`
	Diverged    bool   `json:"diverged"`
}

// MarshalJSON returns the message.
func (m DisputeMessage) MarshalJSON() ([]byte, error) {
	type fields DisputeMessage
	return marshalMessage(disputeType, fields(m))
}

// Execute records the report, and stops or continues the bridge (PROTOCOL B20).
func (m *DisputeMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	now, b, err := ex.bridge(m.Bridge)
	if err != nil {
		return err
	}
	sender, _ := ex.sender().EVMAddress()
	if ex.sender() != chain.EVMAccount(sender) || !hasAddress(&now.listeners, sender) &&
		!hasAddress(&now.approvers, sender) {
		return errors.New("neither a listener nor an approver")
	}
	t, err := ex.divergence(b)
	if err != nil {
		return err
	}
	if m.Resolutions != t.Resolutions || m.Diverged == slices.Contains(t.Disputes, sender) {
		return errNothingNew
	}
	t.Disputes = slices.DeleteFunc(t.Disputes, func(a ethsig.Address) bool { return a == sender })
	if m.Diverged {
		t.Disputes = append(t.Disputes, sender)
	}
	t.countDisputes(now)
	if err := ex.setDivergence(b, t); err != nil {
		return err
	}
	return ex.executeBridgeEvents(b, now) // a rotation may have given some a quorum meanwhile
}

// countDisputes drops the disputes of keys that have left, and sets Diverged.
func (t *Divergence) countDisputes(now *params) {
	t.Disputes = slices.DeleteFunc(t.Disputes, func(a ethsig.Address) bool {
		return !hasAddress(&now.listeners, a) && !hasAddress(&now.approvers, a)
	})
	t.Diverged = hasQuorum(&now.listeners, t.Disputes) || hasQuorum(&now.approvers, t.Disputes)
}

// hasQuorum reports whether a quorum of the set is among these different addresses.
func hasQuorum(s *chain.SignerSet, addresses []ethsig.Address) bool {
	n := 0
	for _, a := range addresses {
		if hasAddress(s, a) {
			n++
		}
	}
	return n >= s.Quorum
}

// recountDisputes applies new keys to the disputes about a bridge.
func (ex *execution) recountDisputes(b *Config, now *params) error {
	t, err := ex.divergence(b)
	if err != nil || len(t.Disputes) == 0 {
		return err
	}
	t.countDisputes(now)
	return ex.setDivergence(b, t)
}
