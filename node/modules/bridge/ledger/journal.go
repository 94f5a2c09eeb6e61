package ledger

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// bridgeJournal is the key of the executed events, behind the name of a bridge.
const bridgeJournal = "/j/"

// Record is an event of a contract that the chain has executed. The state keeps all of them, so that a fork of
// any depth can be undone, also on a chain that deletes old blocks (PROTOCOL B21).
type Record struct {
	Event Event `json:"event"`
	// Height is the block that has executed the event.
	Height block.Height `json:"height"`
	// Listeners have voted for the event.
	Listeners []ethsig.Address `json:"listeners"`
	// Credited is the account that has received an amount, zero if none has.
	Credited chain.PublicKey `json:"credited,omitzero"`

	feeForwarded bool // to the payer of the event
	before       bridgeProgress
	removed      []byte // the withdrawal or the signed call for new sets that the event has removed from the state
}

// History returns the hash of all events up to this one.
func (r *Record) History() [32]byte { return r.Event.Extend(r.before.history) }

// Credit returns what the event has created in an account. Its amount is zero if there is nothing. b needs only its
// assets.
func (r *Record) Credit(b *Config) Holding {
	if r.Credited != (chain.PublicKey{}) {
		if w := r.Withdrawal(b); w != nil {
			return Holding{r.Credited, w.Asset, w.Amount}
		}
		if a := b.token(r.Event.Token); a != nil {
			return Holding{r.Credited, a.Asset, r.Event.Amount}
		}
	}
	return Holding{}
}

// Withdrawal returns the withdrawal that the event has closed, nil if there is none. b needs only its assets.
func (r *Record) Withdrawal(b *Config) *Withdrawal {
	if r.Event.Kind != KindDone {
		return nil
	}
	if w, ok := b.DecodeWithdrawal(r.Event.Withdrawal, r.removed); ok {
		return w
	}
	return nil
}

// removedKey returns the key of the entry that an event removes, nil if it removes none.
func (e *Event) removedKey(bridge string) []byte {
	switch e.Kind {
	case KindDone:
		return bridgeItemKey(bridge, bridgeWithdrawals, e.Withdrawal)
	case KindConfigured:
		return bridgeItemKey(bridge, bridgeRotations, e.Version)
	}
	return nil
}

func (r *Record) encode() []byte {
	buf := append([]byte{bridgeLayout, boolByte(r.feeForwarded)}, r.Credited[:]...)
	buf = binary.BigEndian.AppendUint64(buf, uint64(r.Height))
	for _, part := range [][]byte{r.before.encode(), encodeVariants([]eventVariant{{r.Event, r.Listeners}})} {
		buf = append(binary.BigEndian.AppendUint16(buf, uint16(len(part))), part...)
	}
	return append(buf, r.removed...)
}

// RecordKey returns the state's key for an executed event. [DecodeRecord] decodes its value.
func RecordKey(bridge string, id uint64) []byte {
	return bridgeItemKey(bridge, bridgeJournal, id)
}

// DecodeRecord decodes the value under [RecordKey]. It returns [chain.ErrBadState] for anything else.
func DecodeRecord(id uint64, value []byte) (*Record, error) {
	in := stateReader{data: value}
	part := func() []byte { return in.take(int(binary.BigEndian.Uint16(in.take(2)))) }
	layout := in.take(1)[0]
	r := &Record{feeForwarded: in.take(1)[0] == 1}
	r.Credited = chain.PublicKey(in.take(len(chain.PublicKey{})))
	r.Height = block.Height(in.u64())
	before, ok := decodeBridgeProgress(part())
	variants, valid := decodeVariants(id, part())
	if layout != bridgeLayout || in.bad || !ok || !valid || len(variants) != 1 {
		return nil, fmt.Errorf("%w: record of event %d", chain.ErrBadState, id)
	}
	r.before = before
	r.Event = variants[0].event
	r.Listeners = variants[0].voters
	if len(in.data) > 0 {
		r.removed = slices.Clone(in.data)
	}
	return r, nil
}

// Record returns an executed event, from 1 to [Bridge.Events]. It returns [chain.ErrBadState] for another id.
func (s *State) Record(bridge string, id uint64) (*Record, error) {
	return readBridgeRecord(s.Map().Get, bridge, id)
}

func readBridgeRecord(get func(key []byte) ([]byte, bool, error), bridge string, id uint64) (*Record, error) {
	value, _, err := get(RecordKey(bridge, id))
	if err != nil {
		return nil, fmt.Errorf("read event %d of bridge %s: %w", id, bridge, err)
	}
	return DecodeRecord(id, value)
}

// executeAndRecord executes the next event of a bridge, and stores all that is needed to undo it.
func (ex *execution) executeAndRecord(b *Config, p *bridgeProgress, v *eventVariant) (err error) {
	r := &Record{Event: v.event, Height: ex.Height(), Listeners: v.voters, before: *p}
	if key := r.Event.removedKey(b.Name); key != nil {
		if r.removed, _, err = ex.Get(key); err != nil {
			return err
		}
	}
	p.events = r.Event.ID
	p.at = r.Event.At
	p.history = r.History()
	if err := ex.executeBridgeEvent(b, p, r); err != nil {
		return err
	}
	return ex.Set(RecordKey(b.Name, r.Event.ID), r.encode())
}
