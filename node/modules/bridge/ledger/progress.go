package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Progress is the mutable state of a bridge, which changes with contract events, withdrawals and votes.
type Progress struct {
	// Events is the id of the latest contract event that the chain has executed. At is the external block of that
	// event, and History is the contract's running hash up to it.
	Events, At uint64
	History    [32]byte
	// Version and Sets are the version and [Sets.Hash] of the contract's keys and settings as of the latest executed
	// event.
	Version uint64
	Sets    [32]byte
	// KeysVersion is the version of the keys and settings that the chain itself currently uses.
	KeysVersion uint64
	// NextWithdrawal is the id of the next withdrawal. The first one is 1.
	NextWithdrawal uint64
	// Resolutions is the number of [ResolveMessage] votes that have passed.
	Resolutions uint64
	// Unconfirmed is the [Sets.Hash] of the keys that voted for the latest resolution. It is cleared once an executed
	// event shows that the contract has installed those keys, at UnconfirmedVersion or later. Until then nothing is
	// paid (PROTOCOL B23).
	Unconfirmed        [32]byte
	UnconfirmedVersion uint64
	// Funds contains the totals for each asset, in the order of [Config.Assets].
	Funds []Funds
}

// Funds contains the running totals for one bridged asset.
type Funds struct {
	// Held is the contract's balance according to the executed events. Open is the total amount of the open
	// withdrawals.
	Held, Open chain.Amount
	// Returned is the number of withdrawals that have been returned unpaid since the last successful payment.
	Returned uint64
}

// shortfall returns how much more the contract owes than it holds. supply is the total of all accounts.
func (f *Funds) shortfall(supply chain.Amount) chain.Amount {
	return saturatingSub(saturatingAdd(supply, f.Open), f.Held)
}

// saturatingAdd returns a + b, saturating at the maximum amount. Only a forged state can overflow, because each credit
// is below 2^[maxCreditBits].
func saturatingAdd(a, b chain.Amount) chain.Amount {
	if sum, ok := a.Add(b); ok {
		return sum
	}
	return chain.AmountFromBytes32([32]byte(bytes.Repeat([]byte{0xff}, 32)))
}

// saturatingSub returns a - b, or zero if b is greater than a.
func saturatingSub(a, b chain.Amount) chain.Amount {
	if rest, ok := a.Sub(b); ok {
		return rest
	}
	return chain.Amount{}
}

// funds returns the totals for a token, or nil if the bridge does not list the token.
func (p *Progress) funds(b *Config, token ethsig.Address) *Funds {
	if i := slices.IndexFunc(b.Assets, func(a Asset) bool { return a.Token == token }); i >= 0 {
		return &p.Funds[i]
	}
	return nil
}

// newProgress returns the progress of a bridge before its first event.
func newProgress(assets int) *Progress {
	return &Progress{KeysVersion: 1, NextWithdrawal: 1, Funds: make([]Funds, assets)}
}

func (p *Progress) encode() []byte {
	buf := slices.Concat([]byte{bridgeLayout}, p.History[:], p.Sets[:], p.Unconfirmed[:])
	for _, n := range p.intFields() {
		buf = binary.BigEndian.AppendUint64(buf, *n)
	}
	for _, f := range p.Funds {
		buf = binary.BigEndian.AppendUint64(f.Open.AppendShort(f.Held.AppendShort(buf)), f.Returned)
	}
	return buf
}

// intFields returns pointers to the integer fields, in the order in which they are encoded.
func (p *Progress) intFields() []*uint64 {
	return []*uint64{
		&p.Events, &p.At, &p.Version, &p.KeysVersion, &p.NextWithdrawal, &p.Resolutions, &p.UnconfirmedVersion,
	}
}

// DecodeProgress decodes a value stored under [ProgressKey]. It returns [statemachine.ErrBadState] if the value is
// malformed.
func DecodeProgress(value []byte) (*Progress, error) {
	r := stateReader{data: value}
	layout := r.take(1)[0]
	p := &Progress{History: [32]byte(r.take(32)), Sets: [32]byte(r.take(32)), Unconfirmed: [32]byte(r.take(32))}
	for _, n := range p.intFields() {
		*n = r.u64()
	}
	for len(r.data) > 0 {
		p.Funds = append(p.Funds, Funds{Held: r.amount(), Open: r.amount(), Returned: r.u64()})
	}
	if r.bad || layout != bridgeLayout {
		return nil, fmt.Errorf("%w: progress of a bridge", statemachine.ErrBadState)
	}
	return p, nil
}

// ProgressKey returns the state key that stores the [Progress] immediately after the given event was executed. A
// resolution rolls back to one of these entries, which works even if old blocks have been pruned. Entries for events
// above [Progress.Events] are leftovers from events that a resolution dropped.
func ProgressKey(bridge string, event uint64) []byte {
	return bridgeItemKey(bridge, bridgeHistory, event)
}

// ProgressAfter returns the progress of a bridge right after an executed event. It is zero for event 0.
func (s *State) ProgressAfter(bridge string, event uint64) (*Progress, error) {
	return progressAfter(s.Map().Get, bridge, event)
}

func progressAfter(get func(key []byte) ([]byte, bool, error), bridge string, event uint64) (*Progress, error) {
	if event == 0 {
		return &Progress{}, nil
	}
	return readProgress(get, ProgressKey(bridge, event))
}

func readProgress(get func(key []byte) ([]byte, bool, error), key []byte) (*Progress, error) {
	value, _, err := get(key)
	if err != nil {
		return nil, fmt.Errorf("read %q: %w", key, err)
	}
	return DecodeProgress(value)
}

func (ex *execution) progress(b *Config) (*Progress, error) {
	p, err := readProgress(ex.Get, bridgeKey(b.Name))
	if err != nil {
		return nil, ex.Fail(err)
	}
	return p, nil
}

func (ex *execution) setProgress(b *Config, p *Progress) error {
	return ex.Set(bridgeKey(b.Name), p.encode())
}
