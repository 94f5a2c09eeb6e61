package ledger

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
)

// Progress is the part of a bridge that changes with events, withdrawals and votes.
type Progress struct {
	// Events is the id of the newest event of the contract that this chain has executed, At the external block of that
	// event, and History the contract's hash of all events up to it.
	Events, At uint64
	History    [32]byte
	// Version is the version of the contract's sets after that event, and Sets their [Sets.Hash].
	Version uint64
	Sets    [32]byte
	// KeysVersion is the version with which the chain has received its present keys and settings.
	KeysVersion uint64
	// NextWithdrawal is the id of the next withdrawal. The first one is 1.
	NextWithdrawal uint64
	// Resolutions counts the decided [ResolveMessage]s.
	Resolutions uint64
	// Unconfirmed is the [Sets.Hash] of the keys that have decided the newest resolution, until an event shows that
	// the contract has them as UnconfirmedVersion or a later one (PROTOCOL B23).
	Unconfirmed        [32]byte
	UnconfirmedVersion uint64
	// Funds has an element for each of [Config.Assets].
	Funds []Funds
}

// Funds has the sums of one asset.
type Funds struct {
	// Held is what the contract holds according to the executed events, and Open what open withdrawals will pay.
	Held, Open chain.Amount
	// Returned counts the withdrawals that have ended unpaid since the last paid one.
	Returned uint64
}

// shortfall returns how much more the contract owes than it holds. supply is the total of all accounts.
func (f *Funds) shortfall(supply chain.Amount) chain.Amount {
	return minus(plus(supply, f.Open), f.Held)
}

// plus adds two sums of an asset. They fit, because each credit is below 2^[maxCreditBits]. Only a forged state can
// have more: then the result is the largest amount.
func plus(a, b chain.Amount) chain.Amount {
	if sum, ok := a.Add(b); ok {
		return sum
	}
	return chain.AmountFromBytes32([32]byte(bytes.Repeat([]byte{0xff}, 32)))
}

// minus returns a - b, or zero if b is more.
func minus(a, b chain.Amount) chain.Amount {
	if rest, ok := a.Sub(b); ok {
		return rest
	}
	return chain.Amount{}
}

// funds returns the sums of a token, nil if the bridge does not have it.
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
	for _, n := range p.numbers() {
		buf = binary.BigEndian.AppendUint64(buf, *n)
	}
	for _, f := range p.Funds {
		buf = binary.BigEndian.AppendUint64(f.Open.AppendShort(f.Held.AppendShort(buf)), f.Returned)
	}
	return buf
}

// numbers returns the integer fields in the order of the layout.
func (p *Progress) numbers() []*uint64 {
	return []*uint64{
		&p.Events, &p.At, &p.Version, &p.KeysVersion, &p.NextWithdrawal, &p.Resolutions, &p.UnconfirmedVersion,
	}
}

// DecodeProgress decodes the value under [ProgressKey]. It returns [chain.ErrBadState] for anything else.
func DecodeProgress(value []byte) (*Progress, error) {
	r := stateReader{data: value}
	layout := r.take(1)[0]
	p := &Progress{History: [32]byte(r.take(32)), Sets: [32]byte(r.take(32)), Unconfirmed: [32]byte(r.take(32))}
	for _, n := range p.numbers() {
		*n = r.u64()
	}
	for len(r.data) > 0 {
		p.Funds = append(p.Funds, Funds{Held: r.amount(), Open: r.amount(), Returned: r.u64()})
	}
	if r.bad || layout != bridgeLayout {
		return nil, fmt.Errorf("%w: progress of a bridge", chain.ErrBadState)
	}
	return p, nil
}

// ProgressKey returns the state's key for the [Progress] right after an executed event. A resolution returns to such an
// entry, also on a chain that deletes old blocks. Entries above [Progress.Events] are left over from a dropped history.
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
