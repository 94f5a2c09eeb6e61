package statemachine

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

var errGiveUp = errors.New("give up")

type runScript struct {
	N int64 `json:"n"`
}

// newTryApp returns an App whose "run" message calls a function supplied by the test. It supports Load.
func newTryApp(script func(ctx *chain.Context, n int64) error) chain.App {
	return oracleApp(chain.Handlers{
		chain.On("run", func(ctx *chain.Context, m runScript) error { return script(ctx, m.N) }),
		chain.OnTime("later", func(*chain.Context, struct{}) error { return nil }),
	})
}

func scriptTx(w wallet, nonce uint64, n int) *block.Tx {
	return w.messages(nonce, 0, fmt.Sprintf(`{"type":"run","n":%d}`, n))
}

// The ranges of the model test are small, so that its steps often touch the same entries.
const (
	tryKeys     = 5
	tryAccounts = 3
	tryTimers   = 8
	maxNesting  = 3
)

var tryAssets = []string{chain.NativeAsset, "new"} // the second asset does not exist until it is minted

// tryStep is a step of a random handler. The step "try" runs its body inside Try and ignores the result.
type tryStep struct {
	kind     string
	key      int
	from, to int
	asset    string
	n        uint64
	body     []tryStep
}

func randomSteps(r *rand.Rand, depth int) []tryStep {
	kinds := []string{"set", "set", "delete", "transfer", "mint", "burn", "emit", "at", "stop"}
	if depth < maxNesting {
		kinds = append(kinds, "try", "try", "try", "try")
	}
	steps := make([]tryStep, 1+r.IntN(5))
	for i := range steps {
		steps[i] = tryStep{
			kind: kinds[r.IntN(len(kinds))], key: r.IntN(tryKeys), from: r.IntN(tryAccounts), to: r.IntN(tryAccounts),
			asset: tryAssets[r.IntN(len(tryAssets))], n: 1 + r.Uint64N(tryTimers),
		}
		if steps[i].kind == "try" {
			steps[i].body = randomSteps(r, depth+1)
		}
	}
	if r.IntN(4) == 0 {
		steps = append(steps, tryStep{kind: "fail"})
	}
	return steps
}

type tryHolding struct {
	account int
	asset   string
}

// tryModel is the naive model: it copies everything before a Try and restores the copy after a failure.
type tryModel struct {
	prices    map[int]uint64
	balances  map[tryHolding]uint64
	supplies  map[string]uint64
	timers    map[chain.Timer]bool
	lastTimer chain.Timer
	events    []string  // their types, in the current block
	kept      []tryStep // the steps of the current transaction that have not been rolled back
}

func (m *tryModel) clone() tryModel {
	return tryModel{
		maps.Clone(m.prices), maps.Clone(m.balances), maps.Clone(m.supplies), maps.Clone(m.timers), m.lastTimer,
		slices.Clone(m.events), slices.Clone(m.kept),
	}
}

// try runs steps atomically. It appends the state after each successful step to trace.
func (m *tryModel) try(steps []tryStep, trace *[]string) bool {
	before := m.clone()
	for _, s := range steps {
		switch {
		case s.kind == "try":
			m.try(s.body, trace)
		case m.apply(s):
			m.kept = append(m.kept, s)
		default:
			*m = before
			return false
		}
		*trace = append(*trace, m.describe())
	}
	return true
}

func (m *tryModel) apply(s tryStep) bool {
	from, to := tryHolding{s.from, s.asset}, tryHolding{s.to, s.asset}
	if s.kind == "fail" || (s.kind == "transfer" || s.kind == "burn") && m.balances[from] < s.n {
		return false
	}
	switch s.kind {
	case "set":
		m.prices[s.key] = s.n
	case "delete":
		delete(m.prices, s.key)
	case "transfer":
		m.balances[from] -= s.n
		m.balances[to] += s.n
		if from != to {
			m.events = append(m.events, chain.EventTransfer)
		}
	case "mint":
		m.balances[to] += s.n
		m.supplies[s.asset] += s.n
		m.events = append(m.events, chain.EventMint)
	case "burn":
		m.balances[from] -= s.n
		m.supplies[s.asset] -= s.n
		m.events = append(m.events, chain.EventBurn)
	case "emit":
		m.events = append(m.events, fmt.Sprint("event-", s.n))
	case "at":
		m.lastTimer++
		m.timers[m.lastTimer] = true
	case "stop":
		delete(m.timers, chain.Timer(s.n))
	}
	return true
}

func (m *tryModel) describe() string {
	var out []any
	keys := slices.Sorted(maps.Keys(m.prices))
	for _, k := range keys {
		out = append(out, k, m.prices[k])
	}
	slices.SortStableFunc(keys, func(a, b int) int { return cmp.Compare(m.prices[a], m.prices[b]) })
	for _, k := range slices.Backward(keys) {
		out = append(out, k, m.prices[k])
	}
	for _, asset := range tryAssets {
		supply, exists := m.supplies[asset]
		out = append(out, asset, supply, exists)
		for account := range tryAccounts {
			out = append(out, m.balances[tryHolding{account, asset}])
		}
	}
	return fmt.Sprintln(out, slices.Sorted(maps.Keys(m.timers)), m.events)
}

// tryHandler runs the steps of the model on a Context.
type tryHandler struct {
	accounts []wallet
	byPrice  *chain.Index[uint64, int, uint64]
	prices   *chain.Map[int, uint64]
}

// run appends the state after each successful step to trace, unless trace is nil.
func (h *tryHandler) run(ctx *chain.Context, steps []tryStep, trace *[]string) error {
	for _, s := range steps {
		if s.kind == "try" {
			_ = ctx.Try(func() error { return h.run(ctx, s.body, trace) })
		} else if err := h.apply(ctx, s); err != nil {
			return err
		}
		if trace != nil {
			*trace = append(*trace, h.describe(ctx))
		}
	}
	return nil
}

func (h *tryHandler) apply(ctx *chain.Context, s tryStep) (err error) {
	from, to, amount := h.accounts[s.from].pub, h.accounts[s.to].pub, chain.NewAmount(s.n)
	switch s.kind {
	case "set":
		err = h.prices.Set(ctx, s.key, s.n)
	case "delete":
		err = h.prices.Delete(ctx, s.key)
	case "transfer":
		err = ctx.Transfer(from, to, s.asset, amount)
	case "mint":
		err = ctx.Mint(to, s.asset, amount)
	case "burn":
		err = ctx.Burn(from, s.asset, amount)
	case "emit":
		err = ctx.Emit(fmt.Sprint("event-", s.n), nil)
	case "at":
		_, err = ctx.Schedule(ctx.Time().Add(time.Hour), struct{}{})
	case "stop":
		_, err = ctx.CancelTimer(chain.Timer(s.n))
	default:
		err = errGiveUp
	}
	return err
}

func (h *tryHandler) describe(ctx *chain.Context) string {
	var out []any
	add := func(key int, price uint64) (bool, error) {
		out = append(out, key, price)
		return true, nil
	}
	failed := errors.Join(h.prices.Range(ctx, chain.All(), add), h.byPrice.Range(ctx, chain.All().Reverse(), add))
	for _, asset := range tryAssets {
		supply, exists, err := ctx.Supply(asset)
		out, failed = append(out, asset, supply, exists), errors.Join(failed, err)
		for _, account := range h.accounts {
			amount, err := ctx.Balance(account.pub, asset)
			out, failed = append(out, amount), errors.Join(failed, err)
		}
	}
	var timers []chain.Timer
	failed = errors.Join(failed, Host{ctx: callOf(ctx)}.Walk([]byte(keyQueuePrefix), func(key string, _ []byte) bool {
		timers = append(timers, timerOfKey(key))
		return true
	}))
	if failed != nil {
		return failed.Error()
	}
	var events []string
	for _, e := range callOf(ctx).overlay.events {
		events = append(events, e.Type)
	}
	return fmt.Sprintln(out, timers, events)
}

// After every step, a random handler with nested Try calls sees the same state as the naive model. Each block also has
// the same state root as on a second chain that never runs the steps that were rolled back.
func TestTryAgainstNaiveModel(t *testing.T) {
	seeds := uint64(200)
	if testing.Short() {
		seeds = 25
	}
	for seed := range seeds {
		checkTryAgainstModel(t, seed)
	}
}

func checkTryAgainstModel(t *testing.T, seed uint64) {
	t.Helper()
	const blocks, funds = 4, 5
	r, ws := rand.New(rand.NewPCG(seed, 0)), newWallets(tryAccounts)
	h := &tryHandler{accounts: ws, byPrice: chain.NewIndex("price", func(_ int, price uint64) uint64 { return price })}
	h.prices = chain.NewMap("prices", h.byPrice)
	g := testGenesis(nil)
	model := tryModel{
		prices: map[int]uint64{}, balances: map[tryHolding]uint64{}, timers: map[chain.Timer]bool{},
		supplies: map[string]uint64{chain.NativeAsset: funds * tryAccounts},
	}
	for i, w := range ws {
		g.Balances[w.pub] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(funds)}
		model.balances[tryHolding{i, chain.NativeAsset}] = funds
	}
	var (
		programs, kept [tryAccounts][]tryStep
		nonces         [tryAccounts]uint64
		got            []string
	)
	trace := &got
	e, s := newChain(t, g, newTryApp(func(ctx *chain.Context, n int64) error { return h.run(ctx, programs[n], trace) }))
	plain, plainState := newChain(t, g, newTryApp(func(ctx *chain.Context, n int64) error {
		return h.run(ctx, kept[n], nil)
	}))
	for range blocks {
		var all, accepted []*block.Tx
		var want []string
		got, trace, model.events = nil, &got, nil
		for i, w := range ws {
			programs[i], model.kept = randomSteps(r, 0), nil
			all = append(all, scriptTx(w, nonces[i], i))
			if model.try(programs[i], &want) {
				kept[i], accepted = model.kept, append(accepted, all[i])
				nonces[i]++
			}
		}
		b, next, _ := mustBuild(t, e, s, mustParse(t, e, all...)...)
		if !slices.Equal(got, want) {
			t.Fatalf("seed %d: the handlers saw\n%s\nwant\n%s", seed, got, want)
		}
		_, plainState, _ = mustBuild(t, plain, plainState, mustParse(t, plain, accepted...)...)
		if next.Root() != plainState.Root() || string(next.writeSet) != string(plainState.writeSet) {
			t.Fatalf("seed %d: block %d differs from the block without the rolled-back steps", seed, next.Height())
		}
		if trace = nil; b != nil { // a follower does not run the rejected transactions
			if _, err := e.Apply(s, b); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		s = next
	}
}

// Some failures reject the transaction although the handler ignores the result of Try. They do not affect the next
// transaction.
func TestTryDoesNotSwallow(t *testing.T) {
	const accessLimit = 20_000
	ws := newWallets(2)
	repeat := func(ctx *chain.Context, n int, fn func() error) (last error) {
		for range n {
			last = ctx.Try(func() error { return cmp.Or(fn(), errGiveUp) })
		}
		return last
	}
	for name, c := range map[string]struct {
		fn   func(ctx *chain.Context) error
		want string
	}{
		"panic": {func(*chain.Context) error { panic("boom") }, "panicked: boom"},
		"calls of Try": {func(ctx *chain.Context) error {
			return repeat(ctx, accessLimit, func() error { return errGiveUp })
		}, "state accesses"},
		"rolled-back writes": {func(ctx *chain.Context) error {
			return repeat(ctx, 3, func() error { return ctx.Set([]byte("k"), make([]byte, merkle.MaxValueBytes)) })
		}, "state accesses"},
		"rolled-back work of a module": {func(ctx *chain.Context) error {
			Host{ctx: callOf(ctx)}.Charge(accessLimit)
			return errGiveUp
		}, "state accesses"},
		"rolled-back events": {func(ctx *chain.Context) error {
			fields := map[string]string{"text": strings.Repeat("x", maxEventBytes/2)}
			return repeat(ctx, 2, func() error { return ctx.Emit("large", fields) })
		}, "the events of a transaction"},
		"rolled-back transfers": {func(ctx *chain.Context) error {
			pay := func() error { return ctx.Transfer(ws[0].pub, ws[1].pub, chain.NativeAsset, chain.NewAmount(1)) }
			return repeat(ctx, accessLimit/3, func() error { return errors.Join(pay(), pay()) })
		}, "so many asset transfers"},
		"changed map": {func(ctx *chain.Context) error {
			_ = chain.NewMap[int, int]("m").Set(ctx, 1, 1)
			_, _, _ = chain.NewMap[string, int]("m").Get(ctx, "one")
			return nil
		}, chain.ErrMapChanged.Error()},
		"refused load": {func(ctx *chain.Context) error {
			_, _ = ctx.Load("bad")
			return nil
		}, "it is bad"},
	} {
		t.Run(name, func(t *testing.T) {
			g := testGenesis(ws)
			g.TxAccesses = accessLimit
			e, s := newChain(t, g, newTryApp(func(ctx *chain.Context, n int64) error {
				if n == 1 { // outside Try, a handler may still ignore an event that is too large
					_ = ctx.Emit("large", map[string]string{"text": strings.Repeat("x", maxEventBytes)})
					return ctx.Try(func() error { return nil })
				}
				if ctx.Try(func() error { return c.fn(ctx) }) == nil {
					t.Error("Try returned nil")
				}
				_ = ctx.Try(func() error {
					t.Error("a later Try called its function")
					return nil
				})
				return nil
			}))
			_, results := buildLoading(t, e, s, 0, scriptTx(ws[0], 0, 0), scriptTx(ws[1], 0, 1))
			if results[1].Outcome != OutcomeIncluded {
				t.Errorf("the next transaction: %v", results[1].Err)
			}
			if err := results[0].Err; err == nil || !strings.Contains(err.Message, c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// A store error inside Try fails the block, although the handler ignores it.
func TestTryDoesNotSwallowStoreError(t *testing.T) {
	ws := newWallets(1)
	errDisk := errors.New("disk failure")
	var returned error
	e, s := newChain(t, testGenesis(ws), newTryApp(func(ctx *chain.Context, _ int64) error {
		returned = ctx.Try(func() error {
			_ = Host{ctx: callOf(ctx)}.Fail(errDisk)
			return errGiveUp
		})
		return nil
	}))
	_, _, _, err := e.Build(s, BuildSpec{}, mustParse(t, e, scriptTx(ws[0], 0, 0)))
	if !errors.Is(err, errDisk) || !errors.Is(returned, errDisk) {
		t.Errorf("Build returned %v and Try returned %v", err, returned)
	}
}

// A Load inside a failing Try still waits for its response. The block records the response, because the followers need
// it to reach the same failure.
func TestTryKeepsOracleResponses(t *testing.T) {
	ws := newWallets(1)
	e, s := newChain(t, testGenesis(ws), newTryApp(func(ctx *chain.Context, _ int64) error {
		var answer []byte
		_ = ctx.Try(func() error {
			answer, _ = ctx.Load("price")
			return errGiveUp
		})
		return ctx.Set([]byte("answer"), answer)
	}))
	b, results := buildLoading(t, e, s, 0, scriptTx(ws[0], 0, 0))
	if b == nil {
		t.Fatal(results[0].Err)
	}
	next, err := e.Apply(s, b)
	must(t, err)
	if got, _, _ := next.View("loading").Get([]byte("answer")); string(got) != "price" {
		t.Errorf("the answer is %q", got)
	}
}

func TestTryRollsBackIfHandlerRecovers(t *testing.T) {
	ctx := newContext()
	must(t, ctx.Set([]byte("k"), []byte("before")))
	func() {
		defer func() { _ = recover() }()
		_ = ctx.Try(func() error {
			must(t, ctx.Set([]byte("k"), []byte("inside")))
			panic("boom")
		})
	}()
	if got, _, _ := ctx.Get([]byte("k")); string(got) != "before" {
		t.Errorf("the value is %q", got)
	}
}

// overflowingGenesis is a Genesis function that ignores that it exceeds the event limit inside Try.
func overflowingGenesis(ctx *chain.Context, _ *chain.Genesis) error {
	fields := map[string]string{"text": strings.Repeat("x", maxEventBytes)}
	_ = ctx.Try(func() error { return ctx.Emit("large", fields) })
	return nil
}

func TestTryDoesNotSwallowInGenesis(t *testing.T) {
	_, _, err := newExecutor(t, testGenesis(nil), ledgerWithGenesis(overflowingGenesis)).Genesis(nil)
	if !errors.Is(err, chain.ErrBadEvent) {
		t.Errorf("got %v, want %v", err, chain.ErrBadEvent)
	}
}

// A module's events are exempt from the App's limits, but must still fit into backups and peers' responses.
func TestModuleEventsFitIntoABlock(t *testing.T) {
	ws := newWallets(2)
	oneMiB := map[string]string{"text": strings.Repeat("x", 1<<20)}
	e, s := newChain(t, testGenesis(ws), newTryApp(func(ctx *chain.Context, mib int64) error {
		for range mib {
			Host{ctx: callOf(ctx)}.Emit("bridge.large", oneMiB)
		}
		return nil
	}))
	_, results := buildLoading(t, e, s, 0, scriptTx(ws[0], 0, 32), scriptTx(ws[1], 0, 3))
	if err := results[0].Err; err == nil || !strings.Contains(err.Message, "bytes of events") {
		t.Errorf("32 MiB of events: got %v, want a rejection", err)
	}
	if results[1].Outcome != OutcomeIncluded {
		t.Errorf("3 MiB of events: %v", results[1].Err)
	}
}

// A scheduled message with too many events is postponed, and its block remains valid.
func TestScheduledMessageWithTooManyEvents(t *testing.T) {
	ws := newWallets(1)
	oneMiB := map[string]string{"text": strings.Repeat("x", 1<<20)}
	e, s := newChain(t, testGenesis(ws), oracleApp(chain.Handlers{
		chain.On("run", func(ctx *chain.Context, _ runScript) error {
			_, err := ctx.Schedule(time.UnixMilli(callOf(ctx).timeMs+1000), json.RawMessage(`{"type":"large"}`))
			return err
		}),
		chain.OnTime("large", func(ctx *chain.Context, _ struct{}) error {
			Host{ctx: callOf(ctx)}.Charge(maxTimerAccesses) // use up the block's budget for scheduled messages
			for range 32 {
				Host{ctx: callOf(ctx)}.Emit("bridge.large", oneMiB)
			}
			return nil
		}),
	}))
	b, _ := buildLoading(t, e, s, 0, scriptTx(ws[0], 0, 0))
	s, err := e.Apply(s, b)
	must(t, err)
	b, _, _, err = e.Build(s, BuildSpec{Key: processor.key, NowMs: s.timeMs + 5000}, nil)
	must(t, err)
	if payload := string(b.Txs[0].Payload); !strings.Contains(payload, "bytes of events") {
		t.Errorf("the block does not record the failure: %s", payload)
	}
	_, err = e.Apply(s, b)
	must(t, err)
}
