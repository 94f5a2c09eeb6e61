package ledger

import (
	"encoding/binary"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Key infixes of informational records for users and operators. No rule of the chain depends on these entries.
const (
	bridgeEnds     = "/end/"
	bridgeOutvoted = "/outvoted/"
)

// Outcome is how a withdrawal was closed.
type Outcome byte

// The outcomes of a withdrawal. Unless it was paid, its amount is refunded to the account.
const (
	OutcomeReturned Outcome = iota // the contract did not pay
	OutcomePaid                    // the contract paid the order
	OutcomeConflict                // the contract paid something else under the payout id
)

// WithdrawalResult is the result of a closed withdrawal.
type WithdrawalResult struct {
	Outcome Outcome
	// At is the external block in which the contract completed the withdrawal.
	At     uint64
	Payout block.Hash
}

// recordResult stores the result of the withdrawal that the event end closes.
func (ex *execution) recordResult(b *Config, id uint64, end *Event, outcome Outcome) error {
	value := binary.BigEndian.AppendUint64([]byte{bridgeLayout, byte(outcome)}, end.At)
	return ex.Set(bridgeItemKey(b.Name, bridgeEnds, id), append(value, end.Payout[:]...))
}

// WithdrawalResult returns the result of a withdrawal, or nil if none is recorded.
func (s *State) WithdrawalResult(bridge string, id uint64) (*WithdrawalResult, error) {
	value, err := readFixedEntry(s.Map().Get, bridgeItemKey(bridge, bridgeEnds, id), 1+8+32)
	if value == nil {
		return nil, err
	}
	return &WithdrawalResult{Outcome(value[0]), binary.BigEndian.Uint64(value[1:]), block.Hash(value[1+8:])}, nil
}

func outvotedKey(bridge string, listener ethsig.Address) []byte {
	return append(bridgeKey(bridge+bridgeOutvoted), listener[:]...)
}

// recordOutvoted records every listener that voted for a different version of the event than the winning one,
// variants[hasListenerQuorum] (PROTOCOL B3).
func (ex *execution) recordOutvoted(b *Config, variants []eventVariant, elected int) error {
	value := binary.BigEndian.AppendUint64([]byte{bridgeLayout}, variants[elected].event.ID)
	for i := range variants {
		if i == elected {
			continue
		}
		for _, listener := range variants[i].voters {
			if err := ex.Set(outvotedKey(b.Name, listener), value); err != nil {
				return err
			}
		}
	}
	return nil
}

// LastOutvotedID returns the id of the latest event that the chain executed against the listener's vote, or 0 if there
// is none.
func (s *State) LastOutvotedID(bridge string, listener chain.PublicKey) (uint64, error) {
	address, _ := listener.EVMAddress()
	value, err := readFixedEntry(s.Map().Get, outvotedKey(bridge, address), 8)
	if value == nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

// LastAttestedID returns the id of the latest pending event that the listener has voted for, or 0 if there is none.
func (s *State) LastAttestedID(b *Bridge, listener chain.PublicKey) (uint64, error) {
	votes, err := s.Votes(b.Name, listener)
	var latest uint64
	for id := range votes {
		latest = max(latest, id)
	}
	return latest, err
}

// readFixedEntry reads a state value that consists of a layout version byte followed by size bytes, and returns those
// bytes. It returns nil if the key is absent.
func readFixedEntry(get func(key []byte) ([]byte, bool, error), key []byte, size int) ([]byte, error) {
	value, ok, err := get(key)
	if err == nil && ok && (len(value) != 1+size || value[0] != bridgeLayout) {
		err = statemachine.ErrBadState
	}
	if err != nil {
		return nil, fmt.Errorf("read %q: %w", key, err)
	}
	if !ok {
		return nil, nil
	}
	return value[1:], nil
}
