package statemachine

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
)

func genesisText() string {
	a, b := newWallet(0).pub, newWallet(1).pub
	return fmt.Sprintf(`{"chain_id":"c1","chain_version":"1","created":"2026-01-02T03:04:05Z",
		"processor":{"public_key":"%s"},
		"listeners":{"quorum":1,"public_keys":["%s","%s"]},"approvers":{"quorum":0,"public_keys":[]},
		"balances":{"%s":{"native":"5"},"%s":{"gold":"6","native":"7"}}}`, a, a, b, a, b)
}

// Every value in the file affects the genesis hash and GenesisSource, but the formatting does not.
func TestGenesisHashCoversTheFile(t *testing.T) {
	hash := func(text string) (block.Hash, [32]byte) {
		g, err := chain.ParseGenesis([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		apps := []chain.App{chain.Ledger()}
		if g.ChainVersion != chain.LedgerVersion {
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
	g, err := chain.ParseGenesis([]byte(genesisText()))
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
	if _, err := New(g, chain.Ledger(), chain.Ledger()); !errors.Is(err, ErrBadApp) {
		t.Errorf("twice: %v", err)
	}
	if _, err := New(g, chain.Ledger(), renamed("a b")); !errors.Is(err, ErrBadApp) {
		t.Errorf("bad version: %v", err)
	}
	g.Created = time.Time{}
	if _, err := New(g, chain.Ledger()); !errors.Is(err, chain.ErrBadGenesis) {
		t.Errorf("bad genesis: %v", err)
	}
}

// ledgerWithGenesis returns the Ledger with a different Genesis function.
func ledgerWithGenesis(genesis func(*chain.Context, *chain.Genesis) error) chain.App {
	app := chain.Ledger()
	app.Genesis = genesis
	return app
}

func changedGenesis() chain.App {
	return ledgerWithGenesis(func(ctx *chain.Context, _ *chain.Genesis) error {
		return ctx.Set([]byte("new"), []byte("entry"))
	})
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
	recorded := handWritten.Unpacked()
	if err := RecordBlockZero(recorded, chain.Ledger()); err != nil {
		t.Fatal(err)
	}
	file, err := json.Marshal(recorded)
	if err != nil {
		t.Fatal(err)
	}
	if recorded, err = chain.ParseGenesis(file); err != nil {
		t.Fatal(err)
	}
	edited := recorded.Unpacked()
	edited.TxAccesses = 1000
	dir, later := fakeDataDir{source: first.GenesisSource(), zero: zero}, renamed("later")

	for name, tt := range map[string]struct {
		genesis               *chain.Genesis
		app                   chain.App
		dir                   merkle.NodeStore
		sameBlock, canExecute bool
		err                   error
	}{
		"record":                        {recorded, chain.Ledger(), nil, true, true, nil},
		"record, changed function":      {recorded, changedGenesis(), nil, true, false, nil},
		"record, no first version":      {recorded, later, nil, true, false, nil},
		"directory":                     {handWritten, chain.Ledger(), dir, true, true, nil},
		"directory, changed function":   {handWritten, changedGenesis(), dir, true, false, nil},
		"directory, no first version":   {handWritten, later, dir, true, false, nil},
		"no source":                     {handWritten, later, nil, false, false, ErrNoCode},
		"edited file":                   {edited, chain.Ledger(), dir, false, true, nil},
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
	g.Balances[ws[0].pub][chain.NativeAsset] = chain.NewAmount(1)
	g.Listeners.PublicKeys[0] = ws[1].pub
	if after, _, _ := e.Genesis(nil); after.Hash() != before.Hash() {
		t.Error("the caller's genesis is shared")
	}
}

// renamed returns the Ledger with a different code version.
func renamed(version string) chain.App { return chain.Renamed(chain.Ledger(), []string{version})[0] }

// FuzzParseGenesis checks that every accepted genesis file survives an encoding round trip and can start a chain.
func FuzzParseGenesis(f *testing.F) {
	f.Add([]byte(genesisText()))
	f.Fuzz(func(t *testing.T, data []byte) {
		g, err := chain.ParseGenesis(data)
		if err != nil {
			if !errors.Is(err, chain.ErrBadGenesis) {
				t.Errorf("%v", err)
			}
			return
		}
		text, err := json.Marshal(g)
		if err != nil {
			t.Fatal(err)
		}
		back, err := chain.ParseGenesis(text)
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
