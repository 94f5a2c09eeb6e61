package devchain_test

import (
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// start serves a chain that makes blocks quickly.
func start(t *testing.T, config devchain.Config) (*devchain.Chain, string) {
	t.Helper()
	c, err := devchain.New(config)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(c)
	t.Cleanup(func() { server.Close(); _ = c.Close() })
	return c, server.URL
}

func client(t *testing.T, url string, contract ethsig.Address, key int) *evm.Client {
	t.Helper()
	c, err := evm.New(evm.Config{
		URLs: []string{url}, ChainID: devchain.ChainID, Chain: "demo", Contract: contract,
		Key: devchain.Key(key),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func sets() ledger.Sets {
	a := func(n int) ethsig.Address { return devchain.Key(n).Address() }
	return ledger.Sets{
		Processor: a(9), ListenerQuorum: 1, ApproverQuorum: 1, PayGas: 300_000,
		Listeners: []ethsig.Address{a(8)}, Approvers: []ethsig.Address{a(7)},
		Tokens: []ethsig.Address{{}, devchain.Token},
	}
}

// mine makes blocks while the test waits for a transaction.
func mine(t *testing.T, c *devchain.Chain) {
	t.Helper()
	done := make(chan struct{})
	ctx := t.Context()
	go func() {
		defer close(done)
		if err := c.Run(ctx); err != nil {
			t.Error(err)
		}
	}()
	t.Cleanup(func() { <-done })
}

// A chain that is opened again has the same contract, and forgets what a reorganisation removed.
func TestFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "chain.jsonl")
	c, url := start(t, devchain.Config{File: file, Period: 5e6})
	mine(t, c)
	address, _, err := client(t, url, ethsig.Address{}, 0).Deploy(t.Context(), sets())
	if err != nil {
		t.Fatal(err)
	}
	a := client(t, url, address, 1)
	for _, token := range sets().Tokens {
		if _, err := a.Deposit(t.Context(), chain.PublicKey{1}, token, chain.NewAmount(5)); err != nil {
			t.Fatal(err)
		}
	}
	before, err := a.Holdings(t.Context(), sets().Tokens)
	if err != nil {
		t.Fatal(err)
	}
	if before.Events != 3 || before.Amounts[devchain.Token] != chain.NewAmount(5) {
		t.Fatalf("the contract holds %+v", before)
	}

	again, url := start(t, devchain.Config{File: file})
	b := client(t, url, address, 1)
	after, err := b.Holdings(t.Context(), sets().Tokens)
	if err != nil {
		t.Fatal(err)
	}
	if after.History != before.History || after.Events != before.Events {
		t.Errorf("opened again: %+v, want %+v", after, before)
	}
	if err := again.Reorg(1, true); err != nil {
		t.Fatal(err)
	}
	third, url := start(t, devchain.Config{File: file})
	if err := third.Mine(); err != nil {
		t.Fatal(err)
	}
	if h, err := client(t, url, address, 1).Holdings(t.Context(), nil); err != nil || h.Events != 2 {
		t.Errorf("after the reorganisation: %+v, %v", h, err)
	}
}

// A chain does not change a file that another program has written.
func TestRefusedConfigs(t *testing.T) {
	for _, text := range []string{"notes without an end of line", "{\n  \"type\": \"ed25519\"\n}\n", "[1]"} {
		file := filepath.Join(t.TempDir(), "other")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := devchain.New(devchain.Config{File: file}); err == nil ||
			!strings.Contains(err.Error(), "choose another file") {
			t.Errorf("%q: %v", text, err)
		}
		if after, err := os.ReadFile(file); err != nil || string(after) != text {
			t.Errorf("%q became %q, %v", text, after, err)
		}
	}
	if _, err := devchain.New(devchain.Config{Period: -1}); err == nil {
		t.Error("a negative period was accepted")
	}
}
