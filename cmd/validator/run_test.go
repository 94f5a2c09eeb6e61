package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/libs/protoio"
	"github.com/cometbft/cometbft/p2p/conn"
	"github.com/cometbft/cometbft/proto/tendermint/privval"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
	"github.com/rs/zerolog"
)

// fakeNode simulates the privval listener of a CometBFT node, to which the signer connects.
type fakeNode struct {
	l    net.Listener
	link net.Conn
}

func newFakeNode(t *testing.T) *fakeNode {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return &fakeNode{l: l}
}

// vote asks the signer to sign v. It returns the signer's refusal, or nil if the vote was signed.
func (n *fakeNode) vote(t *testing.T, chain string, v *cmtproto.Vote) *privval.RemoteSignerError {
	t.Helper()
	if n.link == nil {
		link, err := n.l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		// Keep a reference to the connection until the test ends. Otherwise the garbage collector could close it after
		// the last request.
		t.Cleanup(func() { _ = link.Close() })
		if n.link, err = conn.MakeSecretConnection(link, ed25519.GenPrivKey()); err != nil {
			t.Fatal(err)
		}
	}
	request := &privval.Message{Sum: &privval.Message_SignVoteRequest{SignVoteRequest: &privval.SignVoteRequest{
		Vote:    v,
		ChainId: chain,
	}}}
	var response privval.Message
	_, err := protoio.NewDelimitedWriter(n.link).WriteMsg(request)
	if err == nil {
		_, err = protoio.NewDelimitedReader(n.link, maxRequestBytes).ReadMsg(&response)
	}
	if err != nil {
		t.Fatal(err)
	}
	return response.GetSignedVoteResponse().Error
}

type safeBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *safeBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *safeBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// host is a simulated machine whose signer runs inside the test process.
type host struct {
	t    *testing.T
	dir  string
	log  safeBuffer
	stop func()
}

func (h *host) config() string { return filepath.Join(h.dir, configFile) }

// newHost writes the config and key for a single-machine cluster. It does not start the signer.
func newHost(t *testing.T, key ed25519.PrivKey, chains ...chainConfig) *host {
	t.Helper()
	h := &host{t: t, dir: t.TempDir()}
	write(t, filepath.Join(h.dir, "key.json"), keyJSON(t, key, key.PubKey()))
	write(t, h.config(), `{"id": "a", "election": {"max_voters": 1}}`)
	h.edit(func(c *config) {
		c.Metrics = freeAddress(t)
		c.Chains = chains
		for i := range chains {
			chains[i].Key = "key.json"
		}
	})
	return h
}

// edit applies change to the config file. It also points data_dir to a directory next to that file.
func (h *host) edit(change func(*config)) {
	h.t.Helper()
	text, err := os.ReadFile(h.config())
	must(h.t, err)
	c, err := decodeConfig(text)
	must(h.t, err)
	c.DataDir = "data"
	change(c)
	text, err = c.encode()
	must(h.t, err)
	write(h.t, h.config(), string(text))
}

func (h *host) load() *config {
	h.t.Helper()
	cfg, err := loadConfig(h.config())
	must(h.t, err)
	return cfg
}

// start starts the signer, or restarts it if it is already running, and waits until it responds.
func (h *host) start() {
	h.t.Helper()
	if h.stop != nil {
		h.stop()
	}
	cfg, ended := h.load(), make(chan error, 1)
	ctx, cancel := context.WithCancel(h.t.Context())
	go func() { ended <- run(ctx, cfg, zerolog.New(&h.log)) }()
	h.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			h.t.Errorf("run: %v", err)
		}
	})
	h.t.Cleanup(h.stop)
	h.until("the signer responds", func(statusResponse) bool { return true })
}

// until polls the signer until ok accepts its status, and fails the test after two minutes.
func (h *host) until(what string, ok func(statusResponse) bool) {
	h.t.Helper()
	cfg := h.load()
	for start := time.Now(); ; <-time.After(10 * time.Millisecond) {
		var s statusResponse
		err := callControl(h.t.Context(), cfg, "status", nil, &s)
		if err == nil && ok(s) {
			return
		}
		if time.Since(start) > 2*time.Minute {
			h.t.Fatalf("%s: %+v, %v\n%s", what, s, err, h.log.String())
		}
	}
}

func (h *host) execute(args ...string) (stdout, stderr string, err error) {
	cmd := rootCommand()
	var out, remarks strings.Builder
	cmd.SetOut(&out)
	cmd.SetErr(&remarks)
	cmd.SetArgs(append(args, "--config", h.config()))
	err = cmd.ExecuteContext(h.t.Context())
	return out.String(), remarks.String(), err
}

func (h *host) do(args ...string) (string, error) {
	stdout, _, err := h.execute(args...)
	return stdout, err
}

// remarks runs a command that must succeed, and must print want to stderr but not to stdout. It returns stdout.
func (h *host) remarks(want string, args ...string) string {
	h.t.Helper()
	stdout, stderr, err := h.execute(args...)
	if err != nil || !strings.Contains(stderr, want) || strings.Contains(stdout, want) {
		h.t.Fatalf("%v: %v, stdout %q, stderr %q; want the remark %q", args, err, stdout, stderr, want)
	}
	return stdout
}

// prints runs a command that must succeed with output that contains want, and returns the output.
func (h *host) prints(want string, args ...string) string {
	h.t.Helper()
	out, err := h.do(args...)
	if err != nil || !strings.Contains(out, want) {
		h.t.Fatalf("%v: %v, %s; want %q", args, err, out, want)
	}
	return out
}

// fails runs a command that must fail with an error that contains want.
func (h *host) fails(want string, args ...string) {
	h.t.Helper()
	if out, err := h.do(args...); err == nil || !strings.Contains(err.Error(), want) {
		h.t.Fatalf("%v: %v, %s; want %q", args, err, out, want)
	}
}

// state writes the state file that CometBFT would leave after a precommit at height, and returns its path.
func (h *host) state(key ed25519.PrivKey, chain string, height int64) string {
	h.t.Helper()
	text := types.VoteSignBytes(chain, vote(cmtproto.PrecommitType, height, block(1), 100))
	signature, err := key.Sign(text)
	must(h.t, err)
	path := filepath.Join(h.dir, fmt.Sprintf("state-%d.json", height))
	write(h.t, path, fmt.Sprintf(`{"height": "%d", "round": 0, "step": 3, "signature": %q, "signbytes": "%X"}`, height,
		base64.StdEncoding.EncodeToString(signature), text))
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func freeAddress(t *testing.T) string {
	t.Helper()
	n := newFakeNode(t)
	must(t, n.l.Close())
	return n.l.Addr().String()
}

func (n *fakeNode) address() string { return "tcp://" + n.l.Addr().String() }

// prevote requests a prevote for block b at height. The signer must refuse with an error that contains want or, if
// want is empty, sign the vote.
func (n *fakeNode) prevote(t *testing.T, want string, height int64, b byte) {
	t.Helper()
	failed := n.vote(t, chain, vote(cmtproto.PrevoteType, height, block(b), time.Now().Unix()))
	if (failed == nil) != (want == "") || !strings.Contains(failed.GetDescription(), want) {
		t.Fatalf("the prevote at %d: %v, want %q", height, failed, want)
	}
}

// TestSeveralChains runs a single signer with two chains and no RPC endpoint. One chain has two nodes, and the other
// chain's node is down.
func TestSeveralChains(t *testing.T) {
	key, node, sentry := ed25519.GenPrivKey(), newFakeNode(t), newFakeNode(t)
	h := newHost(t, key, chainConfig{ID: chain, Node: node.address(), Sentries: []string{sentry.address()}},
		chainConfig{ID: "idle-1", Node: "tcp://" + freeAddress(t)})
	h.start()
	node.prevote(t, "import", 7, 1)
	if failed := node.vote(t, "other", vote(cmtproto.PrevoteType, 7, block(1), 100)); failed == nil ||
		!strings.Contains(failed.Description, `the node is on chain "other"`) {
		t.Errorf("a node of another chain: %v", failed)
	}

	imports := func(file string) []string { return []string{"import", "--chain-id", chain, "--force", "--state", file} }
	h.fails("select a chain with --chain-id", "import", "--state", h.state(key, chain, 7))
	h.fails("no usable RPC endpoint", "import", "--chain-id", chain, "--state", h.state(key, chain, 7))
	h.fails(`state file is for chain "other"`, imports(h.state(key, "other", 7))...)
	h.fails("not signed with the configured validator key", imports(h.state(ed25519.GenPrivKey(), chain, 7))...)
	h.fails("is not a CometBFT, horcrux or tmkms state file", imports(h.config())...)
	exported := filepath.Join(h.dir, "exported.json")
	h.fails("has no state for chain", "export", "--chain-id", chain, "--state", exported)
	h.fails("at height 7000, but the node is at 7", imports(h.state(key, chain, 7000))...)
	node.prevote(t, "import", 5000, 1)
	h.fails("at height 7, but the chain is at 5000", imports(h.state(key, chain, 7))...)
	node.prevote(t, "import", 7, 1)
	h.prints("above height/round/step 7/0/3", append(imports(h.state(key, chain, 6)), "--state",
		h.state(key, chain, 7))...)

	node.prevote(t, "", 8, 1)
	sentry.prevote(t, "different message was already signed", 8, 2)
	sentry.prevote(t, "", 8, 1)
	h.prints("nothing was changed", imports(h.state(key, chain, 7))...)
	node.prevote(t, "too far ahead", math.MaxInt64, 1)
	node.prevote(t, "too far ahead", 50_000, 1)
	sentry.prevote(t, "too far ahead", 50_000, 1) // a sentry of the same signer does not count as a second machine
	node.prevote(t, "", 8, 1)
	sentry.prevote(t, "", 8, 1)
	if out, _ := h.do("status"); !strings.Contains(out, "last signed height 8, round 0, 2 of 2 nodes connected") ||
		!strings.Contains(out, "CRITICAL: chain idle-1: not imported") ||
		!strings.Contains(out, "WARNING: chain idle-1: no connection to the node at tcp://") ||
		!strings.Contains(out, "machine a, leader, this machine\n") {
		t.Errorf("status: %s", out)
	}

	h.fails("refusing to overwrite", "export", "--chain-id", chain, "--state", h.config())
	h.prints("key: MISSING, because --state does not write the key; copy "+filepath.Join(h.dir, "key.json"), "export",
		"--chain-id", chain, "--state", exported)
	node.prevote(t, "import", 9, 1)
	h.fails("keep that file", "export", "--chain-id", chain, "--state", h.state(key, chain, 7000))
	h.fails("older than the cluster's last signature", imports(h.state(key, chain, 7))...)
	h.prints("above height/round/step 9/0/0", imports(exported)...)

	h.edit(func(c *config) { c.Chains = c.Chains[1:] })
	h.fails("export the chain first", "forget", "--chain-id", chain)
	h.prints("key: MISSING, because the key is not in the config", "export", "--chain-id", chain, "--out", t.TempDir())
	h.prints("forgot chain", "forget", "--chain-id", chain)
	h.prints("nothing was changed", "forget", "--chain-id", chain)

	h.stop()
	h.fails("is `baton-validator run` running", "status")
	if n := strings.Count(h.log.String(), "no connection to the node"); n != 1 {
		t.Errorf("%d lines about the missing node:\n%s", n, h.log.String())
	}
}
