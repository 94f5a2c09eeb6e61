package devchain

import (
	"bytes"
	"slices"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

type role byte

const (
	listener role = iota + 1
	approver
	token
)

// bridge is a Go reimplementation of Bridge.sol. It uses the same names and performs the checks in the same order.
type bridge struct {
	address   ethsig.Address
	chainHash [32]byte
	sets      ledger.Sets
	setsHash  [32]byte
	roles     map[ethsig.Address]role
	version   uint64
	histories [][32]byte // running hash after each event, indexed by event id
	paid      map[ledger.PayoutID]bool
	// checked caches recovered signers, so that signatures already verified during gas estimation do not slow down
	// mining.
	checked map[signed]ethsig.Address
	guardState
}

type signed struct {
	digest    [32]byte
	signature [ethsig.SignatureBytes]byte
}

func deploy(address ethsig.Address, data []byte) (*bridge, func() ethwire.Log, error) {
	encoded, ok := contract.DecodeDeploy(data)
	if !ok {
		return nil, nil, errReverted
	}
	a := callArgs{Words: contract.Words{Data: encoded}}
	b := &bridge{
		histories: make([][32]byte, 1),
		address:   address, chainHash: a.Word(0), paid: make(map[ledger.PayoutID]bool),
		checked: make(map[signed]ethsig.Address),
		guardState: guardState{
			quotas: make(map[ethsig.Address]quota), waits: make(map[[32]byte]delayedCall),
			held: make(map[ledger.PayoutID]bool),
		},
	}
	apply, err := b.configureTo(a.sets(a.offset(1)), a.Failed)
	return b, apply, err
}

func (b *bridge) call(l *worldState, sender ethsig.Address, value chain.Amount, data []byte) (func(), error) {
	a := decodeCall(data)
	var apply func() ethwire.Log
	var err error
	switch {
	case a.hasSelector("deposit(bytes32,address,uint256)"):
		apply, err = b.deposit(l, sender, value, chain.PublicKey(a.Word(0)), a.Address(1), a.Amount(2))
	case !value.IsZero():
		return nil, errReverted
	case a.hasSelector("withdraw(bytes32,address,address,uint256,uint256,bytes)"):
		apply, err = b.withdraw(l, sender, &ledger.Withdrawal{
			Payout: a.Word(0), Token: a.Address(1), To: a.Address(2), Amount: a.Amount(3), Gross: a.Amount(4),
		}, a.bytes(5))
	case a.hasSelector(contract.ConfigureSignature):
		apply, err = b.configure(l, a.sets(a.offset(0)), a.bytes(1), a.Failed)
	case a.hasSelector("guard(uint8,bytes)") && a.Uint(0) < 256:
		apply, err = b.guard(l.now, ledger.EmergencyAction(a.Uint(0)), a.bytes(1))
	default:
		return nil, errReverted
	}
	if a.Failed {
		return nil, errReverted
	}
	if err != nil {
		return nil, err
	}
	return func() { l.logs = append(l.logs, apply()) }, nil
}

func (b *bridge) deposit(l *worldState, sender ethsig.Address, value chain.Amount, account chain.PublicKey,
	asset ethsig.Address, amount chain.Amount,
) (func() ethwire.Log, error) {
	expected := amount
	if !asset.IsZero() {
		expected = chain.Amount{}
	}
	allowed := l.allowed[allowance{sender, b.address}]
	rest, isAllowed := allowed.Sub(amount)
	switch {
	case l.now < b.pausedUntil:
		return nil, revertError("Paused")
	case b.sets.Closed:
		return nil, revertError("Closed")
	case account == (chain.PublicKey{}):
		return nil, revertError("BadAccount")
	case b.roles[asset] != token:
		return nil, revertError("BadToken")
	case value != expected:
		return nil, revertError("BadAmount")
	case !asset.IsZero() && (asset != Token || !isAllowed):
		return nil, revertError("BadToken")
	}
	from := balanceKey{asset, sender}
	left, ok := l.balances[from].Sub(amount)
	if !ok {
		return nil, revertError("BadToken")
	}
	if amount.IsZero() {
		return nil, revertError("BadAmount")
	}
	return func() ethwire.Log {
		to := balanceKey{asset, b.address}
		l.balances[from] = left
		l.balances[to], _ = l.balances[to].Add(amount)
		if !asset.IsZero() {
			l.allowed[allowance{sender, b.address}] = rest
		}
		return b.recordEvent(ledger.Event{Kind: ledger.KindDeposit, Account: account, Token: asset, Amount: amount})
	}, nil
}

func (b *bridge) withdraw(l *worldState, sender ethsig.Address, w *ledger.Withdrawal,
	signatures []byte,
) (func() ethwire.Log, error) {
	if b.paid[w.Payout] {
		return nil, revertError("AlreadyDone")
	}
	if l.now < b.pausedUntil {
		return nil, revertError("Paused")
	}
	digest := b.domain().WithdrawDigest(w)
	by, ok := b.recoverSigners(digest, signatures)
	if !ok || len(by) != 1+b.sets.ApproverQuorum || by[0] != b.sets.Processor || !isAscending(by[1:]) {
		return nil, revertError("BadSignatures")
	}
	for _, a := range by[1:] {
		if b.roles[a] != approver {
			return nil, revertError("BadSignatures")
		}
	}
	waited, held := b.waits[digest]
	after, fits := b.quotaAfter(l.now, w.Token, w.Amount)
	stopped := held && waited.round != b.stops
	switch {
	case !held && !fits:
		return func() ethwire.Log {
			b.held[w.Payout] = true
			b.heldUntil = b.startDelay(l, digest, b.stops)
			held := contract.HeldPayment{
				Payout: w.Payout, Token: w.Token, To: w.To, Amount: w.Amount, Until: b.heldUntil,
			}
			return held.Log(b.address)
		}, nil
	case held && !stopped && l.now < waited.until:
		return nil, revertError("TooEarly")
	}
	pay, err := l.prepareTransfer(w.Token, b.address, w.To, w.Amount)
	paid := !stopped && err == nil && w.To != b.address &&
		(w.Token.IsZero() || w.Token == Token && !w.Amount.IsZero())
	return func() ethwire.Log {
		b.paid[w.Payout] = true
		if paid {
			pay()
		}
		if delete(b.held, w.Payout); len(b.held) == 0 {
			b.heldUntil = 0
		}
		if paid && !held {
			b.quotas[w.Token] = after
		}
		return b.recordEvent(ledger.Event{
			Kind: ledger.KindDone, Payout: w.Payout, Paid: paid, Payer: sender,
			Token: w.Token, To: w.To, Amount: w.Amount, Gross: w.Gross,
		})
	}, nil
}

func (b *bridge) configure(l *worldState, next ledger.Sets, signatures []byte,
	failed bool,
) (func() ethwire.Log, error) {
	if failed {
		return nil, errReverted
	}
	hash := next.Hash()
	digest := b.domain().ConfigureDigest(b.version+1, hash)
	groups := len(b.groupsWithQuorum(digest, signatures))
	if groups < 2 {
		return nil, revertError("BadSignatures")
	}
	if groups < allGroups && (l.now < b.pausedUntil || b.unanimous) {
		return nil, revertError("NeedsAllGroups")
	}
	if hash != b.setsHash {
		if announce, err := b.announce(l, digest, hash, groups == allGroups); announce != nil || err != nil {
			return announce, err
		}
	}
	return b.configureTo(next, false)
}

func (b *bridge) configureTo(s ledger.Sets, failed bool) (func() ethwire.Log, error) {
	if failed || s.Processor.IsZero() || s.PayGas == 0 || s.ListenerQuorum == 0 ||
		s.ListenerQuorum > len(s.Listeners) ||
		s.ApproverQuorum == 0 || s.ApproverQuorum > len(s.Approvers) || len(s.Limits) != len(s.Tokens) {
		return nil, revertError("BadSets")
	}
	roles := make(map[ethsig.Address]role)
	for _, group := range []struct {
		role    role
		members []ethsig.Address
	}{{listener, s.Listeners}, {approver, s.Approvers}, {token, s.Tokens}} {
		for _, a := range group.members {
			if (a.IsZero() && group.role != token) || a == s.Processor || roles[a] != 0 {
				return nil, revertError("BadSets")
			}
			roles[a] = group.role
		}
	}
	return func() ethwire.Log {
		b.version++
		b.sets = s
		b.setsHash = s.Hash()
		b.roles = roles
		b.keysAt = 0
		b.unanimous = false
		return b.recordEvent(ledger.Event{Kind: ledger.KindConfigured, Version: b.version, Sets: b.setsHash})
	}, nil
}

func (b *bridge) domain() *ledger.Domain {
	return &ledger.Domain{ChainID: ChainID, Contract: b.address, ChainHash: b.chainHash}
}

func (b *bridge) recordEvent(e ledger.Event) ethwire.Log {
	e.ID = uint64(len(b.histories))
	b.histories = append(b.histories, e.ExtendHash(b.histories[e.ID-1]))
	return contract.EncodeLog(b.address, &e, b.histories[e.ID])
}

// recoverSigners returns the accounts that signed the digest. It returns false if a signature is invalid.
func (b *bridge) recoverSigners(digest [32]byte, signatures []byte) ([]ethsig.Address, bool) {
	if len(signatures)%ethsig.SignatureBytes != 0 {
		return nil, false
	}
	var by []ethsig.Address
	for s := range slices.Chunk(signatures, ethsig.SignatureBytes) {
		k := signed{digest, [ethsig.SignatureBytes]byte(s)}
		a, ok := b.checked[k]
		if !ok {
			if a, ok = ethkey.Recover(k.digest, k.signature); !ok {
				return nil, false
			}
			b.checked[k] = a
		}
		by = append(by, a)
	}
	return by, true
}

func isAscending(list []ethsig.Address) bool {
	for i := 1; i < len(list); i++ {
		if bytes.Compare(list[i-1][:], list[i][:]) >= 0 {
			return false
		}
	}
	return true
}

func (b *bridge) view(now uint64, data []byte) ([]byte, error) {
	a := decodeCall(data)
	switch {
	case a.hasSelector("historyUpTo(uint64)"):
		id := min(a.Uint(0), uint64(len(b.histories)-1))
		return slices.Concat(contract.Uint(now), contract.Uint(id), b.histories[id][:]), nil
	case a.hasSelector("version()"):
		return contract.Uint(b.version), nil
	case a.hasSelector("guardState()"):
		return slices.Concat(contract.Uint(now), contract.Uint(b.pausedUntil), contract.Uint(b.heldUntil),
			contract.Uint(b.keysAt), contract.Uint(b.pauses), contract.Uint(b.stops)), nil
	case a.hasSelector("waitingSince()"):
		return contract.Uint(b.waitingSince), nil
	case a.hasSelector("chain()"):
		return b.chainHash[:], nil
	case a.hasSelector("sets()"):
		return b.setsHash[:], nil
	case a.hasSelector("arePaid(bytes32[])"):
		at := a.offset(0)
		n := a.length(at)
		out := slices.Concat(contract.Uint(32), contract.Uint(uint64(n)), make([]byte, 32*n))
		for i := range n {
			if b.paid[a.Word(at+1+i)] {
				out[32*(3+i)-1] = 1
			}
		}
		if !a.Failed {
			return out, nil
		}
	}
	return nil, errReverted
}
