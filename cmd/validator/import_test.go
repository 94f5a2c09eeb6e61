package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cometbft/cometbft/crypto/ed25519"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
)

// fakeChain simulates a node's RPC endpoint. Unless the chain is halted, every /consensus_state request advances it by
// one block.
type fakeChain struct {
	mu         sync.Mutex
	id         string
	address    string
	height     int64
	voted      int64 // the validator has a precommit in all commits up to this height
	age        time.Duration
	halted     bool // no new blocks; the current round contains a prevote by the validator
	round      int
	voting     bool // every /consensus_state request starts a new round
	catchingUp bool
	lag        int64 // how many heights /consensus_state lags behind /status
}

func (c *fakeChain) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var result string
	switch r.URL.Path {
	case "/status":
		result = fmt.Sprintf(`{"node_info": {"network": %q}, "sync_info": {"earliest_block_height": "1",
			"latest_block_height": "%d", "latest_block_time": %q, "earliest_block_time": %[3]q,
			"catching_up": %v}}`, c.id, c.height,
			time.Now().Add(-c.age).Format(time.RFC3339Nano), c.catchingUp)
	case "/consensus_state":
		result = fmt.Sprintf(`{"round_state": {"height/round/step": "%d/0/1"}}`, c.height+1-c.lag)
		if c.voting {
			c.round++
		}
		if c.halted {
			result = fmt.Sprintf(`{"round_state": {"height/round/step": "%d/%d/4", "height_vote_set": [
				"Vote{3:%s %[1]d/%02[2]d/SIGNED_MSG_TYPE_PREVOTE(Prevote) 000000000000",
				"Vote{0:000000000000 %[1]d/%02[2]d/SIGNED_MSG_TYPE_PRECOMMIT(Precommit) 000000000000"]}}`, c.height+1,
				c.round, c.address[:12])
		} else {
			c.height++
		}
	case "/commit":
		height, _ := strconv.ParseInt(r.FormValue("height"), 10, 64)
		address := ""
		if height <= c.voted {
			address = c.address
		}
		result = fmt.Sprintf(`{"signed_header": {"commit": {"height": "%d", "round": 0,
			"signatures": [{"validator_address": "00"}, {"validator_address": %q}]}}}`, height, address)
	}
	_, _ = fmt.Fprintf(w, `{"result": %s}`, result)
}

func (c *fakeChain) set(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
}

// hostWithChain starts a signer whose chain is at height 100. The validator's last vote is in block 95.
func hostWithChain(t *testing.T, key ed25519.PrivKey) (*host, *fakeChain) {
	t.Helper()
	c := &fakeChain{id: chain, address: key.PubKey().Address().String(), height: 100, voted: 95}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	h := newHost(t, key, chainConfig{ID: chain, Node: "tcp://" + freeAddress(t), RPC: []string{server.URL}})
	h.start()
	return h, c
}

// TestImportQueriesChain checks that import rejects a state file that it cannot reconcile with the chain, and that
// --force overrides neither an RPC endpoint that responds nor an unreachable --rpc.
func TestImportQueriesChain(t *testing.T) {
	key := ed25519.GenPrivKey()
	halt := func(c *fakeChain) {
		c.halted = true
		c.round = 1
		c.age = time.Hour
	}
	other := &fakeChain{id: chain, address: key.PubKey().Address().String(), height: 100, voted: 95}
	halt(other)
	server := httptest.NewServer(other)
	t.Cleanup(server.Close)
	dead, live := "--rpc=http://127.0.0.1:1", "--rpc="+server.URL
	for name, x := range map[string]struct {
		change func(*fakeChain)
		height int64
		flags  []string
		want   string
	}{
		"an old file":   {func(*fakeChain) {}, 94, []string{"--force"}, "the chain has a vote at 95/0/3"},
		"a dead --rpc":  {func(*fakeChain) {}, 95, []string{dead}, "no usable RPC endpoint"},
		"a typo":        {func(*fakeChain) {}, 950, []string{"--force"}, "ahead of the chain"},
		"another chain": {func(c *fakeChain) { c.id = "x" }, 95, []string{"--force"}, `is on chain "x"`},
		"a running one": {func(c *fakeChain) { c.voted = math.MaxInt64 }, 95, nil, "another signer is still active"},
		"catching up":   {func(c *fakeChain) { c.catchingUp = true }, 95, nil, "is catching up"},
		"no blocks":     {func(c *fakeChain) { c.halted = true }, 95, []string{"--wait=1ms"}, "add --halted"},
		"old blocks":    {func(c *fakeChain) { c.age = time.Hour }, 95, []string{"--wait=2s"}, "too few new blocks"},
		"halted":        {halt, 100, []string{"--wait=1ms", "--halted"}, "the chain has a vote at 101/1/2"},
		"a dead --rpc with --force": {
			func(*fakeChain) {}, 95, []string{"--force", dead}, "no usable RPC endpoint",
		},
		"halted, a node is down": {
			halt, 102, []string{"--wait=1ms", "--halted", "--force", dead, live}, "may have the only copy of a vote",
		},
		"halted, and it votes": {func(c *fakeChain) {
			halt(c)
			c.voting = true
		}, 101, []string{"--wait=3s", "--halted"}, "another signer is still active"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, c := hostWithChain(t, key)
			c.set(func() { x.change(c) })
			h.fails(x.want, append([]string{"import", "--state", h.state(key, chain, x.height)}, x.flags...)...)
			h.fails("not imported", "status")
		})
	}
}

// TestShortWaitIsNotAHalt checks that --halted with a short --wait does not mistake the normal interval between two
// blocks for a halt.
func TestShortWaitIsNotAHalt(t *testing.T) {
	t.Parallel()
	key := ed25519.GenPrivKey()
	c := &fakeChain{id: chain, address: key.PubKey().Address().String(), height: 100}
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c.set(func() { c.halted = requests.Add(1) < 6 })
		c.ServeHTTP(w, r)
	}))
	defer server.Close()
	r, err := newChainReader(chainConfig{ID: chain, key: key}, []string{server.URL})
	must(t, err)
	if observation, err := r.watch(t.Context(), -1, time.Millisecond, true); !errors.Is(err, errNoBlocks) {
		t.Errorf("%+v, %v", observation, err)
	}
}

// TestConsensusBehindBlocks checks that import uses the block height when /consensus_state lags behind it. This
// happens when a proxy serves that route from a cache or from another node, and when a node has stopped for an
// upgrade.
func TestConsensusBehindBlocks(t *testing.T) {
	t.Parallel()
	h, c := hostWithChain(t, ed25519.GenPrivKey())
	c.set(func() { c.lag = 20 })
	out := h.prints("now signing", "import", "--from-chain", "--rpc", h.load().Chains[0].RPC[0])
	c.set(func() {
		if want := fmt.Sprintf(" %d/0/0", c.height); !strings.Contains(out, want) {
			t.Errorf("%s; want%s", out, want)
		}
	})
}

// TestCommandsIgnoreStrangers checks that import and export ignore the untrusted second rpc entry, which here claims
// to be far ahead and to have a vote by the validator at every height.
func TestCommandsIgnoreStrangers(t *testing.T) {
	t.Parallel()
	key := ed25519.GenPrivKey()
	h, c := hostWithChain(t, key)
	hostile := httptest.NewServer(&fakeChain{id: chain, address: c.address, height: 5_000_000, voted: math.MaxInt64})
	defer hostile.Close()
	h.edit(func(cfg *config) { cfg.Chains[0].RPC = append(cfg.Chains[0].RPC, hostile.URL) })
	h.start()
	h.prints("above height/round/step 10", "import", "--state", h.state(key, chain, 95))
	c.set(func() { c.voted = math.MaxInt64 }) // export must ignore even the first endpoint
	out := t.TempDir()
	h.prints("key: "+filepath.Join(out, validatorKeyFile), "export", "--out", out)
	h.remarks("warning: the chain was already exported", "export", "--out", out)
	c.set(func() { c.catchingUp = true })
	h.fails("no usable RPC endpoint", "import", "--state", h.state(key, chain, 95))
}

// The first rpc entry is a compromised node. If --rpc points to an honest node, the compromised node can neither lower
// nor raise the imported height.
func TestImportWithCompromisedRPC(t *testing.T) {
	t.Parallel()
	h, first := hostWithChain(t, ed25519.GenPrivKey())
	honest := httptest.NewServer(&fakeChain{id: chain, address: first.address, height: 7000, voted: 95})
	t.Cleanup(honest.Close)
	for _, lie := range []int64{100, 50_000_000} {
		first.set(func() { first.height = lie })
		h.prints("above height/round/step 70", "import", "--from-chain", "--rpc", honest.URL)
	}
}

// The first rpc entry may be compromised, so it never decides alone which heights the cluster may sign.
func TestImportFromChainRequiresRPC(t *testing.T) {
	t.Parallel()
	key := ed25519.GenPrivKey()
	h, first := hostWithChain(t, key)
	genesis := h.genesis(1, time.Now().Add(-time.Hour))
	unused := filepath.Join(t.TempDir(), "priv_validator_state.json")
	write(t, unused, `{"height": "0", "round": 0, "step": 0}`)
	h.fails("add --rpc", "import", "--from-chain")
	h.fails("add --rpc", "import", "--force", "--state", unused)
	h.fails("add --rpc", "import", "--force", "--genesis", genesis)
	first.set(func() { first.height = 0 })
	h.fails("cannot confirm that the chain is new", "import", "--genesis", genesis)
	h.fails("not imported", "status")

	honest := httptest.NewServer(&fakeChain{id: chain, address: first.address, height: 7000, voted: 95})
	t.Cleanup(honest.Close)
	h.prints("above height/round/step 70", "import", "--genesis", genesis, "--rpc", honest.URL)
}

func TestTypoIsLowered(t *testing.T) {
	t.Parallel()
	key := ed25519.GenPrivKey()
	h, c := hostWithChain(t, key)
	c.set(func() { c.catchingUp = true })
	h.remarks("cannot be detected", "import", "--force", "--state", h.state(key, chain, 950))
	c.set(func() { c.catchingUp = false })
	h.fails("older than the validator's last signature", "import", "--state", h.state(key, chain, 94))
	h.prints("this replaces 950/0/3", "import", "--state", h.state(key, chain, 95))

	out := t.TempDir()
	h.prints("key: "+filepath.Join(out, validatorKeyFile), "export", "--out", out)
	h.prints("stopped signing for", "export", "--out", out)
	if written, err := loadKey(filepath.Join(out, validatorKeyFile)); err != nil || !written.Equals(key) {
		t.Errorf("the exported key: %v", err)
	}
}

func TestStateFiles(t *testing.T) {
	key := ed25519.GenPrivKey()
	c, h := chainConfig{ID: chain, key: key}, &host{t: t, dir: t.TempDir()}
	var signed map[string]any
	text, err := os.ReadFile(h.state(key, chain, 7))
	must(t, err)
	must(t, json.Unmarshal(text, &signed))
	message := fmt.Sprintf(`"signbytes": %q, "signature": `, signed["signbytes"])
	const block = `"block_id": {"hash": "26C0", "parts": {"total": 1, "hash": "A3B2"}}`
	path := filepath.Join(h.dir, "test-1_share_sign_state.json")
	for file, want := range map[string]string{
		string(text):                             "7/0/3",
		`{"height": "0", "round": 0, "step": 0}`: "0/0/0",
		// tmkms files, including one whose round was edited by hand and one with no field that identifies tmkms.
		`{"height": "7", "round": "1", "step": 0, ` + block + `}`:    "7/1/1",
		`{"height": "7", "round": "1", "step": 1, "block_id": null}`: "7/1/2",
		`{"height": "7", "round": "1", "step": 2, ` + block + `}`:    "7/1/3",
		`{"height": "7", "round": 1, "step": 2, ` + block + `}`:      "7/1/3",
		`{"height": "7", "round": 1, "step": 2}`:                     "7/1/3",
		// horcrux files, with and without a signature share, followed by invalid files.
		`{"height": "7", "round": "1", "step": 2, "nonce_public": null}`:                       "7/1/2",
		`{"height": "7", "round": "0", "step": 3, "nonce_public": "", ` + message + `"AAAA"}`:  "7/0/3",
		`{"height": "70", "round": "0", "step": 3, "nonce_public": "", ` + message + `"AAAA"}`: "",
		`{"height": "7", "round": 0, "step": 3, ` + message + `"AAAA"}`:                        "",
		`{"height": "7", "round": 0, "step": 4}`:                                               "",
		`{"height": "-7", "round": 0, "step": 3}`:                                              "",
		`{"height": "7", "step": 3}`:                                                           "",
	} {
		write(t, path, file)
		if got, _, err := readState(path, c); (err == nil) != (want != "") || err == nil && got.String() != want {
			t.Errorf("%s: %v, %v; want %q", file, got, err, want)
		}
	}
	path = filepath.Join(h.dir, "test-1_priv_validator_state.json")
	write(t, path, `{"nonce_public": null, `+string(text[1:]))
	_, _, err = readState(path, c)
	must(t, err)
	if _, _, err := readState(path, chainConfig{ID: chain, key: ed25519.GenPrivKey()}); err == nil {
		t.Error("the horcrux file of another validator is accepted")
	}
}

// TestExportedFiles checks the exported state file in each format. tmkms would sign a nil vote at the recorded step of
// a file that has no block ID, so its file must record the step after the last signed one. Because tmkms counts steps
// from 0, that is the same number as in the other formats.
func TestExportedFiles(t *testing.T) {
	c, last := chainConfig{ID: chain}, signstate.HRS{Height: 7, Round: 1, Step: signstate.Prevote}
	for format, want := range map[stateFormat]string{
		formatCometBFT: `{"baton_validator":true,"height":"7","round":1,"step":2}`,
		formatHorcrux:  `{"height":"7","nonce_public":null,"round":"1","step":2}`,
		formatTmkms:    `{"block_id":null,"height":"7","round":"1","step":2}`,
	} {
		path := filepath.Join(t.TempDir(), "state.json")
		must(t, writeState(path, format, c, last))
		must(t, writeState(path, format, c, last))
		text, err := os.ReadFile(path)
		must(t, err)
		if got, err := json.Marshal(json.RawMessage(text)); err != nil || string(got) != want {
			t.Errorf("%s: %s, %v", format, got, err)
		}
		if back, _, err := readState(path, c); err != nil || back.Compare(last) < 0 {
			t.Errorf("%s is read as %v, %v", format, back, err)
		}
	}
}
