package statemachine

import (
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// referenceLedger is a simple reference implementation of the ledger. It copies its whole state before each
// transaction.
type referenceLedger struct {
	nonces   map[chain.PublicKey]uint64
	balances map[chain.PublicKey]map[string]*big.Int
	assets   map[string]bool
}

func newReferenceLedger(g *chain.Genesis) *referenceLedger {
	n := &referenceLedger{
		map[chain.PublicKey]uint64{},
		map[chain.PublicKey]map[string]*big.Int{},
		map[string]bool{chain.NativeAsset: true},
	}
	for k, byAsset := range g.Balances {
		n.balances[k] = map[string]*big.Int{}
		for asset, a := range byAsset {
			n.balances[k][asset] = toBig(a)
			n.assets[asset] = true
		}
	}
	return n
}

func (l *referenceLedger) copy() *referenceLedger {
	c := &referenceLedger{maps.Clone(l.nonces), map[chain.PublicKey]map[string]*big.Int{}, l.assets}
	for k, byAsset := range l.balances {
		c.balances[k] = map[string]*big.Int{}
		for asset, a := range byAsset {
			c.balances[k][asset] = new(big.Int).Set(a)
		}
	}
	return c
}

func (l *referenceLedger) of(k chain.PublicKey, asset string) *big.Int {
	if l.balances[k] == nil {
		l.balances[k] = map[string]*big.Int{}
	}
	if l.balances[k][asset] == nil {
		l.balances[k][asset] = new(big.Int)
	}
	return l.balances[k][asset]
}

// run returns the ledger after a transaction, and whether the transaction is included.
func (l *referenceLedger) run(p plannedTx) (*referenceLedger, bool) {
	if l.nonces[p.from] != p.nonce {
		return l, false
	}
	c := l.copy()
	for _, t := range p.transfers {
		from, to := c.of(p.from, t.Asset), c.of(t.To, t.Asset)
		if !c.assets[t.Asset] || from.Cmp(toBig(t.Amount)) < 0 {
			return l, false
		}
		from.Sub(from, toBig(t.Amount))
		to.Add(to, toBig(t.Amount))
	}
	c.nonces[p.from]++
	return c, true
}

func (l *referenceLedger) account(k chain.PublicKey) Account {
	a := Account{Nonce: l.nonces[k], Balances: map[string]string{}}
	for asset, v := range l.balances[k] {
		if v.Sign() > 0 {
			a.Balances[asset] = v.String()
		}
	}
	return a
}

// plannedTx is a transaction before it is encoded and signed.
type plannedTx struct {
	from      chain.PublicKey
	nonce     uint64
	transfers []chain.Transfer
}

func (p plannedTx) sign(w wallet) *block.Tx {
	list := ""
	for i, t := range p.transfers {
		if i > 0 {
			list += ","
		}
		list += transferJSON(t.To, t.Asset, t.Amount.String())
	}
	return w.messages(p.nonce, 0, list)
}

// TestRandomTransfers runs random, mostly valid transactions through Build, Apply and the naive ledger, and compares
// the results.
func TestRandomTransfers(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 99))
			ws := newWallets(6)
			g := testGenesis(ws[:4])
			// two such balances would overflow
			half, _ := chain.ParseAmount(new(big.Int).Lsh(big.NewInt(1), 255).String())
			g.Balances[ws[1].pub]["huge"] = half
			assets := []string{chain.NativeAsset, chain.NativeAsset, "gold", "huge", "silver"}
			leader, state := newChain(t, g)
			follower, other := newChain(t, g)
			model := newReferenceLedger(g)
			verdictsSeen := map[TxOutcome]int{}
			for range 25 {
				var raw []*block.Tx
				var want []bool
				for range 1 + r.IntN(20) {
					w := ws[r.IntN(len(ws))]
					p := plannedTx{from: w.pub, nonce: model.nonces[w.pub]}
					if r.IntN(8) == 0 {
						p.nonce = p.nonce + uint64(r.IntN(3)) - min(p.nonce, 1)
					}
					for range 1 + r.IntN(3) {
						asset := assets[r.IntN(len(assets))]
						if asset == "silver" && r.IntN(4) > 0 {
							asset = chain.NativeAsset
						}
						amount := chain.NewAmount(1 + r.Uint64N(400))
						if held := model.account(w.pub).Balances[asset]; held != "" && r.IntN(5) == 0 {
							amount, _ = chain.ParseAmount(held) // the whole balance
						}
						p.transfers = append(p.transfers, chain.Transfer{
							To: ws[r.IntN(len(ws))].pub, Asset: asset, Amount: amount,
						})
					}
					next, included := model.run(p)
					model = next
					raw, want = append(raw, p.sign(w)), append(want, included)
				}
				b, next, results, err := leader.Build(state, BuildSpec{NowMs: int64(r.Uint32())},
					mustParse(t, leader, raw...))
				if err != nil {
					t.Fatal(err)
				}
				for i, v := range results {
					verdictsSeen[v.Outcome]++
					if (v.Outcome == OutcomeIncluded) != want[i] {
						t.Fatalf("result %+v %v on %s, the naive ledger says %v", v, v.Err, raw[i].Payload, want[i])
					}
				}
				if b != nil {
					decoded, err := block.Decode(b.Encode())
					if err != nil {
						t.Fatal(err)
					}
					if other, err = follower.Apply(other, decoded); err != nil {
						t.Fatal(err)
					}
					if other.Root() != next.Root() || other.BlockHash() != next.BlockHash() {
						t.Fatal("Apply reached another state than Build")
					}
				}
				state = next
				checkAgainst(t, g, ws, state, model)
			}
			for _, kind := range []TxOutcome{
				OutcomeIncluded, OutcomeRejected, OutcomeNonceTooHigh,
				OutcomeNonceTooLow,
			} {
				if verdictsSeen[kind] == 0 {
					t.Errorf("result %d was never given: the test tests too little", kind)
				}
			}
		})
	}
}

// checkAgainst compares every account with the naive ledger, and each asset's total with the amount that was issued.
func checkAgainst(t *testing.T, g *chain.Genesis, ws []wallet, s *State, model *referenceLedger) {
	t.Helper()
	sums := map[string]chain.Amount{}
	for _, w := range ws {
		a, err := s.Account(w.pub)
		if err != nil {
			t.Fatal(err)
		}
		if want := model.account(w.pub); !reflect.DeepEqual(a, want) {
			t.Fatalf("account %+v, the naive ledger has %+v", a, want)
		}
		for asset, text := range a.Balances {
			amount, err := chain.ParseAmount(text)
			if err != nil {
				t.Fatal(err)
			}
			sum, ok := sums[asset].Add(amount)
			if !ok {
				t.Fatalf("%s overflows", asset)
			}
			sums[asset] = sum
		}
	}
	supply := internals.Supply(g)
	if !reflect.DeepEqual(sums, supply) {
		t.Fatalf("sums %v, issued %v", sums, supply)
	}
}

// Independent payments produce the same accounts, regardless of their order and of how they are divided into blocks.
func TestIndependentTransactionsCommute(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	ws := newWallets(60)
	e, genesis := newChain(t, testGenesis(ws))
	raw := make([]*block.Tx, len(ws))
	for i, w := range ws {
		raw[i] = w.transfer(0, ws[r.IntN(len(ws))].pub, fmt.Sprint(1+r.IntN(900)))
	}
	txs := mustParse(t, e, raw...)
	_, want, _ := mustBuild(t, e, genesis, txs...)
	for range 20 {
		r.Shuffle(len(txs), func(i, j int) { txs[i], txs[j] = txs[j], txs[i] })
		cut := 1 + r.IntN(len(txs)-1)
		_, first, _ := mustBuild(t, e, genesis, txs[:cut]...)
		_, got, _ := mustBuild(t, e, first, txs[cut:]...)
		if !reflect.DeepEqual(holdingsOf(t, got), holdingsOf(t, want)) {
			t.Fatal("another order, other balances")
		}
	}
}

var two256 = new(big.Int).Lsh(big.NewInt(1), 256)

func toBig(a chain.Amount) *big.Int {
	n, ok := new(big.Int).SetString(a.String(), 10)
	if !ok {
		panic("not decimal: " + a.String())
	}
	return n
}
