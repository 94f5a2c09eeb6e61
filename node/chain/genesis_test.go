package chain

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

func TestGenesisFile(t *testing.T) {
	g := testGenesis(newWallets(3))
	data, err := json.MarshalIndent(*g, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	back, err := ParseGenesis(data)
	if err != nil {
		t.Fatalf("%v in %s", err, data)
	}
	back.Approvers.PublicKeys = nil // nil in the original
	if !reflect.DeepEqual(back, g) {
		t.Errorf("%s\nread back as %+v", data, back)
	}
}

func genesisText() string {
	a, b := newWallet(0).pub, newWallet(1).pub
	return fmt.Sprintf(`{"chain_id":"c1","chain_version":"1","created":"2026-01-02T03:04:05Z",
		"processor":{"public_key":"%s"},
		"listeners":{"quorum":1,"public_keys":["%s","%s"]},"approvers":{"quorum":0,"public_keys":[]},
		"balances":{"%s":{"native":"5"},"%s":{"gold":"6","native":"7"}}}`, a, a, b, a, b)
}

func TestParseGenesisErrors(t *testing.T) {
	good := genesisText()
	if _, err := ParseGenesis([]byte(good)); err != nil {
		t.Fatal(err)
	}
	a, b := newWallet(0).pub.String(), newWallet(1).pub.String()
	largest, _ := Amount{}.Sub(NewAmount(1))
	for _, c := range []struct{ name, from, to, text string }{
		{"not JSON", `{"chain_id"`, `{chain_id`, "field name"},
		{"unknown field", `"chain_id"`, `"extra":1,"chain_id"`, `"extra"`},
		{"missing field", `"chain_version":"1",`, ``, `"chain_version"`},
		{"missing listeners", `"listeners"`, `"listener"`, `"listeners" is missing`},
		{"twice", `"chain_id":"c1"`, `"chain_id":"c1","chain_id":"c1"`, "repeated"},
		{"empty id", `"c1"`, `""`, "chain_id"},
		{"id with a space", `"c1"`, `"c 1"`, "chain_id"},
		{"created", `2026-01-02T03:04:05Z`, `yesterday`, "created"},
		{"created long ago", `2026-`, `1926-`, "created"},
		{"processor", `"processor":{"public_key":"` + a, `"processor":{"public_key":"` + a[2:], "processor"},
		{
			"zero processor", `"processor":{"public_key":"` + a,
			`"processor":{"public_key":"` + strings.Repeat("0", 64),
			"processor",
		},
		{"unknown field in processor", `"processor":{`, `"processor":{"x":1,`, "processor"},
		{"quorum above", `"quorum":1`, `"quorum":3`, "listeners: quorum 3"},
		{"quorum zero", `"quorum":1`, `"quorum":0`, "listeners: quorum must be at least 1"},
		{"quorum negative", `"quorum":1`, `"quorum":-1`, "quorum"},
		{"listener twice", `["` + a + `","` + b + `"]`, `["` + a + `","` + strings.ToUpper(a) + `"]`, "twice"},
		{"listener bad", `["` + a, `["` + a[1:], "public_keys[0]"},
		{"listener no text", `["` + a + `"`, `[5`, "public_keys[0]"},
		{"account name", `"` + a + `":{`, `"` + a[1:] + `":{`, "balances"},
		{"account twice", `"` + b + `":{`, `"` + strings.ToUpper(a) + `":{`, "twice"},
		{"balance is a number", `"5"`, `5`, "native"},
		{"balance negative", `"5"`, `"-5"`, "native"},
		{"balance zero", `"5"`, `"0"`, "zero"},
		{"no balance", `{"native":"5"}`, `{}`, "empty"},
		{"bad asset", `{"native":"5"}`, `{"na tive":"5"}`, "asset"},
		{"too much in all", `"5"`, `"` + largest.String() + `"`, "2^256"},
	} {
		text := strings.Replace(good, c.from, c.to, 1)
		if text == good {
			t.Fatalf("%s: nothing replaced", c.name)
		}
		if _, err := ParseGenesis([]byte(text)); !errors.Is(err, ErrBadGenesis) ||
			!strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v, want %q", c.name, err, c.text)
		}
	}
}

// The genesis file limits the number of assets per account. Otherwise the account could exceed the maximum size of a
// state entry, and no node could build another block.
func TestGenesisLimitsAssetsPerAccount(t *testing.T) {
	w := newWallet(0)
	g := testGenesis([]wallet{w})
	for i := range maxHoldings - len(g.Balances[w.pub]) {
		g.Balances[w.pub][fmt.Sprint("a", i)] = NewAmount(1)
	}
	if err := g.Validate(); err != nil {
		t.Error(err)
	}
	g.Balances[w.pub]["more"] = NewAmount(1)
	if err := g.Validate(); !errors.Is(err, ErrBadGenesis) || !strings.Contains(err.Error(), w.pub.String()) {
		t.Errorf("one asset more: %v", err)
	}
}

func TestValidateReportsEverything(t *testing.T) {
	err := (&Genesis{Listeners: SignerSet{Quorum: 2}}).Validate()
	for _, field := range []string{"chain_id", "chain_version", "created", "processor", "listeners"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("%s is not named: %v", field, err)
		}
	}
}

// Every value in the file affects the genesis hash and GenesisSource, but the formatting does not.
func TestGenesisHashCoversTheFile(t *testing.T) {
	hash := func(text string) (block.Hash, [32]byte) {
		g, err := ParseGenesis([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		apps := []App{Ledger()}
		if g.ChainVersion != LedgerVersion {
			apps = append(apps, renamed(g.ChainVersion))
		}
		e := newExecutor(t, g, apps...)
		b, s, err := e.Genesis(nil)
		if err != nil {
			t.Fatal(err)
		}
		h := b.Header
		if h.Height != 0 || !h.Parent.IsZero() || h.TxCount != 0 || h.Proposer != "" || h.Term != 0 ||
			h.TimeMs != g.Created.UnixMilli() || h.StateRoot != s.Root() || s.BlockHash() != b.Hash() ||
			s.Height() != 0 {
			t.Fatalf("genesis header %+v", h)
		}
		return b.Hash(), e.GenesisSource()
	}
	good := genesisText()
	want, source := hash(good)
	a, b, other := newWallet(0).pub.String(), newWallet(1).pub.String(), newWallet(2).pub.String()
	for _, c := range []struct {
		name, from, to string
		same           bool
	}{
		{"itself", "", "", true},
		{"case of hex", a, strings.ToUpper(a), true},
		{"order of listeners", `["` + a + `","` + b + `"]`, `["` + b + `","` + a + `"]`, true},
		{"order of assets", `"gold":"6","native":"7"`, `"native":"7","gold":"6"`, true},
		{"time zone", `2026-01-02T03:04:05Z`, `2026-01-02T04:04:05+01:00`, true},
		{"chain id", `"c1"`, `"c2"`, false},
		{"chain version", `"chain_version":"1"`, `"chain_version":"2"`, false},
		{"created", `05Z`, `06Z`, false},
		{"created, below a millisecond", `05Z`, `05.000000001Z`, false},
		{"processor", `"processor":{"public_key":"` + a, `"processor":{"public_key":"` + other, false},
		{"listeners' quorum", `"quorum":1`, `"quorum":2`, false},
		{"listener", `["` + a, `["` + other, false},
		{"approver", `"quorum":0,"public_keys":[]`, `"quorum":1,"public_keys":["` + a + `"]`, false},
		{"balance", `"5"`, `"4"`, false},
		{"asset", `"gold"`, `"golf"`, false},
		{"owner", `"` + b + `":{`, `"` + other + `":{`, false},
	} {
		text := strings.Replace(good, c.from, c.to, 1)
		if got, from := hash(text); (got == want) != c.same || (from == source) != c.same {
			t.Errorf("%s: same hash is %v, same source %v", c.name, got == want, from == source)
		}
	}
}

// Existing chains depend on this hash, so it must never change.
func TestGenesisGolden(t *testing.T) {
	g, err := ParseGenesis([]byte(genesisText()))
	if err != nil {
		t.Fatal(err)
	}
	b, s, err := newExecutor(t, g).Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	const (
		root = "623905accb591787c8b557e18dc345d02538ffe53c80a4063f9a412b095b941b"
		hash = "107ae935c8b68fe787582021d88562a8ac00d718d7db416e6e4a9f880955edcf"
	)
	if s.Root().String() != root || b.Hash().String() != hash {
		t.Errorf("root %s, hash %s", s.Root(), b.Hash())
	}
}

func TestNewErrors(t *testing.T) {
	g := testGenesis(newWallets(1))
	if _, err := New(g); !errors.Is(err, ErrBadApp) {
		t.Errorf("no app: %v", err)
	}
	if _, err := New(g, Ledger(), Ledger()); !errors.Is(err, ErrBadApp) {
		t.Errorf("twice: %v", err)
	}
	if _, err := New(g, Ledger(), renamed("a b")); !errors.Is(err, ErrBadApp) {
		t.Errorf("bad version: %v", err)
	}
	g.Created = time.Time{}
	if _, err := New(g, Ledger()); !errors.Is(err, ErrBadGenesis) {
		t.Errorf("bad genesis: %v", err)
	}
}

// ledgerWithGenesis returns the Ledger with a different Genesis function.
func ledgerWithGenesis(genesis func(*Context, *Genesis) error) App {
	app := Ledger()
	app.Genesis = genesis
	return app
}

func changedGenesis() App {
	return ledgerWithGenesis(func(ctx *Context, _ *Genesis) error { return ctx.Set([]byte("new"), []byte("entry")) })
}

// fakeDataDir is a fake data directory that remembers its block 0 and the genesis file that it was created from.
type fakeDataDir struct {
	merkle.NodeStore
	source [32]byte
	zero   *block.Block
}

func (d fakeDataDir) GenesisFrom(source [32]byte) (*block.Block, error) {
	if source != d.source {
		return nil, nil
	}
	return d.zero, nil
}

func TestSourcesOfBlockZero(t *testing.T) {
	handWritten := testGenesis(newWallets(1))
	first := newExecutor(t, handWritten)
	zero, err := first.BlockZero(nil)
	if err != nil {
		t.Fatal(err)
	}
	recorded := internals.CloneGenesis(handWritten)
	if err := recorded.RecordBlockZero(Ledger()); err != nil {
		t.Fatal(err)
	}
	file, err := json.Marshal(recorded)
	if err != nil {
		t.Fatal(err)
	}
	if recorded, err = ParseGenesis(file); err != nil {
		t.Fatal(err)
	}
	edited := internals.CloneGenesis(recorded)
	edited.TxAccesses = 1000
	dir, later := fakeDataDir{source: first.GenesisSource(), zero: zero}, renamed("later")

	for name, tt := range map[string]struct {
		genesis               *Genesis
		app                   App
		dir                   merkle.NodeStore
		sameBlock, canExecute bool
		err                   error
	}{
		"record":                        {recorded, Ledger(), nil, true, true, nil},
		"record, changed function":      {recorded, changedGenesis(), nil, true, false, nil},
		"record, no first version":      {recorded, later, nil, true, false, nil},
		"directory":                     {handWritten, Ledger(), dir, true, true, nil},
		"directory, changed function":   {handWritten, changedGenesis(), dir, true, false, nil},
		"directory, no first version":   {handWritten, later, dir, true, false, nil},
		"no source":                     {handWritten, later, nil, false, false, ErrNoCode},
		"edited file":                   {edited, Ledger(), dir, false, true, nil},
		"edited file, no first version": {edited, later, dir, false, false, ErrNoCode},
	} {
		e := newExecutor(t, tt.genesis, tt.app)
		b, st, err := e.Genesis(tt.dir)
		if !errors.Is(err, tt.err) {
			t.Errorf("%s: got error %v, want %v", name, err, tt.err)
		}
		if err != nil {
			continue
		}
		if same := b.Hash() == zero.Hash(); same != tt.sameBlock || st.BlockHash() != b.Hash() {
			t.Errorf("%s: block 0 is %v, and originally was %v", name, b.Hash(), zero.Hash())
		}
		if e.CanExecute(st) != tt.canExecute || e.NeedsSnapshot(st) == tt.canExecute {
			t.Errorf("%s: CanExecute is %v, NeedsSnapshot is %v", name, e.CanExecute(st), e.NeedsSnapshot(st))
		}
	}
}

func TestExecutorCopiesGenesis(t *testing.T) {
	ws := newWallets(2)
	g := testGenesis(ws)
	e := newExecutor(t, g)
	before, _, _ := e.Genesis(nil)
	g.Balances[ws[0].pub][NativeAsset] = NewAmount(1)
	g.Listeners.PublicKeys[0] = ws[1].pub
	if after, _, _ := e.Genesis(nil); after.Hash() != before.Hash() {
		t.Error("the caller's genesis is shared")
	}
}

// renamed returns the Ledger with a different code version.
func renamed(version string) App { return Renamed(Ledger(), []string{version})[0] }

// FuzzParseGenesis checks that every accepted genesis file survives an encoding round trip and can start a chain.
func FuzzParseGenesis(f *testing.F) {
	f.Add([]byte(genesisText()))
	f.Fuzz(func(t *testing.T, data []byte) {
		g, err := ParseGenesis(data)
		if err != nil {
			if !errors.Is(err, ErrBadGenesis) {
				t.Errorf("%v", err)
			}
			return
		}
		text, err := json.Marshal(g)
		if err != nil {
			t.Fatal(err)
		}
		back, err := ParseGenesis(text)
		if err != nil {
			t.Fatalf("%v in %s", err, text)
		}
		b, _, err := newExecutor(t, g, renamed(g.ChainVersion)).Genesis(nil)
		if err != nil {
			t.Fatal(err)
		}
		if other, _, err := newExecutor(t, back, renamed(g.ChainVersion)).Genesis(nil); err != nil ||
			other.Hash() != b.Hash() {
			t.Errorf("read back as another chain: %v", err)
		}
	})
}
