package evmtest

import (
	"bytes"
	"math/big"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// attacks must run in order. They spend the funds that the first entry deposits. "rotation" changes the keys, so the
// attacks after it deploy their own contract.
var attacks = []struct {
	name string
	run  func(*lab)
}{
	{"deposits", deposits},
	{"signatures", signatures},
	{"replay", replay},
	{"receivers", receivers},
	{"gas", tooLittleGas},
	{"reentrancy", reentrancy},
	{"tokens", tokens},
	{"rotation", rotation},
	{"limits", limits},
	{"pauses", pauses},
	{"delayed keys", delayedKeys},
	{"awake thief", reactiveAttacker},
	{"three groups", threeGroups},
	{"closed", closedToDeposits},
	{"waiting", waitingOrders},
}

// TestAttacks runs each attack under the current mainnet rules, and under the rules of the next hard fork.
func TestAttacks(t *testing.T) {
	for _, rules := range []Rules{Current, Next} {
		t.Run(string(rules), func(t *testing.T) {
			l := newLab(t, rules, nil)
			for _, attack := range attacks {
				ok := t.Run(attack.name, func(t *testing.T) {
					in := *l
					in.TB = t
					attack.run(&in)
				})
				if !ok {
					break
				}
			}
		})
	}
}

func deposits(l *lab) {
	call := func(account chain.PublicKey, token ethsig.Address, amount uint64) []byte {
		return contract.EncodeDeposit(account, token, chain.NewAmount(amount))
	}
	l.refuses("no account", "BadAccount", 5, call(chain.PublicKey{}, ether, 5))
	l.refuses("nothing", "BadAmount", 0, call(account, ether, 0))
	l.refuses("more than sent", "BadAmount", 5, call(account, ether, 6))
	l.refuses("less than sent", "BadAmount", 5, call(account, ether, 4))
	l.refuses("ether with a token", "BadAmount", 5, call(account, l.tokens[0], 5))
	l.refuses("token that is not listed", "BadToken", 0, call(account, fresh, 5))
	l.refuses("token without allowance", "BadToken", 0, call(account, l.tokens[0], 5))
	if l.call(user, l.domain.Contract, 5, 100_000, nil) == "" {
		l.Error("a plain transfer was accepted, which credits nobody")
	}
	if e := l.deposit(ether, 1_000_000); e == nil || e.Amount != chain.NewAmount(1_000_000) || e.Account != account {
		l.Fatalf("deposit made %+v", e)
	}

	// A bridge that does not list Ether as an asset must reject Ether deposits.
	s := l.sets()
	s.Tokens = l.tokens
	other := l.deploy(&s)
	if got := l.call(user, other, 5, 5_000_000, call(account, ether, 5)); got != "BadToken" {
		l.Errorf("ether that is not listed: %q", got)
	}
}

func signatures(l *lab) {
	order := func(keys ...*ethkey.PrivateKey) *ledger.SignedPaymentCall {
		return l.order(100, ether, fresh, 5, keys...)
	}
	p, a := processor, approvers
	for name, o := range map[string]*ledger.SignedPaymentCall{
		"processor alone":           order(p),
		"one approver":              order(p, a[0]),
		"the same approver twice":   order(p, a[0], a[0]),
		"approvers without p":       order(a[0], a[1], a[2]),
		"processor as an approver":  order(p, p, a[0]),
		"listeners":                 order(p, listeners[0], listeners[1]),
		"a stranger":                order(p, a[0], stranger),
		"more approvers than asked": order(p, a[0], a[1], a[2]),
	} {
		l.refuses(name, "BadSignatures", 0, contract.EncodeWithdraw(o))
	}
	good := order(p, a[0], a[1])
	change := func(name string, f func(o *ledger.SignedPaymentCall)) {
		o := *good
		o.Signatures = slices.Clone(good.Signatures)
		f(&o)
		l.refuses(name, "BadSignatures", 0, contract.EncodeWithdraw(&o))
	}
	change("other id", func(o *ledger.SignedPaymentCall) { o.Payout[0]++ })
	change("other token", func(o *ledger.SignedPaymentCall) { o.Token = l.tokens[0] })
	change("other receiver", func(o *ledger.SignedPaymentCall) { o.To[3]++ })
	change("other amount", func(o *ledger.SignedPaymentCall) { o.Amount = chain.NewAmount(6) })
	change("other gross amount", func(o *ledger.SignedPaymentCall) { o.Gross = chain.NewAmount(6) })
	change("zeros", func(o *ledger.SignedPaymentCall) { clear(o.Signatures) })
	change("cut off", func(o *ledger.SignedPaymentCall) { o.Signatures = o.Signatures[:64] })
	change("by descending address", func(o *ledger.SignedPaymentCall) {
		o.Signatures = slices.Concat(o.Signatures[:64], o.Signatures[128:], o.Signatures[64:128])
	})
	change("second signature, made by flipping s", func(o *ledger.SignedPaymentCall) {
		order, _ := new(big.Int).SetString("fffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141", 16)
		s := o.Signatures[32:64]
		parity := s[0] & 0x80
		s[0] &= 0x7f
		// The top bit, which is now set, encodes the parity.
		new(big.Int).Sub(order, new(big.Int).SetBytes(s)).FillBytes(s)
		s[0] ^= parity
	})
	l.refuses("good", "", 0, contract.EncodeWithdraw(good))
}

func replay(l *lab) {
	pay := l.good(200, ether, fresh, 5)
	if !l.pay(200, ether, fresh, 5) {
		l.Fatal("not paid")
	}
	l.refuses("sent again", "AlreadyDone", 0, pay)
	l.refuses("the same id again", "AlreadyDone", 0, l.good(200, ether, fresh, 6))

	w := ledger.Withdrawal{Payout: payoutID(201), To: fresh, Amount: chain.NewAmount(5)}
	for name, change := range map[string]func(*ledger.Domain){
		"external chain": func(d *ledger.Domain) { d.ChainID = 1 },
		"contract":       func(d *ledger.Domain) { d.Contract[0]++ },
		"baton chain":    func(d *ledger.Domain) { d.ChainHash = contract.ChainHash("other") },
	} {
		d := l.domain
		change(&d)
		l.refuses("signed for another "+name, "BadSignatures", 0,
			contract.EncodeWithdraw(signOrder(&d, w, processor, approvers[0], approvers[1])))
	}
	l.refuses("good", "", 0, contract.EncodeWithdraw(signOrder(&l.domain, w, processor, approvers[0], approvers[1])))
}

// The modes of Receiver.sol.
const (
	accepts uint64 = iota
	calls
	burnsGas
	returnsMuch
	needsGas
)

// receiver deploys a contract that handles incoming payments according to mode.
func (l *lab) receiver(mode uint64, data []byte, gasNeeded uint64) ethsig.Address {
	l.Helper()
	create, _ := parseArtifact(receiverArtifact)
	a := ethsig.Address(l.send(gas, nil, 0, 10_000_000, create).ContractAddress)
	padded := append(slices.Clone(data), make([]byte, 31-(len(data)+31)%32)...)
	set := slices.Concat(contract.Selector("set(uint256,address,bytes,uint256)"), contract.Uint(mode),
		contract.Address(l.domain.Contract),
		contract.Uint(128), contract.Uint(gasNeeded), contract.Uint(uint64(len(data))), padded)
	if l.send(gas, &a, 0, 10_000_000, set).Status != 1 {
		l.Fatal("the receiver was not set up")
	}
	return a
}

// receivers checks that a receiver that rejects a payment affects only its own withdrawal, and delays no others.
func receivers(l *lab) {
	for id, test := range []struct {
		name string
		to   ethsig.Address
		paid bool
	}{
		{"a contract", l.receiver(accepts, nil, 0), true},
		{"a contract that uses nearly all gas", l.receiver(needsGas, nil, 290_000), true},
		{"a contract that wants more gas", l.receiver(needsGas, nil, 303_000), false},
		{"a contract that burns all gas", l.receiver(burnsGas, nil, 0), false},
		{"a contract that returns much", l.receiver(returnsMuch, nil, 0), false},
		{"the bridge itself", l.domain.Contract, false},
		{"a new account", ethsig.Address{0xab}, true},
	} {
		before := l.balance(ether, test.to)
		paid := l.pay(uint64(300+id), ether, test.to, 7)
		if paid != test.paid {
			l.Errorf("%s: paid is %v", test.name, paid)
		}
		if after := l.balance(ether, test.to); (after != before) != test.paid {
			l.Errorf("%s: paid is %v, and the balance went from %s to %s", test.name, paid, before, after)
		}
	}
	if l.pay(399, ether, fresh, 1<<60) {
		l.Error("paid more than the contract holds")
	}
}

// tooLittleGas checks that nobody can make a valid payment fail by submitting it with too little gas.
func tooLittleGas(l *lab) {
	to := l.receiver(needsGas, nil, 290_000)
	pay := l.good(400, ether, to, 7)
	lowest := uint64(0)
	for limit := uint64(50_000); limit <= 1_200_000; limit += 10_000 {
		if l.call(gas, l.domain.Contract, 0, limit, pay) != "" {
			continue
		}
		if lowest == 0 {
			lowest = limit
		}
	}
	if lowest == 0 {
		l.Fatal("the payment never succeeds")
	}
	// The lowest limit that does not revert is the one that an attacker would choose.
	for limit := lowest - 10_000; limit <= lowest; limit += 1000 {
		r := l.send(gas, &l.domain.Contract, 0, limit, pay)
		if r.Status == 0 {
			continue
		}
		if e := l.event(r); !e.Paid {
			l.Errorf("with the gas limit %d, a good payment failed for ever", limit)
		}
		l.Logf("a payment needs the gas limit %d, and used %d", limit, r.GasUsed)
		return
	}
	l.Error("the payment never succeeded")
}

// reentrancy checks that the receiver of a payment cannot call any of the contract's state-changing functions during
// the payment.
func reentrancy(l *lab) {
	before := l.balance(ether, l.domain.Contract)
	s := l.sets()
	inner := map[string][]byte{
		"withdraw":  l.good(500, ether, fresh, 9),
		"deposit":   contract.EncodeDeposit(account, ether, chain.Amount{}),
		"configure": contract.EncodeConfigure(l.rotation(2, s, processor, approvers[0], approvers[1])),
	}
	id, paid := uint64(501), 0
	for name, data := range inner {
		for _, token := range []ethsig.Address{ether, l.tokens[4]} {
			if token != ether {
				l.deposit(token, 9)
			}
			to := l.receiver(calls, data, 0)
			if !l.pay(id, token, to, 3) {
				l.Errorf("%s: the payment failed", name)
			}
			id++
			if token == ether {
				paid += 3
			}
			// Receiver.sol stores the revert reason in slot 4.
			result, err := l.node.backend.Client().StorageAt(l.Context(), [20]byte(to), [32]byte{31: 4}, nil)
			if err != nil || !bytes.HasPrefix(result, contract.EncodeRevert("Busy")) {
				l.Errorf("%s during a payment of %s returned %x, %v", name, token, result, err)
			}
		}
	}
	after, _ := new(big.Int).SetString(l.balance(ether, l.domain.Contract), 10)
	if want, _ := new(big.Int).SetString(before, 10); after.Cmp(want.Sub(want, big.NewInt(int64(paid)))) != 0 {
		l.Errorf("the contract had %s, paid %d, and has %s", before, paid, after)
	}
	l.refuses("withdraw later", "", 0, inner["withdraw"])
}

func tokens(l *lab) {
	for mode, credited := range []uint64{1000, 1000, 900, 0, 1000, 1000} {
		token := l.tokens[mode]
		e := l.deposit(token, 1000)
		if credited == 0 {
			if e != nil {
				l.Errorf("mode %d: credited %+v", mode, e)
			}
			if l.pay(680, token, fresh, 1) {
				l.Error("a payment counts as made, and the token returned false")
			}
			continue
		}
		if e == nil || e.Amount != chain.NewAmount(credited) || e.Token != token {
			l.Errorf("mode %d: credited %+v, want %d", mode, e, credited)
		}
		id := uint64(600 + 10*mode)
		if !l.pay(id, token, fresh, 100) {
			l.Errorf("mode %d: not paid", mode)
		}
		if l.pay(id+1, token, fresh, 1<<60) {
			l.Errorf("mode %d: paid more than the contract holds", mode)
		}
		if l.pay(id+2, token, l.domain.Contract, 1) {
			l.Errorf("mode %d: the bridge paid itself", mode)
		}
		// The receiver is on the token's blacklist.
		if l.send(gas, &token, 0, 1_000_000,
			slices.Concat(contract.Selector("setBlocked(address)"), contract.Address(fresh))).Status != 1 {
			l.Fatal("the receiver was not blocked")
		}
		if l.pay(id+3, token, fresh, 1) {
			l.Errorf("mode %d: paid a blocked receiver", mode)
		}
	}
	if l.pay(690, fresh, fresh, 1) {
		l.Error("paid in a token without code")
	}
}

func (l *lab) rotation(version uint64, next ledger.Sets, keys ...*ethkey.PrivateKey) *ledger.SignedConfigureCall {
	return &ledger.SignedConfigureCall{
		Sets:       next,
		Signatures: sign(l.domain.ConfigureDigest(version, next.Hash()), sorted(keys...)...),
	}
}

func rotation(l *lab) {
	next := l.sets()
	next.Approvers = addresses([]*ethkey.PrivateKey{gas, user, stranger})
	next.Tokens = next.Tokens[:1]
	p, ls, a := processor, listeners, approvers
	type keys = []*ethkey.PrivateKey
	for name, signers := range map[string]keys{
		"nobody":                             {},
		"processor":                          {p},
		"listeners":                          {ls[0], ls[1], ls[2]},
		"approvers":                          {a[0], a[1], a[2]},
		"processor, and one of each":         {p, ls[0], a[0]},
		"processor twice":                    {p, p},
		"one listener twice, and processor":  {p, ls[0], ls[0]},
		"listeners, approvers, and stranger": {ls[0], ls[1], a[0], a[1], stranger},
	} {
		l.refuses(name, "BadSignatures", 0, contract.EncodeConfigure(l.rotation(2, next, signers...)))
	}
	l.refuses("the current version", "BadSignatures", 0, contract.EncodeConfigure(l.rotation(1, next, p, a[0], a[1])))
	l.refuses("two versions ahead", "BadSignatures", 0, contract.EncodeConfigure(l.rotation(3, next, p, a[0], a[1])))
	for name, change := range map[string]func(*ledger.Sets){
		"no processor":             func(s *ledger.Sets) { s.Processor = ethsig.Address{} },
		"no gas":                   func(s *ledger.Sets) { s.PayGas = 0 },
		"quorum 0":                 func(s *ledger.Sets) { s.ApproverQuorum = 0 },
		"quorum above the members": func(s *ledger.Sets) { s.ListenerQuorum = 4 },
		"one member twice":         func(s *ledger.Sets) { s.Approvers = []ethsig.Address{fresh, fresh} },
		"one key in two groups":    func(s *ledger.Sets) { s.Approvers = s.Listeners },
		"processor approves":       func(s *ledger.Sets) { s.Approvers = []ethsig.Address{fresh, s.Processor} },
		"address zero":             func(s *ledger.Sets) { s.Approvers = []ethsig.Address{{}, fresh} },
		"one token twice":          func(s *ledger.Sets) { s.Tokens = []ethsig.Address{fresh, fresh} },
	} {
		s := next
		change(&s)
		l.refuses(name, "BadSets", 0, contract.EncodeConfigure(l.rotation(2, s, p, a[0], a[1])))
	}
	for name, signers := range map[string]keys{
		"processor and listeners": {p, ls[0], ls[2]},
		"processor and approvers": {p, a[1], a[2]},
		"listeners and approvers": {ls[0], ls[1], a[0], a[1]},
		"all":                     {p, ls[0], ls[1], ls[2], a[0], a[1], a[2]},
	} {
		l.refuses(name, "", 0, contract.EncodeConfigure(l.rotation(2, next, signers...)))
	}

	old, signed := l.good(700, ether, fresh, 5), l.rotation(2, next, p, ls[0], ls[2])
	e := l.event(l.send(gas, &l.domain.Contract, 0, 5_000_000, contract.EncodeConfigure(signed)))
	if e == nil || e.Version != 2 || e.Sets != next.Hash() {
		l.Fatalf("the rotation made %+v", e)
	}
	l.refuses("old approvers", "BadSignatures", 0, old)
	l.refuses("the same rotation again", "BadSignatures", 0, contract.EncodeConfigure(signed))
	l.refuses("new approvers", "", 0, contract.EncodeWithdraw(l.order(700, ether, fresh, 5, p, user, stranger)))
	l.refuses("deposit of a token that has left", "BadToken", 0,
		contract.EncodeDeposit(account, l.tokens[0], chain.NewAmount(1)))
	l.refuses("payment of a token that has left", "", 0,
		contract.EncodeWithdraw(l.order(701, l.tokens[0], stranger.Address(), 1, p, user, stranger)))
}
