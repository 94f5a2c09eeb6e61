package statemachine

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// newShop returns an App whose messages together exercise every Context method.
func newShop(more ...chain.Handler) chain.App {
	return chain.App{Name: "shop", Version: "s1", Queries: shopQueries(), Handlers: append(chain.Handlers{
		chain.On("put", func(ctx *chain.Context, m putMessage) error {
			if err := ctx.Emit("put", map[string]string{"key": m.Key, "by": ctx.Sender().String()}); err != nil {
				return err
			}
			return ctx.Set([]byte(m.Key), []byte(m.Value))
		}),
		chain.On("drop", func(ctx *chain.Context, m keyMessage) error { return ctx.Delete([]byte(m.Key)) }),
		chain.On("fail", func(ctx *chain.Context, m keyMessage) error {
			return errors.Join(ctx.Emit("failed", nil), ctx.Set([]byte(m.Key), nil), errors.New("as asked"))
		}),
		chain.On("mint", func(ctx *chain.Context, m moneyMessage) error { return ctx.Mint(m.Of, m.Asset, m.Amount) }),
		chain.On("burn", func(ctx *chain.Context, m moneyMessage) error { return ctx.Burn(m.Of, m.Asset, m.Amount) }),
		chain.On("pay", func(ctx *chain.Context, m moneyMessage) error {
			return ctx.Transfer(ctx.Sender(), m.Of, m.Asset, m.Amount)
		}),
	}, more...)}
}

type putMessage struct {
	Key   string `json:"key"`
	Value string `json:"value,omitempty"`
}

type keyMessage struct {
	Key string `json:"key"`
}

type moneyMessage struct {
	Of     chain.PublicKey `json:"of" help:"the account"`
	Asset  string          `json:"asset"`
	Amount chain.Amount    `json:"amount,omitzero"`
}

func shopQueries() chain.Queries {
	type args struct {
		Text string `json:"text,omitempty"`
	}
	return chain.Queries{
		chain.OnQuery("keys", func(r chain.Reader, _ args) (keys []string, err error) {
			err = r.Range(nil, nil, func(key, _ []byte) bool {
				keys = append(keys, string(key))
				return true
			})
			return keys, err
		}),
		chain.OnQuery("endless", func(r chain.Reader, _ args) (any, error) {
			for {
				if _, _, err := r.Get([]byte("x")); err != nil {
					return nil, err
				}
			}
		}),
		chain.OnQuery("panic", func(chain.Reader, args) (any, error) { panic("as asked") }),
		chain.OnQuery("echo", func(_ chain.Reader, a args) (string, error) { return a.Text, nil }),
		chain.OnQuery("refuse", func(chain.Reader, args) (any, error) { return nil, errors.New("as asked") }),
	}
}

func shopGenesis(ws []wallet) *chain.Genesis {
	g := testGenesis(ws)
	g.ChainVersion = "s1"
	return g
}

// shopChain is a test chain that runs the shop App. Each call to send builds one block.
type shopChain struct {
	*testing.T
	e     *Executor
	s     *State
	ws    []wallet
	nonce []uint64
}

func newShopChain(t *testing.T, more ...chain.Handler) *shopChain {
	t.Helper()
	ws := newWallets(3)
	c := &shopChain{T: t, ws: ws, nonce: make([]uint64, len(ws))}
	c.e, c.s = newChain(t, shopGenesis(ws), newShop(more...))
	return c
}

// send executes a transaction with the given messages on two executors. It returns the rejection, or nil on success.
func (c *shopChain) send(from int, messages ...any) *TxError {
	c.Helper()
	var texts []string
	for _, m := range messages {
		text, err := chain.EncodeMessage(c.e.apps[0].app, m)
		if err != nil {
			c.Fatal(err)
		}
		texts = append(texts, string(text))
	}
	raw := c.ws[from].messages(c.nonce[from], 0, strings.Join(texts, ","))
	b, next, results := mustBuild(c, c.e, c.s, mustParse(c, c.e, raw)...)
	if b == nil {
		return results[0].Err
	}
	applied, err := c.e.Apply(c.s, b)
	if err != nil || applied.Root() != next.Root() {
		c.Fatalf("another node gets another state: %v", err)
	}
	c.nonce[from]++
	c.s = next
	return nil
}

func (c *shopChain) must(from int, messages ...any) {
	c.Helper()
	if fault := c.send(from, messages...); fault != nil {
		c.Fatalf("%+v: %v", messages, fault)
	}
}

// typed sets the type of a message explicitly, for structs that are registered under several message types.
func typed(typ string, fields map[string]any) map[string]any {
	fields["type"] = typ
	return fields
}

func (c *shopChain) supply(asset string) string {
	c.Helper()
	v, ok, err := c.s.Map().Get([]byte(supplyPrefix + asset))
	if err != nil {
		c.Fatal(err)
	}
	if !ok {
		return "none"
	}
	return decodeSupply(v).String()
}

func TestMintAndBurn(t *testing.T) {
	c := newShopChain(t)
	a, b := c.ws[0].pub, c.ws[1].pub
	money := func(typ string, of chain.PublicKey, asset, amount string) map[string]any {
		return typed(typ, map[string]any{"of": of, "asset": asset, "amount": amount})
	}
	if fault := c.send(0, money("pay", b, "silver", "1")); fault == nil ||
		!strings.Contains(fault.Message, chain.ErrUnknownAsset.Error()) {
		t.Errorf("a new asset before its first mint: %v", fault)
	}
	c.must(0, money("mint", a, "silver", "7"), money("pay", b, "silver", "3"))
	c.must(0, money("burn", b, "silver", "2"))
	if got := []string{
		balance(t, c.s, a, "silver"), balance(t, c.s, b, "silver"),
		c.supply("silver"),
	}; fmt.Sprint(got) != "[4 1 5]" {
		t.Errorf("balances and supply %v", got)
	}
	for _, refused := range []map[string]any{
		money("burn", b, "silver", "2"),
		money("burn", b, "copper", "1"),
		money("mint", b, "not a name", "1"),
		money("mint", b, "silver", "115792089237316195423570985008687907853269984665640564039457584007913129639935"),
	} {
		before := c.s.Root()
		if fault := c.send(0, money("mint", a, "silver", "1"), money("mint", a, "tin", "1"), refused); fault == nil ||
			c.s.Root() != before {
			t.Errorf("%v is accepted", refused)
		}
	}
	if got := c.supply("tin"); got != "none" {
		t.Errorf("a rejected transaction issued %s tin", got)
	}
	if fault := c.send(0, money("pay", b, "tin", "1")); fault == nil ||
		!strings.Contains(fault.Message, "unknown asset") {
		t.Errorf("an asset of a rejected transaction: %v", fault)
	}
	// An amount of zero, which can result from rounding down, needs no special handling.
	c.must(0, money("mint", a, "silver", "0"), money("pay", b, "silver", "0"), money("burn", a, "silver", "0"),
		money("pay", a, "silver", "1"))
	if got := c.supply("silver"); got != "5" {
		t.Errorf("the supply of silver is %s after amounts of zero", got)
	}
}

func TestAccountHoldsOnlyWhatFitsItsEntry(t *testing.T) {
	a := account{holdings: make([]holding, appdef.MaxHoldings)}
	a.keys = &chain.SignerSet{PublicKeys: make([]chain.PublicKey, chain.MaxAccountKeys)}
	longest := chain.AmountFromBytes32([chain.AmountBytes]byte{0: 0xff})
	for i := range a.holdings {
		a.holdings[i] = holding{fmt.Sprintf("%064d", i), longest}
	}
	if size := len(a.encode()); size > 1<<20 {
		t.Errorf("the largest account has %d bytes", size)
	}
	if _, err := a.balanceAfterCredit("other", chain.NewAmount(1)); !errors.Is(err, chain.ErrTooManyAssets) {
		t.Errorf("one more asset: %v", err)
	}
	if _, err := a.balanceAfterCredit("other", chain.Amount{}); err != nil {
		t.Errorf("nothing of one more asset: %v", err)
	}
}

func TestModuleAccountReceivesPayments(t *testing.T) {
	c := newShopChain(t)
	fees := chain.ModuleAccount("shop", "fees")
	c.must(0, typed("pay", map[string]any{"of": fees, "asset": chain.NativeAsset, "amount": "5"}))
	if got := balance(t, c.s, fees, chain.NativeAsset); got != "5" {
		t.Errorf("the module account holds %s", got)
	}
}

func TestGenesisAppSection(t *testing.T) {
	type settings struct {
		Oracle chain.PublicKey `json:"oracle"`
		Fee    uint64          `json:"fee,omitempty"`
	}
	var read settings
	app := newShop()
	app.Genesis = func(_ *chain.Context, g *chain.Genesis) (err error) {
		read, err = chain.ReadFields[settings](g.AppFields())
		return err
	}
	ws := newWallets(1)
	genesis := func(section string) (*Executor, error) {
		g := shopGenesis(ws)
		g.App = []byte(section)
		text, err := g.MarshalJSON()
		if err != nil {
			t.Fatal(err)
		}
		if g, err = chain.ParseGenesis(text); err != nil {
			return nil, err
		}
		return New(g, app)
	}
	root := func(section string) (block.Hash, [32]byte) {
		t.Helper()
		e, err := genesis(section)
		if err != nil {
			t.Fatal(err)
		}
		_, s, err := e.Genesis(nil)
		if err != nil {
			t.Fatal(err)
		}
		return s.Root(), e.GenesisSource()
	}
	oracle := `"oracle":"` + ws[0].pub.String() + `"`
	want, source := root(`{` + oracle + `,"fee":3}`)
	if read != (settings{ws[0].pub, 3}) {
		t.Errorf("the App reads %+v", read)
	}
	if got, from := root(` { "fee" : 3 , ` + oracle + ` } `); got != want || from != source {
		t.Error("the order of the fields and white space have a meaning")
	}
	if got, from := root(`{` + oracle + `,"fee":4}`); got == want || from == source {
		t.Error("the section is not covered")
	}
	for section, problem := range map[string]string{
		`{"fee":3}`:                  `"oracle" is missing`,
		`{` + oracle + `,"fo":3}`:    `unknown field "fo"`,
		`{` + oracle + `,"fee":"3"}`: `"fee" is a string`,
	} {
		e, err := genesis(section)
		if err == nil {
			_, _, err = e.Genesis(nil)
		}
		if err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("%s: %v", section, err)
		}
	}
	g := testGenesis(ws)
	g.App = []byte(`{"tax":3}`)
	if _, _, err := newExecutor(t, g).Genesis(nil); err == nil ||
		!strings.Contains(err.Error(), `unknown field "tax"`) {
		t.Errorf("a section that the App does not read: %v", err)
	}
	g.App = []byte(`[]`)
	if err := g.Validate(); !errors.Is(err, chain.ErrBadGenesis) {
		t.Errorf("a section that is a list: %v", err)
	}
}

func TestBlockEvents(t *testing.T) {
	c := newShopChain(t)
	put := func(key string) map[string]any { return typed("put", map[string]any{"key": key, "value": "<1>"}) }
	c.must(1, typed("drop", map[string]any{"key": "a"}))
	if c.s.Events() != nil {
		t.Errorf("events %+v of a transaction without any", c.s.Events())
	}
	txs := mustParse(t, c.e,
		c.ws[0].messages(0, 0, `{"type":"put","key":"a<"},{"type":"put","key":"b"}`),
		c.ws[1].messages(1, 0, `{"type":"put","key":"c"},{"type":"fail","key":"c"}`), // rejected
		c.ws[2].messages(0, 0, `{"type":"put","key":"d"}`))
	b, next, results := mustBuild(t, c.e, c.s, txs...)
	if results[1].Outcome != OutcomeRejected {
		t.Fatalf("%+v", results[1])
	}
	events := next.Events()
	want := fmt.Sprintf(`0 put {"by":"%s","key":"a<"} 0 put {"by":"%s","key":"b"} 1 put {"by":"%s","key":"d"} `,
		c.ws[0].pub, c.ws[0].pub, c.ws[2].pub)
	got := ""
	for _, e := range events.List {
		got += fmt.Sprintf("%d %s %s ", e.Tx, e.Type, e.Fields)
	}
	if got != want || events.Height != next.Height() || !events.Previous.IsZero() {
		t.Errorf("%+v\n got %s\nwant %s", events, got, want)
	}
	entry := func(s *State) (block.Height, block.Hash) {
		v, _, err := s.Map().Get(EventsKey())
		if err != nil {
			t.Fatal(err)
		}
		h, hash, err := DecodeEventsEntry(v)
		if err != nil {
			t.Fatal(err)
		}
		return h, hash
	}
	if h, hash := entry(next); h != b.Header.Height || hash != events.Hash() {
		t.Errorf("the state has %d %s", h, hash)
	}
	applied, err := c.e.Apply(c.s, b)
	if err != nil || applied.Events().Hash() != events.Hash() {
		t.Errorf("another node has other events: %v", err)
	}
	c.s, c.nonce = next, []uint64{1, 1, 1}
	c.must(1, put("e"))
	if h, hash := entry(c.s); h != c.s.Height() || hash != c.s.Events().Hash() ||
		c.s.Events().Previous != events.Hash() {
		t.Errorf("the next events do not continue: %+v", c.s.Events())
	}
}

func TestBadEvents(t *testing.T) {
	var emit func(ctx *chain.Context) error
	c := newShopChain(t, chain.On("emit", func(ctx *chain.Context, _ struct{}) error { return emit(ctx) }))
	for name, x := range map[string]struct {
		emit func(ctx *chain.Context) error
		want error
	}{
		"type":      {func(ctx *chain.Context) error { return ctx.Emit("a b", nil) }, chain.ErrBadName},
		"no object": {func(ctx *chain.Context) error { return ctx.Emit("a", 3) }, chain.ErrBadEvent},
		"no JSON": {
			func(ctx *chain.Context) error { return ctx.Emit("a", map[string]any{"a": func() {}}) }, chain.ErrBadEvent,
		},
		"too large": {func(ctx *chain.Context) error {
			for {
				if err := ctx.Emit("a", map[string]string{"a": strings.Repeat("x", 1000)}); err != nil {
					return err
				}
			}
		}, chain.ErrBadEvent},
	} {
		var got error
		emit = func(ctx *chain.Context) error { got = x.emit(ctx); return got }
		if fault := c.send(0, typed("emit", map[string]any{})); fault == nil || !errors.Is(got, x.want) {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// A loop that accesses the state is aborted at the same access on every node, however the App tries to continue.
func TestAccessesAreLimited(t *testing.T) {
	var run func(ctx *chain.Context)
	c := newShopChain(t, chain.On("loop", func(ctx *chain.Context, _ struct{}) error { run(ctx); return nil }))
	loops := map[string]func(ctx *chain.Context){
		"get": func(ctx *chain.Context) {
			for {
				_, _, _ = ctx.Get([]byte("x"))
			}
		},
		"recover": func(ctx *chain.Context) {
			for {
				func() {
					defer func() { _ = recover() }()
					_ = ctx.Set([]byte("x"), nil)
				}()
			}
		},
		"range": func(ctx *chain.Context) {
			_ = ctx.Range(nil, nil, func(key, _ []byte) bool {
				return ctx.Set(append(key, 0)[max(0, len(key)-8):], nil) == nil
			})
			for {
				_ = ctx.Range(nil, nil, func(_, _ []byte) bool { return true })
			}
		},
	}
	for name, loop := range loops {
		run = loop
		before := c.s.Root()
		fault := c.send(0, typed("put", map[string]any{"key": "x"}), typed("loop", map[string]any{}))
		if fault == nil || !strings.Contains(fault.Message, "limit of 100000 state accesses") ||
			!strings.Contains(string(fault.Stack), "TestAccessesAreLimited") {
			t.Errorf("%s: %v, stack %s", name, fault, fault.Stack)
		}
		if c.s.Root() != before {
			t.Errorf("%s: the transaction had an effect", name)
		}
	}
	// A transaction may make exactly as many accesses as the genesis file allows.
	g := shopGenesis(c.ws)
	g.TxAccesses = 5
	c.e, c.s = newChain(t, g, newShop(chain.On("loop", func(ctx *chain.Context, _ struct{}) error {
		run(ctx)
		return nil
	})))
	for n, good := range map[int]bool{5: true, 6: false} {
		c.nonce = make([]uint64, len(c.ws))
		run = func(ctx *chain.Context) {
			for range n {
				_, _, _ = ctx.Get([]byte("x"))
			}
		}
		if fault := c.send(1, typed("loop", map[string]any{})); (fault == nil) != good {
			t.Errorf("%d accesses of 5: %v", n, fault)
		}
	}
}

// The leader ends a block once its transactions have used up the access budget, even if those transactions were
// rejected.
func TestExpensiveTransactionsEndTheBlock(t *testing.T) {
	c := newShopChain(t, chain.On("loop", func(ctx *chain.Context, _ struct{}) error {
		for {
			_, _, _ = ctx.Get([]byte("x"))
		}
	}))
	txs := mustParse(t, c.e, c.ws[0].messages(0, 0, `{"type":"loop"}`),
		c.ws[1].messages(0, 0, `{"type":"drop","key":"x"}`))
	b, s, results := mustBuild(t, c.e, c.s, txs...)
	if b != nil || s != c.s || !slices.Equal(kinds(results), []TxOutcome{OutcomeRejected, OutcomeBlockFull}) {
		t.Errorf("%+v", results)
	}
	if b, _, _ := mustBuild(t, c.e, c.s, txs[1]); b == nil {
		t.Error("the next block does not hold the other transaction")
	}
}

func TestQuery(t *testing.T) {
	c := newShopChain(t)
	c.must(0, typed("put", map[string]any{"key": "b"}), typed("put", map[string]any{"key": "a"}))
	for _, x := range []struct {
		path, want string
		err        error
	}{
		{"keys", `["a","b"]`, nil},
		{"echo", `"<hello>"`, nil},
		{"endless", "", ErrQueryTooLarge},
		{"refuse", "", ErrQuery},
		{"nothing", "", chain.ErrNoQuery},
	} {
		got, err := c.e.Query(t.Context(), c.s, x.path, url.Values{"text": {"<hello>"}})
		if string(got) != x.want || !errors.Is(err, x.err) {
			t.Errorf("%s: %s %v", x.path, got, err)
		}
	}
	_, err := c.e.Query(t.Context(), c.s, "panic", nil)
	if p, ok := errors.AsType[*QueryPanicError](err); !ok || p.Text != "as asked" ||
		!strings.Contains(string(p.Stack), "shop_test") {
		t.Errorf("panic: %v", err)
	}
	e, s := newChain(t, testGenesis(c.ws))
	if _, err := e.Query(t.Context(), s, "keys", nil); !errors.Is(err, chain.ErrNoQuery) {
		t.Errorf("an App without queries: %v", err)
	}
}

// Comparing the recordings of two executions reports their first difference.
func TestRecordingsDiffer(t *testing.T) {
	n := uint64(0)
	c := newShopChain(t,
		chain.On("now", func(ctx *chain.Context, _ struct{}) error {
			return ctx.Set([]byte("now"), binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano())))
		}),
		chain.On("once", func(*chain.Context, struct{}) error {
			if n++; n%2 == 0 {
				return errors.New("again")
			}
			return nil
		}),
		chain.On("event", func(ctx *chain.Context, _ struct{}) error {
			n++
			return ctx.Emit("n", map[string]uint64{"n": n})
		}),
	)
	for typ, want := range map[string][]string{
		"put":   nil,
		"now":   {`the key "now"`},
		"once":  {"the result", "again"},
		"event": {"event 0", `{\"n\":`},
	} {
		n = 0
		text := `{"type":"` + typ + `"}`
		if typ == "put" {
			text = `{"type":"put","key":"k"}`
		}
		txs := mustParse(t, c.e, c.ws[0].messages(0, 0, `{"type":"drop","key":"x"}`), c.ws[1].messages(0, 0, text))
		b, _, _ := mustBuild(t, c.e, c.s, txs...)
		if n == 1 {
			n = 2
		}
		var both [2]*Recording
		for i := range both {
			var err error
			if both[i], err = c.e.Record(c.s, b); err != nil {
				t.Fatal(err)
			}
		}
		d := both[0].Compare(both[1])
		if want == nil {
			if d != nil {
				t.Errorf("%s: %v", typ, d)
			}
			continue
		}
		if d == nil || d.Index != 1 || d.Tx != txs[1].Hash() {
			t.Errorf("%s: %v", typ, d)
			continue
		}
		for _, part := range want {
			if !strings.Contains(d.Error(), part) {
				t.Errorf("%s: %v does not name %s", typ, d, part)
			}
		}
	}
}
