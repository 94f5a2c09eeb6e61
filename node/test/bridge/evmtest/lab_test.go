package evmtest

import (
	"bytes"
	"errors"
	"math/big"
	"slices"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/eth/ethconfig"
	"github.com/ethereum/go-ethereum/rpc"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

const batonChain = "demo"

var (
	gas       = devchain.Key(0)
	user      = devchain.Key(1)
	processor = devchain.Key(2)
	listeners = []*ethkey.PrivateKey{devchain.Key(3), devchain.Key(4), devchain.Key(5)}
	approvers = []*ethkey.PrivateKey{devchain.Key(6), devchain.Key(7), devchain.Key(8)}
	stranger  = devchain.Key(9)

	ether   = ethsig.Address{}
	account = chain.PublicKey{31: 7}
	fresh   = ethsig.Address{0xaa, 1} // an address with no funds
)

// lab is a bridge contract deployed on a go-ethereum node.
type lab struct {
	testing.TB
	node   *Node
	code   []byte           // the contract's bytecode, or nil to use Bridge.json
	tokens []ethsig.Address // devchain.Token, and one for each mode of Token.sol
	domain ledger.Domain
}

func startNode(tb testing.TB, rules Rules, tokens ...ethsig.Address) *Node {
	tb.Helper()
	return startNodeWith(tb, rules, ethconfig.Defaults.Miner.GasCeil, tokens)
}

func startNodeWith(tb testing.TB, rules Rules, blockGas uint64, tokens []ethsig.Address) *Node {
	tb.Helper()
	n, err := start(rules, blockGas, tokens)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := n.Close(); err != nil {
			tb.Error(err)
		}
	})
	return n
}

// newLab deploys the bridge contract, and a token for each mode of Token.sol. If code is not nil, it replaces the
// bytecode in Bridge.json.
func newLab(tb testing.TB, rules Rules, code []byte) *lab {
	tb.Helper()
	l := &lab{TB: tb, node: startNode(tb, rules), code: code, tokens: []ethsig.Address{devchain.Token}}
	create, _ := parseArtifact(tokenArtifact)
	for mode := uint64(1); mode <= 5; mode++ {
		args := slices.Concat(contract.Uint(mode), contract.Uint(96), contract.Uint(1_000_000), contract.Uint(1),
			contract.Address(user.Address()))
		l.tokens = append(l.tokens, l.create(slices.Concat(create, args)))
	}
	s := l.sets()
	l.domain = ledger.Domain{ChainID: devchain.ChainID, ChainHash: contract.ChainHash(batonChain)}
	l.domain.Contract = l.deploy(&s)
	return l
}

func (l *lab) check(err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

func (l *lab) deploy(s *ledger.Sets) ethsig.Address {
	l.Helper()
	data := contract.EncodeDeploy(batonChain, s)
	if l.code != nil {
		data = append(slices.Clone(l.code), data[len(data)-2*32-len(s.EncodeABI()):]...)
	}
	return l.create(data)
}

// create deploys a contract. It estimates the gas, because the cost of storing code differs greatly between hard forks.
func (l *lab) create(data []byte) ethsig.Address {
	l.Helper()
	needed, err := l.node.backend.Client().EstimateGas(l.Context(),
		ethereum.CallMsg{From: common.Address(gas.Address()), Data: data})
	l.check(err)
	r := l.send(gas, nil, 0, needed, data)
	if r.Status != 1 {
		l.Fatal("the contract was not deployed")
	}
	return ethsig.Address(r.ContractAddress)
}

func (l *lab) sets() ledger.Sets {
	return ledger.Sets{
		Processor: processor.Address(), ListenerQuorum: 2, ApproverQuorum: 2, PayGas: 300_000,
		Listeners: addresses(listeners), Approvers: addresses(approvers),
		Tokens: append([]ethsig.Address{ether}, l.tokens...),
	}
}

func addresses(keys []*ethkey.PrivateKey) (list []ethsig.Address) {
	for _, k := range keys {
		list = append(list, k.Address())
	}
	slices.SortFunc(list, compare)
	return list
}

func compare(a, b ethsig.Address) int { return bytes.Compare(a[:], b[:]) }

// client returns a contract client that pays for gas with key.
func (l *lab) client(key *ethkey.PrivateKey) *evm.Client {
	l.Helper()
	return l.clientWith(key, time.Minute)
}

func (l *lab) clientWith(key *ethkey.PrivateKey, patience time.Duration) *evm.Client {
	l.Helper()
	c, err := evm.New(evm.Config{
		URLs: []string{l.node.URL}, ChainID: devchain.ChainID, Chain: batonChain, Contract: l.domain.Contract,
		Finality: "latest", Key: key,
		ResendAfter: patience,
	})
	if err != nil {
		l.Fatal(err)
	}
	l.Cleanup(c.Close)
	return c
}

// post submits a transaction to the mempool, using the key's next nonce.
func (l *lab) post(key *ethkey.PrivateKey, tx ethwire.Tx) common.Hash {
	l.Helper()
	var err error
	tx.ChainID = devchain.ChainID
	tx.Nonce, err = l.node.backend.Client().PendingNonceAt(l.Context(), common.Address(key.Address()))
	l.check(err)
	raw, _ := tx.Sign(key)
	var decoded types.Transaction
	l.check(decoded.UnmarshalBinary(raw))
	l.check(l.node.backend.Client().SendTransaction(l.Context(), &decoded))
	return decoded.Hash()
}

// send mines a transaction and returns its receipt, even if the transaction fails.
func (l *lab) send(key *ethkey.PrivateKey, to *ethsig.Address, wei int64, gas uint64, data []byte) *types.Receipt {
	l.Helper()
	hash := l.post(key, ethwire.Tx{Tip: 1e9, MaxFee: 100e9, Gas: gas, To: to, Value: big.NewInt(wei), Data: data})
	l.node.Mine()
	r, err := l.node.backend.Client().TransactionReceipt(l.Context(), hash)
	if err != nil {
		l.Fatal(err)
	}
	return r
}

// call simulates a call without sending a transaction. If the contract reverts, it returns the reason.
func (l *lab) call(from *ethkey.PrivateKey, to ethsig.Address, wei int64, gas uint64, data []byte) string {
	l.Helper()
	_, err := l.node.backend.Client().CallContract(l.Context(), ethereum.CallMsg{
		From: common.Address(from.Address()), To: (*common.Address)(&to), Value: big.NewInt(wei), Gas: gas, Data: data,
	}, nil)
	if err == nil {
		return ""
	}
	if refused, ok := errors.AsType[rpc.DataError](err); ok {
		if text, ok := refused.ErrorData().(string); ok {
			if reason := contract.RevertReason(common.FromHex(text)); reason != "" {
				return reason
			}
		}
	}
	return err.Error()
}

// refuses checks that a call reverts with the given reason.
func (l *lab) refuses(name, reason string, wei int64, data []byte) {
	l.Helper()
	if got := l.call(user, l.domain.Contract, wei, 5_000_000, data); got != reason {
		l.Errorf("%s: %q, want %s", name, got, reason)
	}
}

func (l *lab) deposit(token ethsig.Address, amount int64) *ledger.Event {
	l.Helper()
	wei := amount
	if token != ether {
		wei = 0
		l.send(user, &token, 0, 200_000, contract.EncodeApprove(l.domain.Contract, chain.NewAmount(uint64(amount))))
	}
	r := l.send(user, &l.domain.Contract, wei, 600_000,
		contract.EncodeDeposit(account, token, chain.NewAmount(uint64(amount))))
	return l.event(r)
}

// event returns the bridge event that a transaction emitted, or nil if there is none.
func (l *lab) event(r *types.Receipt) *ledger.Event {
	l.Helper()
	for _, x := range r.Logs {
		if ethsig.Address(x.Address) != l.domain.Contract {
			continue
		}
		w := ethwire.Log{Address: ethsig.Address(x.Address), Data: x.Data, BlockNumber: ethwire.Quantity(x.BlockNumber)}
		for _, topic := range x.Topics {
			w.Topics = append(w.Topics, ethwire.Hash(topic))
		}
		if contract.IsNotice(&w) {
			continue
		}
		e, _, err := contract.DecodeLog(&w)
		if err != nil {
			l.Fatal(err)
		}
		return &e
	}
	return nil
}

// order returns a payment signed with keys. The first key's signature comes first, followed by the others sorted by
// address.
func (l *lab) order(id uint64, token, to ethsig.Address, amount uint64,
	keys ...*ethkey.PrivateKey,
) *ledger.SignedPaymentCall {
	w := ledger.Withdrawal{Payout: payoutID(id), Token: token, To: to, Amount: chain.NewAmount(amount)}
	return signOrder(&l.domain, w, keys...)
}

func signOrder(d *ledger.Domain, w ledger.Withdrawal, keys ...*ethkey.PrivateKey) *ledger.SignedPaymentCall {
	digest := d.WithdrawDigest(&w)
	return &ledger.SignedPaymentCall{
		Withdrawal: w,
		Signatures: slices.Concat(sign(digest, keys[0]), sign(digest, sorted(keys[1:]...)...)),
	}
}

func sign(digest [32]byte, keys ...*ethkey.PrivateKey) (all []byte) {
	for _, k := range keys {
		s := k.Sign(digest)
		all = append(all, s[:]...)
	}
	return all
}

func sorted(keys ...*ethkey.PrivateKey) []*ethkey.PrivateKey {
	keys = slices.Clone(keys)
	slices.SortFunc(keys, func(a, b *ethkey.PrivateKey) int { return compare(a.Address(), b.Address()) })
	return keys
}

// good returns the call data for a validly signed payment.
func (l *lab) good(id uint64, token, to ethsig.Address, amount uint64) []byte {
	return contract.EncodeWithdraw(l.order(id, token, to, amount, processor, approvers[0], approvers[2]))
}

// pay sends a payment, and returns whether the receiver got it.
func (l *lab) pay(id uint64, token, to ethsig.Address, amount uint64) bool {
	l.Helper()
	r := l.send(gas, &l.domain.Contract, 0, 2_000_000, l.good(id, token, to, amount))
	e := l.event(r)
	if e == nil || e.Kind != ledger.KindDone || e.Payout != payoutID(id) || e.Token != token || e.To != to ||
		e.Amount != chain.NewAmount(amount) {
		l.Fatalf("payment %d made the event %+v", id, e)
	}
	return e.Paid
}

func (l *lab) balance(token, owner ethsig.Address) string {
	l.Helper()
	a, err := l.client(nil).Balance(l.Context(), token, owner)
	if err != nil {
		l.Fatal(err)
	}
	return a.String()
}

// payoutID returns a payout id that is derived from a number.
func payoutID(n uint64) block.Hash { return block.Hash(contract.Uint(n)) }

func payoutIDs(numbers ...uint64) (ids []block.Hash) {
	for _, n := range numbers {
		ids = append(ids, payoutID(n))
	}
	return ids
}
