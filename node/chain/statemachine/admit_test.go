package statemachine

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

const setThresholdJSON = `{"type":"set_threshold","threshold":1}`

func wantOutcomes(t *testing.T, results []TxResult, want ...string) {
	t.Helper()
	for i, r := range results {
		if got := fmt.Sprint(r.Err); (r.Outcome == OutcomeIncluded) != (want[i] == "") ||
			!strings.Contains(got, want[i]) {
			t.Errorf("transaction %d: %s, want %q", i, got, want[i])
		}
	}
}

func admitAll(*chain.Context, chain.TxInfo) error { return nil }

func TestSpamProtectionIsExplicit(t *testing.T) {
	paused := chain.OnAdmit(func(*chain.Context, chain.TxInfo) error {
		return chain.Reject("paused", "the chain is paused")
	})
	for name, c := range map[string]struct {
		app  chain.App
		want string
	}{
		"OnAdmit keeps it": {newHookedApp(chain.LedgerVersion, chain.OnAdmit(admitAll)), "holds a balance"},
		"turned off":       {newHookedApp(chain.LedgerVersion, chain.AdmitEmptyAccounts()), ""},
		"renamed": {
			chain.Renamed(newHookedApp("0", chain.AdmitEmptyAccounts()), []string{chain.LedgerVersion})[0], "",
		},
		"OnAdmit still runs": {newHookedApp(chain.LedgerVersion, chain.AdmitEmptyAccounts(), paused), "paused"},
	} {
		t.Run(name, func(t *testing.T) {
			e, s := newChain(t, testGenesis(nil), c.app)
			_, _, results, err := e.Build(s, BuildSpec{}, mustParse(t, e,
				newWallet(7).messages(0, 0, setThresholdJSON), newWallet(8).messages(0, 0, `{"type":"noop"}`)))
			must(t, err)
			wantOutcomes(t, results, c.want, c.want)
		})
	}
}

func TestKeysNeedABalance(t *testing.T) {
	ws, stranger := newWallets(1), newWallet(7)
	// the second App has no Admit hook
	for _, app := range []chain.App{chain.Ledger(), newHookedApp(chain.LedgerVersion)} {
		e, s := newChain(t, testGenesis(ws), app)
		add := fmt.Sprintf(`{"type":"add_key","public_key":"%s"}`, ws[0].pub)
		_, _, results := mustBuild(t, e, s, mustParse(t, e,
			stranger.messages(0, 0, setThresholdJSON), stranger.messages(0, 0, add),
			ws[0].messages(0, 0, transferJSON(stranger.pub, "gold", "1")), stranger.messages(0, 0, add))...)
		wantOutcomes(t, results, errNoFunds.Error(), errNoFunds.Error(), "", "")
	}
}

// A no-op consumes its nonce, pays the fee, and is not free for keys that were never funded.
func TestNoop(t *testing.T) {
	const noop = `{"type":"noop"}`
	ws, stranger := newWallets(2), newWallet(7)
	e, s := newChain(t, testGenesis(ws), chain.Ledger())
	_, _, results := mustBuild(t, e, s, mustParse(t, e,
		stranger.messages(0, 0, noop),
		ws[0].messages(0, 0, noop), ws[0].transfer(0, stranger.pub, "1"),
		ws[0].messages(1, 0, transferJSON(stranger.pub, "gold", "1")),
		stranger.messages(0, 0, transferJSON(ws[0].pub, "gold", "1")), stranger.messages(1, 0, noop),
		stranger.messages(2, 0, setThresholdJSON+","+noop))...)
	wantOutcomes(t, results, errNewAccount.Error(), "", "nonce is 0, expected 1", "", "", "", errNoFunds.Error())

	g := testGenesis(ws)
	g.App = fmt.Appendf(nil, `{"fee":"600","fee_to":"%s"}`, ws[1].pub)
	e, s = newChain(t, g, chain.Ledger())
	_, next, results := mustBuild(t, e, s, mustParse(t, e, ws[0].messages(0, 0, noop), ws[0].messages(1, 0, noop))...)
	wantOutcomes(t, results, "", "fee: insufficient funds")
	if got := balance(t, next, ws[0].pub, chain.NativeAsset); got != "400" {
		t.Errorf("the balance after one no-op is %s, want 400", got)
	}
	if _, err := e.Parse(ws[0].messages(0, 0, `{"type":"noop","padding":"x"}`)); err == nil {
		t.Error("a no-op with a field is accepted")
	}
}

func TestSalt(t *testing.T) {
	ws := newWallets(1)
	e, _ := newChain(t, testGenesis(ws), chain.Ledger())
	for salt, valid := range map[string]bool{
		`""`: true, `"` + strings.Repeat("s", maxSaltBytes) + `"`: true,
		`"` + strings.Repeat("s", maxSaltBytes+1) + `"`: false, `7`: false,
	} {
		_, err := e.Parse(ws[0].sign(fmt.Sprintf(
			`{"chain_id":"test","public_key":"%s","nonce":0,"messages":[{"type":"noop"}],"salt":%s}`, ws[0].pub, salt)))
		if (err == nil) != valid {
			t.Errorf("salt %s: %v", salt, err)
		}
	}
}

func TestAdmitComesFirst(t *testing.T) {
	ws := newWallets(2)
	var seen []string
	e, s := newChain(t, testGenesis(ws), newHookedApp(chain.LedgerVersion,
		chain.OnAdmit(func(ctx *chain.Context, tx chain.TxInfo) error {
			held, err := ctx.Balance(ctx.Sender(), chain.NativeAsset)
			seen = append(seen, fmt.Sprint(len(tx.Messages), " ", tx.Messages[0].Type, " ", held))
			if ctx.Sender() == ws[1].pub {
				return chain.Reject("not_listed", "this account is not admitted")
			}
			return errors.Join(err, ctx.PayFee(ctx.Sender(), ws[1].pub, chain.NativeAsset, chain.NewAmount(10)))
		})))
	b, next, results := mustBuild(t, e, s, mustParse(t, e,
		ws[0].transfer(0, ws[1].pub, "991"), ws[0].messages(0, 0, setThresholdJSON+","+setThresholdJSON),
		ws[1].messages(0, 0, setThresholdJSON))...)
	wantOutcomes(t, results, "insufficient funds", "", "not admitted")
	if want := []string{"1 transfer 1000", "2 set_threshold 1000", "1 set_threshold 1010"}; !slices.Equal(seen, want) ||
		results[2].Err.AppCode != "not_listed" || balance(t, next, ws[0].pub, chain.NativeAsset) != "990" {
		t.Errorf("Admit has seen %q, and the sender has %s", seen, balance(t, next, ws[0].pub, chain.NativeAsset))
	}
	if _, err := e.Apply(s, b); err != nil {
		t.Error(err)
	}
	if _, err := e.DryRun(t.Context(), s, ws[1].messages(0, 0, setThresholdJSON), 0); err == nil {
		t.Error("a dry run is admitted")
	}
}

// brokenAdmitChain returns a chain whose Admit hook panics, and a transaction that proposes an upgrade.
func brokenAdmitChain(t *testing.T) (*Executor, *State, []*Tx) {
	t.Helper()
	e, s := newChain(t, testGenesis(nil),
		newHookedApp(chain.LedgerVersion, chain.OnAdmit(func(*chain.Context, chain.TxInfo) error { panic("a bug") })))
	processor, listener := newWallet(1_000_000), newWallet(1_000_001)
	return e, s, mustParse(t, e,
		processor.messages(0, 0, `{"type":"propose_upgrade","version":"2"}`),
		listener.messages(0, 0, `{"type":"confirm_upgrade","version":"2","proposed_at":1}`),
		listener.messages(1, 0, `{"type":"noop"}`),
		processor.messages(1, 0, `{"type":"initiate_upgrade","version":"2"}`))
}

func TestUpgradesBypassAdmit(t *testing.T) {
	e, s, txs := brokenAdmitChain(t)
	_, _, results := mustBuild(t, e, s, txs...)
	wantOutcomes(t, results, "", "", "panicked: a bug", "")
}

func TestLedgerFee(t *testing.T) {
	ws := newWallets(3)
	g := testGenesis(ws)
	g.App = fmt.Appendf(nil, `{"fee":"7","fee_to":"%s"}`, ws[2].pub)
	for _, app := range []chain.App{chain.Ledger(), chain.Renamed(chain.Ledger(), []string{chain.LedgerVersion})[0]} {
		e, s := newChain(t, g, app)
		large := ws[1].messages(0, 0, strings.Repeat(setThresholdJSON+",", 63)+setThresholdJSON)
		if len(large.Payload)>>10 != 2 {
			t.Fatalf("%d bytes", len(large.Payload))
		}
		_, next, results := mustBuild(t, e, s, mustParse(t, e, ws[0].transfer(0, ws[1].pub, "994"),
			ws[0].transfer(0, ws[1].pub, "993"), large, newWallet(7).messages(0, 0, setThresholdJSON),
			newWallet(8).transfer(0, ws[1].pub, "1"))...)
		wantOutcomes(t, results, "insufficient funds", "", "", errNoFunds.Error(), "fee: insufficient funds")
		if got := balance(t, next, ws[2].pub, chain.NativeAsset); got != "1028" {
			t.Errorf("the receiver of the fees has %s", got)
		}
	}
}

// A rejected upgrade message must not mark its block for a state checkpoint.
func TestRejectedUpgradeFreezesNothing(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	payment := ws[0].transfer(0, ws[1].pub, "1")
	_, plain, _ := mustBuild(t, e, s, mustParse(t, e, payment)...)
	_, next, results := mustBuild(t, e, s, mustParse(t, e, ws[1].messages(0, 0, `{"type":"cancel_upgrade"}`),
		ws[1].messages(0, 0, `{"type":"confirm_upgrade","version":"2","proposed_at":1}`), payment)...)
	wantOutcomes(t, results, "not signed by the processor", "no upgrade is proposed", "")
	if !slices.Equal(next.writeSet, plain.writeSet) { // the write set contains the freeze flag
		t.Error("the rejected messages have changed the result of the block")
	}
}

// meter is a fake that ends the block after a fixed number of candidate transactions.
type meter struct {
	left  int
	ended []int
}

func (*meter) Begin() {}

func (*meter) Preload(_ int, read func()) { read() }

func (*meter) EndPreload() {}

func (m *meter) End(candidate int) bool {
	m.ended = append(m.ended, candidate)
	return len(m.ended) >= m.left
}

func TestMeterCountsRejections(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws), newHookedApp(chain.LedgerVersion,
		chain.OnAdmit(func(ctx *chain.Context, _ chain.TxInfo) error {
			if ctx.Sender() == ws[1].pub {
				runtime.Goexit()
			}
			return nil
		})))
	m := &meter{left: 2}
	b, _, results, err := e.Build(s, BuildSpec{Meter: m}, mustParse(t, e,
		ws[0].transfer(0, ws[1].pub, "5000"), ws[1].transfer(0, ws[0].pub, "1"), ws[0].transfer(0, ws[1].pub, "1")))
	if err != nil || b != nil || results[2].Outcome != OutcomeBlockFull || !slices.Equal(m.ended, []int{0, 1}) {
		t.Errorf("block %v, results %+v, measured %v, %v", b, results, m.ended, err)
	}
}

// The memory that a payment allocates does not grow with the number of assets that the recipient holds.
func TestPaymentsDoNotCopyTheAccount(t *testing.T) {
	ws := newWallets(2)
	g := testGenesis(ws)
	for i := range 5000 {
		g.Balances[ws[1].pub][fmt.Sprint("token", i)] = chain.NewAmount(1)
	}
	e, s := newChain(t, g)
	allocated := func(payments uint64) uint64 {
		var txs []*Tx
		for nonce := range payments {
			txs = append(txs, mustParse(t, e, ws[0].transfer(nonce, ws[1].pub, "1"))...)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		if b, _, _, err := e.Build(s, BuildSpec{}, txs); err != nil || len(b.Txs) != len(txs) {
			t.Fatal(err)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}
	if one, many := allocated(1), allocated(200); many > 3*one {
		t.Errorf("%d bytes for one payment, %d for 200", one, many)
	}
}
