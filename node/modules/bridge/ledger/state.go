package ledger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// State keys and key prefixes. FORMAT.md describes the values.
const (
	keyBridges         = "c/bridges"
	keyBridgeProcessor = "c/bridge_processor" // the processor's bridge key
	keyAddedPrefix     = "b//asset/"          // cannot collide: bridge names never start with a slash
	bridgePrefix       = "b/"
)

// Infixes that follow a bridge's name in its state keys. FORMAT.md describes the values.
const (
	bridgeEvents       = "/e/" // pending events
	bridgeWithdrawals  = "/w/" // open withdrawals
	bridgeHistory      = "/h/" // the progress after each event
	bridgeEnded        = "/p/" // the payout id of each "done" event, and the withdrawal that it closed
	bridgeResolveVotes = "/r/"
	bridgePayouts      = "/k/" // the record of each payout id
	bridgeUnmatched    = "/u/" // the ids of unmatched payouts, by event
)

func bridgeKey(name string) []byte { return []byte(bridgePrefix + name) }

func bridgeItemKey(name, kind string, id uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(bridgePrefix+name+kind), id)
}

const (
	bridgeLayout    = 2                           // layout version of the bridge's state values
	withdrawalBytes = 1 + 32 + 20 + 32 + 8 + 3*32 // size of a withdrawal's fixed-length header
	approvalBytes   = ethsig.AddressBytes + ethsig.SignatureBytes
)

func encodeBridgeProcessor(k chain.PublicKey) []byte { return append([]byte{bridgeLayout}, k[:]...) }

// eventVariant is one of the competing versions of a pending event, together with the listeners that voted for it.
type eventVariant struct {
	event  Event
	voters []ethsig.Address
}

// Byte codes of the event kinds. The contract uses the same values.
const (
	codeDeposit = iota + 1
	codeDone
	codeConfigured
)

// appendEvent appends the stored form of e, which omits its id.
func appendEvent(buf []byte, e *Event) []byte {
	buf = binary.BigEndian.AppendUint64(buf, e.At)
	amount, gross := e.Amount.Bytes32(), e.Gross.Bytes32()
	switch e.Kind {
	case KindDeposit:
		buf = slices.Concat(buf, []byte{codeDeposit}, e.Account[:], e.Token[:], amount[:])
	case KindDone:
		buf = slices.Concat(buf, []byte{codeDone}, e.Payout[:], []byte{boolByte(e.Paid)}, e.Payer[:], e.Token[:],
			e.To[:], amount[:], gross[:])
	case KindConfigured:
		buf = binary.BigEndian.AppendUint64(append(buf, codeConfigured), e.Version)
		buf = append(buf, e.Sets[:]...)
	}
	return buf
}

// event reads the output of [appendEvent].
func (r *stateReader) event(id uint64) Event {
	e := Event{ID: id, At: r.u64()}
	switch r.take(1)[0] {
	case codeDeposit:
		e.Kind = KindDeposit
		e.Account = chain.PublicKey(r.take(32))
		e.Token = ethsig.Address(r.take(ethsig.AddressBytes))
		e.Amount = r.word()
	case codeDone:
		e.Kind, e.Payout = KindDone, block.Hash(r.take(32))
		e.Paid = r.flag()
		e.Payer = ethsig.Address(r.take(ethsig.AddressBytes))
		e.Token = ethsig.Address(r.take(ethsig.AddressBytes))
		e.To = ethsig.Address(r.take(ethsig.AddressBytes))
		e.Amount, e.Gross = r.word(), r.word()
	case codeConfigured:
		e.Kind = KindConfigured
		e.Version = r.u64()
		e.Sets = [32]byte(r.take(32))
	default:
		r.bad = true
	}
	return e
}

func encodeVariants(variants []eventVariant) []byte {
	buf := []byte{bridgeLayout}
	for i := range variants {
		buf = appendEvent(buf, &variants[i].event)
		buf = binary.BigEndian.AppendUint16(buf, uint16(len(variants[i].voters)))
		for _, a := range variants[i].voters {
			buf = append(buf, a[:]...)
		}
	}
	return buf
}

func boolByte(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// decodeVariants decodes the output of encodeVariants for event id.
func decodeVariants(id uint64, data []byte) ([]eventVariant, bool) {
	if len(data) < 2 || data[0] != bridgeLayout {
		return nil, false
	}
	r := stateReader{data: data[1:]}
	var variants []eventVariant
	for len(r.data) > 0 {
		e := r.event(id)
		n := int(binary.BigEndian.Uint16(r.take(2)))
		if n == 0 || r.bad || n*ethsig.AddressBytes > len(r.data) {
			return nil, false
		}
		v := eventVariant{event: e, voters: make([]ethsig.Address, n)}
		for i := range v.voters {
			v.voters[i] = ethsig.Address(r.take(ethsig.AddressBytes))
		}
		variants = append(variants, v)
	}
	return variants, !r.bad
}

// stateReader reads fixed-length fields from a state value. Reading past the end returns zeros and sets bad.
type stateReader struct {
	data []byte
	bad  bool
}

func (r *stateReader) take(n int) []byte {
	if n > len(r.data) {
		r.data, r.bad = nil, true
		return make([]byte, n)
	}
	taken := r.data[:n]
	r.data = r.data[n:]
	return taken
}

func (r *stateReader) u64() uint64 { return binary.BigEndian.Uint64(r.take(8)) }

func (r *stateReader) flag() bool {
	b := r.take(1)[0]
	r.bad = r.bad || b > 1
	return b == 1
}

// word reads the output of [chain.Amount.Bytes32].
func (r *stateReader) word() chain.Amount { return chain.AmountFromBytes32([32]byte(r.take(32))) }

// amount reads the output of [chain.Amount.AppendShort].
func (r *stateReader) amount() chain.Amount {
	a, ok := chain.AmountFromBytes(r.take(int(r.take(1)[0])))
	r.bad = r.bad || !ok
	return a
}

// encode returns the stored form of w. It omits the id, which is part of the key, and the token, which is derived from
// the asset.
func (w *Withdrawal) encode() []byte {
	buf := make([]byte, 0, withdrawalBytes+1+len(w.Asset)+1+2*chain.AmountBytes+approvalBytes*len(w.Approvals))
	buf = append(buf, bridgeLayout)
	buf = append(buf, w.Account[:]...)
	buf = append(buf, w.To[:]...)
	buf = append(buf, w.Tx[:]...)
	buf = binary.BigEndian.AppendUint64(buf, uint64(w.Height))
	gross, least := w.Gross.Bytes32(), w.MinReceived.Bytes32()
	buf = append(append(append(buf, w.Payout[:]...), gross[:]...), least[:]...)
	buf = append(append(buf, byte(len(w.Asset))), w.Asset...)
	buf = w.Amount.AppendShort(buf)
	fee := w.Fee.Bytes32()
	buf = append(buf, fee[:]...)
	for i := range w.Approvals {
		buf = append(buf, w.Approvals[i].Approver[:]...)
		buf = append(buf, w.Approvals[i].Signature[:]...)
	}
	return buf
}

// decodeWithdrawal decodes a stored withdrawal. It returns false if data is malformed or refers to an asset that the
// bridge does not list.
func (b *Config) decodeWithdrawal(id uint64, data []byte) (*Withdrawal, bool) {
	if len(data) < withdrawalBytes || data[0] != bridgeLayout {
		return nil, false
	}
	r := stateReader{data: data[1:]}
	w := &Withdrawal{
		ID: id, Account: chain.PublicKey(r.take(32)), To: ethsig.Address(r.take(20)), Tx: block.Hash(r.take(32)),
		Height: block.Height(r.u64()), Payout: block.Hash(r.take(32)), Gross: r.word(), MinReceived: r.word(),
	}
	name, rest, ok := codec.CutShortBytes(r.data, codec.MaxNameBytes)
	if !ok {
		return nil, false
	}
	number, rest, ok := codec.CutShortBytes(rest, chain.AmountBytes)
	asset := b.assetByName(string(name))
	if !ok || asset == nil || len(rest)%approvalBytes != chain.AmountBytes {
		return nil, false
	}
	w.Asset, w.Token = asset.Asset, asset.Token
	if w.Amount, ok = chain.AmountFromBytes(number); !ok {
		return nil, false
	}
	w.Fee = chain.AmountFromBytes32([chain.AmountBytes]byte(rest))
	for r.data = rest[chain.AmountBytes:]; len(r.data) > 0; {
		w.Approvals = append(w.Approvals,
			Approval{
				ethsig.Address(r.take(ethsig.AddressBytes)),
				[ethsig.SignatureBytes]byte(r.take(ethsig.SignatureBytes)),
			})
	}
	return w, slices.IsSortedFunc(w.Approvals, func(a, b Approval) int { return a.Approver.Compare(b.Approver) })
}

// Bridges returns all bridges in the order of the genesis file.
func (s *State) Bridges() ([]Bridge, error) {
	bridges := make([]Bridge, len(s.params.bridges))
	for i := range bridges {
		c := &s.params.bridges[i]
		p, err := readProgress(s.Map().Get, bridgeKey(c.Name))
		if err != nil {
			return nil, err
		}
		if len(p.Funds) != len(c.Assets) {
			return nil, fmt.Errorf("%w: assets of bridge %s", statemachine.ErrBadState, c.Name)
		}
		b := &bridges[i]
		*b = Bridge{Config: *c, Progress: *p}
		b.Assets = slices.Clone(c.Assets)
		for j, a := range c.Assets {
			supply, err := s.Supply(a.Asset)
			if err != nil {
				return nil, err
			}
			b.Shortfalls = append(b.Shortfalls, p.Funds[j].shortfall(supply))
		}
	}
	return bridges, nil
}

// Bridge returns the bridge with the given name, or nil if there is none.
func (s *State) Bridge(name string) (*Bridge, error) {
	all, err := s.Bridges()
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(all, func(b Bridge) bool { return b.Name == name }); i >= 0 {
		return &all[i], nil
	}
	return nil, nil
}

// ErrNoBridge is returned when the chain has no bridge with the requested name.
var ErrNoBridge = errors.New("no such bridge")

func (s *State) bridgeConfig(name string) (*Config, error) {
	if b := findBridge(s.params.bridges, name); b != nil {
		return b, nil
	}
	return nil, fmt.Errorf("%w: %s", ErrNoBridge, codec.Quote([]byte(name)))
}

// Sets returns the chain's current keys and settings for bridge b, in the form that its contract stores.
func (s *State) Sets(b *Bridge) Sets { return s.params.sets(&b.Config) }

// forEachItem calls fn, in id order, for each state entry of the given kind whose id is greater than after. It stops
// when fn returns more == false, and fails with [statemachine.ErrBadState] if fn returns ok == false.
func (s *State) forEachItem(name, kind string, after uint64, fn func(id uint64, value []byte) (more, ok bool)) error {
	if after+1 == 0 {
		return nil
	}
	prefix := bridgeKey(name + kind)
	valid := true
	err := s.Map().Range(bridgeItemKey(name, kind, after+1), codec.PrefixEnd(prefix),
		func(key, value []byte) (more bool) {
			if valid = len(key) == len(prefix)+8; valid {
				more, valid = fn(binary.BigEndian.Uint64(key[len(prefix):]), value)
			}
			return more && valid
		})
	if err == nil && !valid {
		err = statemachine.ErrBadState
	}
	if err != nil {
		return fmt.Errorf("read bridge %s: %w", name, err)
	}
	return nil
}

// Withdrawals returns up to limit open withdrawals with ids greater than after, in id order. It returns [ErrNoBridge]
// if the bridge does not exist.
func (s *State) Withdrawals(bridge string, after uint64, limit int) ([]Withdrawal, error) {
	b, err := s.bridgeConfig(bridge)
	if err != nil || limit <= 0 {
		return nil, err
	}
	var list []Withdrawal
	err = s.forEachItem(bridge, bridgeWithdrawals, after, func(id uint64, value []byte) (more, ok bool) {
		w, ok := b.decodeWithdrawal(id, value)
		if ok {
			list = append(list, *w)
		}
		return len(list) < limit, ok
	})
	return list, err
}

// Withdrawal returns the open withdrawal with the given id. It returns nil if the withdrawal is closed or the id has
// not been assigned yet. It returns [ErrNoBridge] if the bridge does not exist.
func (s *State) Withdrawal(bridge string, id uint64) (*Withdrawal, error) {
	b, err := s.bridgeConfig(bridge)
	if err != nil {
		return nil, err
	}
	return b.loadWithdrawal(s.Map().Get, id)
}

func (b *Config) loadWithdrawal(get func(key []byte) ([]byte, bool, error), id uint64) (*Withdrawal, error) {
	data, ok, err := get(withdrawalKey(b.Name, id))
	if err != nil {
		return nil, fmt.Errorf("read withdrawal %d: %w", id, err)
	}
	if !ok {
		return nil, nil
	}
	w, ok := b.decodeWithdrawal(id, data)
	if !ok {
		return nil, fmt.Errorf("%w: withdrawal %d", statemachine.ErrBadState, id)
	}
	return w, nil
}

func withdrawalKey(bridge string, id uint64) []byte {
	return bridgeItemKey(bridge, bridgeWithdrawals, id)
}

// Votes returns the pending events that a listener has voted for, keyed by id. It returns [ErrNoBridge] if the bridge
// does not exist.
func (s *State) Votes(bridge string, listener chain.PublicKey) (map[uint64]Event, error) {
	if _, err := s.bridgeConfig(bridge); err != nil {
		return nil, err
	}
	votes := map[uint64]Event{}
	a, _ := listener.EVMAddress()
	err := s.forEachItem(bridge, bridgeEvents, 0, func(id uint64, value []byte) (more, ok bool) {
		variants, ok := decodeVariants(id, value)
		for i := range variants {
			if slices.Contains(variants[i].voters, a) {
				votes[id] = variants[i].event
			}
		}
		return true, ok
	})
	return votes, err
}

// CountApprovals returns how many of the approvers in the sets have signed a withdrawal.
func (s *Sets) CountApprovals(w *Withdrawal) int {
	n := 0
	for i := range w.Approvals {
		if slices.Contains(s.Approvers, w.Approvals[i].Approver) {
			n++
		}
	}
	return n
}
