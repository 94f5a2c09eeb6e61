package chain

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
)

const disputeType = "dispute"

// Keys behind the name of a bridge.
const (
	bridgeTrouble = "/t"
	// bridgeStopped is present while [BridgeTrouble.Stopped] is true. Each transfer of a bridged asset reads it.
	bridgeStopped = "/s"
)

// The types of the events of a divergence.
const (
	EventBridgeStopped   = "bridge.stopped"   // the assets of a bridge no longer move
	EventBridgeContinued = "bridge.continued" // they move again
	EventBridgeReopened  = "bridge.reopened"  // the end of a withdrawal is undone; with [BridgeEventFields]
	EventBridgeResolved  = "bridge.resolved"  // two of three groups have decided about a divergence
)

// bridgeNameFields has the fields of [EventBridgeStopped] and [EventBridgeContinued].
type bridgeNameFields struct {
	Bridge string `json:"bridge"`
}

// ErrBridgeStopped is returned for a transfer or a withdrawal of an asset while [BridgeTrouble.Stopped] is true.
var ErrBridgeStopped = errors.New("the asset does not move until the divergence of its bridge is resolved")

// BridgeTrouble is the state of the divergences between a bridge and its contract. It is zero if there never was one.
type BridgeTrouble struct {
	// Disputes has the listeners and approvers that see another history of events in the contract. Diverged is true
	// while they are a quorum of one of the two groups.
	Disputes []ethsig.Address `json:"disputes,omitempty"`
	Diverged bool             `json:"diverged,omitempty"`
	// Resolutions counts the executed [ResolveMessage]s, and Votes are those for the next one.
	Resolutions uint64        `json:"resolutions,omitempty"`
	Votes       []ResolveVote `json:"votes,omitempty"`
	// Missing is the loss that no account has covered yet, by asset. Deposits to LossAccount cover it.
	Missing     map[string]Amount `json:"missing,omitempty"`
	LossAccount PublicKey         `json:"loss_account,omitzero"`
	// Unconfirmed is the [BridgeSets.Hash] of the keys that have decided the newest resolution, until an event shows
	// that the contract has them as UnconfirmedVersion or a later one (PROTOCOL B29).
	Unconfirmed        block.Hash `json:"unconfirmed,omitzero"`
	UnconfirmedVersion uint64     `json:"unconfirmed_version,omitempty"`
}

// ResolveVote is a vote for the [ResolveMessage] whose JSON has this SHA-256.
type ResolveVote struct {
	Voter ethsig.Address `json:"voter"`
	For   block.Hash     `json:"for"`
}

// Stopped reports whether the chain refuses withdrawals and transfers of the bridge's assets (PROTOCOL B20, B22, B29).
func (t *BridgeTrouble) Stopped() bool {
	return t.Diverged || len(t.Missing) > 0 || t.Unconfirmed != block.Hash{}
}

func readTrouble(get func(key []byte) ([]byte, bool, error), bridge string) (t BridgeTrouble, err error) {
	data, ok, err := get(bridgeKey(bridge + bridgeTrouble))
	if err != nil {
		return t, fmt.Errorf("read bridge %s: %w", bridge, err)
	}
	if ok && json.Unmarshal(data, &t) != nil {
		return t, fmt.Errorf("%w: divergence of bridge %s", ErrBadState, bridge)
	}
	return t, nil
}

func (o *overlay) trouble(b *BridgeConfig) (*BridgeTrouble, error) {
	t, err := readTrouble(o.get, b.Name)
	if err != nil {
		return nil, o.fail(err)
	}
	return &t, nil
}

// setTrouble stores t, and stops or continues the bridge.
func (c *Context) setTrouble(b *BridgeConfig, t *BridgeTrouble) error {
	data, err := compactJSON(t)
	invariant(err == nil, "encode the divergence of bridge %s: %v", b.Name, err)
	if err := c.overlay.set(bridgeKey(b.Name+bridgeTrouble), data); err != nil {
		return err
	}
	key := bridgeKey(b.Name + bridgeStopped)
	_, was, err := c.overlay.get(key)
	if err != nil || was == t.Stopped() {
		return err
	}
	if was {
		c.emitOwn(EventBridgeContinued, bridgeNameFields{b.Name})
		return c.overlay.set(key, nil)
	}
	c.emitOwn(EventBridgeStopped, bridgeNameFields{b.Name})
	return c.overlay.set(key, []byte{bridgeLayout})
}

// checkMoves returns [ErrBridgeStopped] for an asset of a stopped bridge. Otherwise the owner of a wrong credit could
// move it ahead of each vote that takes it back, or sell it for the assets of other bridges.
func (c *Context) checkMoves(asset string) error {
	for i := range c.overlay.bridges {
		if b := &c.overlay.bridges[i]; b.asset(asset) != nil {
			_, stopped, err := c.overlay.get(bridgeKey(b.Name + bridgeStopped))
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
	// Resolutions is [BridgeTrouble.Resolutions] of the state that the sender has compared.
	Resolutions uint64 `json:"resolutions"`
	Diverged    bool   `json:"diverged"`
}

// MarshalJSON returns the message.
func (m DisputeMessage) MarshalJSON() ([]byte, error) {
	type fields DisputeMessage
	return marshalMessage(disputeType, fields(m))
}

func (m *DisputeMessage) execute(r *execution, ctx *Context) error {
	now, b, err := r.bridge(m.Bridge)
	if err != nil {
		return err
	}
	sender, _ := ctx.tx.sender.EVMAddress()
	if ctx.tx.sender != EVMAccount(sender) || !now.listeners.hasAddress(sender) && !now.approvers.hasAddress(sender) {
		return errors.New("neither a listener nor an approver")
	}
	t, err := r.overlay.trouble(b)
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
	if err := ctx.setTrouble(b, t); err != nil {
		return err
	}
	return r.executeBridgeEvents(ctx, b, now) // a rotation may have given some a quorum meanwhile
}

// countDisputes drops the disputes of keys that have left, and sets Diverged.
func (t *BridgeTrouble) countDisputes(now *params) {
	t.Disputes = slices.DeleteFunc(t.Disputes, func(a ethsig.Address) bool {
		return !now.listeners.hasAddress(a) && !now.approvers.hasAddress(a)
	})
	t.Diverged = now.listeners.hasQuorum(t.Disputes) || now.approvers.hasQuorum(t.Disputes)
}

// hasQuorum reports whether a quorum of the set is among these different addresses.
func (s *SignerSet) hasQuorum(addresses []ethsig.Address) bool {
	n := 0
	for _, a := range addresses {
		if s.hasAddress(a) {
			n++
		}
	}
	return n >= s.Quorum
}

// recountDisputes applies new keys to the disputes about a bridge.
func (c *Context) recountDisputes(b *BridgeConfig, now *params) error {
	t, err := c.overlay.trouble(b)
	if err != nil || len(t.Disputes) == 0 {
		return err
	}
	t.countDisputes(now)
	return c.setTrouble(b, t)
}
