package devchain

import (
	"bytes"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/bridge/evm/contract"
	"github.com/baton-ha/baton/node/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/chain"
)

type role byte

const (
	listener role = iota + 1
	approver
	token
)

// bridge does what Bridge.sol does. Names and the order of the checks are the same.
type bridge struct {
	address   ethsig.Address
	chainHash [32]byte
	sets      chain.BridgeSets
	setsHash  [32]byte
	roles     map[ethsig.Address]role
	version   uint64
	events    uint64
	history   [32]byte
	paid      map[uint64]bool
	checked   map[signed]ethsig.Address // signatures that an estimate has checked need not delay a block
}

type signed struct {
	digest    [32]byte
	signature [ethsig.SignatureBytes]byte
}

func deploy(address ethsig.Address, data []byte) (*bridge, func() ethwire.Log, error) {
	chainHash, encoded, ok := contract.DecodeDeploy(data)
	if !ok {
		return nil, nil, errRefused
	}
	a := args{data: encoded}
	b := &bridge{
		address: address, chainHash: chainHash, paid: make(map[uint64]bool),
		checked: make(map[signed]ethsig.Address),
	}
	apply, err := b.configureTo(a.sets(0), a.failed)
	return b, apply, err
}

func (b *bridge) call(l *ledger, sender ethsig.Address, value chain.Amount, data []byte) (func(), error) {
	a := decodeCall(data)
	var apply func() ethwire.Log
	var err error
	switch {
	case a.is("deposit(bytes32,address,uint256)"):
		apply, err = b.deposit(l, sender, value, chain.PublicKey(a.word(0)), a.address(1), a.amount(2))
	case !value.IsZero():
		return nil, errRefused
	case a.is("withdraw(uint64,address,address,uint256,bytes)"):
		apply, err = b.withdraw(l, a.uint(0), a.address(1), a.address(2), a.amount(3), a.bytes(4))
	case a.is("configure((address,uint16,uint16,uint32,address[],address[],address[]),bytes)"):
		apply, err = b.configure(a.sets(a.offset(0)), a.bytes(1), a.failed)
	default:
		return nil, errRefused
	}
	if a.failed {
		return nil, errRefused
	}
	if err != nil {
		return nil, err
	}
	return func() { l.logs = append(l.logs, apply()) }, nil
}

func (b *bridge) deposit(l *ledger, sender ethsig.Address, value chain.Amount, account chain.PublicKey,
	asset ethsig.Address, amount chain.Amount,
) (func() ethwire.Log, error) {
	expected := amount
	if !asset.IsZero() {
		expected = chain.Amount{}
	}
	allowed := l.allowed[allowance{sender, b.address}]
	rest, isAllowed := allowed.Sub(amount)
	switch {
	case account == (chain.PublicKey{}):
		return nil, refusal("BadAccount")
	case b.roles[asset] != token:
		return nil, refusal("BadToken")
	case value != expected:
		return nil, refusal("BadAmount")
	case !asset.IsZero() && (asset != Token || !isAllowed):
		return nil, refusal("BadToken")
	}
	from := holding{asset, sender}
	left, ok := l.balances[from].Sub(amount)
	if !ok {
		return nil, refusal("BadToken")
	}
	if amount.IsZero() {
		return nil, refusal("BadAmount")
	}
	return func() ethwire.Log {
		to := holding{asset, b.address}
		l.balances[from] = left
		l.balances[to], _ = l.balances[to].Add(amount)
		if !asset.IsZero() {
			l.allowed[allowance{sender, b.address}] = rest
		}
		return b.record(chain.BridgeEvent{Kind: chain.EventDeposit, Account: account, Token: asset, Amount: amount})
	}, nil
}

func (b *bridge) withdraw(l *ledger, id uint64, asset, to ethsig.Address, amount chain.Amount,
	signatures []byte,
) (func() ethwire.Log, error) {
	if b.paid[id] {
		return nil, refusal("AlreadyDone")
	}
	by, ok := b.signers(b.domain().Withdraw(id, asset, to, amount), signatures)
	if !ok || len(by) != 1+b.sets.ApproverQuorum || by[0] != b.sets.Processor || !ascending(by[1:]) {
		return nil, refusal("BadSignatures")
	}
	for _, a := range by[1:] {
		if b.roles[a] != approver {
			return nil, refusal("BadSignatures")
		}
	}
	pay, err := l.transfer(asset, b.address, to, amount)
	paid := err == nil && to != b.address && (asset.IsZero() || asset == Token)
	return func() ethwire.Log {
		b.paid[id] = true
		if paid {
			pay()
		}
		return b.record(chain.BridgeEvent{Kind: chain.EventDone, Withdrawal: id, Paid: paid})
	}, nil
}

func (b *bridge) configure(next chain.BridgeSets, signatures []byte, failed bool) (func() ethwire.Log, error) {
	if failed {
		return nil, errRefused
	}
	by, ok := b.signers(b.domain().Configure(b.version+1, next.Hash()), signatures)
	if !ok || !ascending(by) {
		return nil, refusal("BadSignatures")
	}
	count := make(map[role]int)
	groups := 0
	for _, a := range by {
		switch r := b.roles[a]; {
		case a == b.sets.Processor:
			groups++
		case r == listener || r == approver:
			count[r]++
		default:
			return nil, refusal("BadSignatures")
		}
	}
	if count[listener] >= b.sets.ListenerQuorum {
		groups++
	}
	if count[approver] >= b.sets.ApproverQuorum {
		groups++
	}
	if groups < 2 {
		return nil, refusal("BadSignatures")
	}
	return b.configureTo(next, false)
}

func (b *bridge) configureTo(s chain.BridgeSets, failed bool) (func() ethwire.Log, error) {
	if failed || s.Processor.IsZero() || s.PayGas == 0 || s.ListenerQuorum == 0 ||
		s.ListenerQuorum > len(s.Listeners) ||
		s.ApproverQuorum == 0 || s.ApproverQuorum > len(s.Approvers) {
		return nil, refusal("BadSets")
	}
	roles := make(map[ethsig.Address]role)
	for _, group := range []struct {
		role    role
		members []ethsig.Address
	}{{listener, s.Listeners}, {approver, s.Approvers}, {token, s.Tokens}} {
		for _, a := range group.members {
			if (a.IsZero() && group.role != token) || a == s.Processor || roles[a] != 0 {
				return nil, refusal("BadSets")
			}
			roles[a] = group.role
		}
	}
	return func() ethwire.Log {
		b.version++
		b.sets = s
		b.setsHash = s.Hash()
		b.roles = roles
		return b.record(chain.BridgeEvent{Kind: chain.EventConfigured, Version: b.version, Sets: b.setsHash})
	}, nil
}

func (b *bridge) domain() *contract.Domain {
	return &contract.Domain{ChainID: ChainID, Contract: b.address, ChainHash: b.chainHash}
}

func (b *bridge) record(e chain.BridgeEvent) ethwire.Log {
	b.events++
	e.ID = b.events
	b.history = e.Extend(b.history)
	return contract.EncodeLog(b.address, &e, b.history)
}

// signers returns the accounts that signed the digest. It returns false if a signature is invalid.
func (b *bridge) signers(digest [32]byte, signatures []byte) ([]ethsig.Address, bool) {
	if len(signatures)%ethsig.SignatureBytes != 0 {
		return nil, false
	}
	var by []ethsig.Address
	for s := range slices.Chunk(signatures, ethsig.SignatureBytes) {
		k := signed{digest, [ethsig.SignatureBytes]byte(s)}
		a, ok := b.checked[k]
		if !ok {
			if a, ok = ethsig.Recover(k.digest, k.signature); !ok {
				return nil, false
			}
			b.checked[k] = a
		}
		by = append(by, a)
	}
	return by, true
}

func ascending(list []ethsig.Address) bool {
	for i := 1; i < len(list); i++ {
		if bytes.Compare(list[i-1][:], list[i][:]) >= 0 {
			return false
		}
	}
	return true
}

func (b *bridge) view(data []byte) ([]byte, error) {
	a := decodeCall(data)
	switch {
	case a.is("events()"):
		return contract.Uint(b.events), nil
	case a.is("version()"):
		return contract.Uint(b.version), nil
	case a.is("history()"):
		return b.history[:], nil
	case a.is("sets()"):
		return b.setsHash[:], nil
	case a.is("paid(uint256)"):
		bits, first := new(big.Int), a.uint(0)*256
		for i := range 256 {
			if b.paid[first+uint64(i)] {
				bits.SetBit(bits, i, 1)
			}
		}
		return bits.FillBytes(make([]byte, 32)), nil
	}
	return nil, errRefused
}
