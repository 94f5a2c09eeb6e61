package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"math"
	"net"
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

// fakeNode is the side of a CometBFT node that waits for its signer.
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

// vote asks for the signature of a vote.
func (n *fakeNode) vote(t *testing.T, chain string, v *cmtproto.Vote) (*cmtproto.Vote, *privval.RemoteSignerError) {
	t.Helper()
	if n.link == nil {
		link, err := n.l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		// The connection also has to stay open after the last request: without a reference the garbage collector closes
		// it.
		t.Cleanup(func() { _ = link.Close() })
		if n.link, err = conn.MakeSecretConnection(link, ed25519.GenPrivKey()); err != nil {
			t.Fatal(err)
		}
	}
	request := &privval.Message{Sum: &privval.Message_SignVoteRequest{SignVoteRequest: &privval.SignVoteRequest{
		Vote:    v,
		ChainId: chain,
	}}}
	var answer privval.Message
	_, err := protoio.NewDelimitedWriter(n.link).WriteMsg(request)
	if err == nil {
		_, err = protoio.NewDelimitedReader(n.link, maxRequest).ReadMsg(&answer)
	}
	if err != nil {
		t.Fatal(err)
	}
	a := answer.GetSignedVoteResponse()
	return &a.Vote, a.Error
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

// TestSeveralChains runs one machine with two chains, one of which has no node. It uses all commands.
func TestSeveralChains(t *testing.T) {
	dir := t.TempDir()
	path, key := filepath.Join(dir, "config.json"), ed25519.GenPrivKey()
	write(t, filepath.Join(dir, "key.json"), keyJSON(t, key, key.PubKey()))
	node, missing := newFakeNode(t), newFakeNode(t)
	_ = missing.l.Close()
	data, err := json.Marshal(map[string]any{
		"raftify": map[string]any{"id": "a", "max_nodes": 1}, "data_dir": "data",
		"chains": []any{
			map[string]any{"chain_id": chain, "node": "tcp://" + node.l.Addr().String(), "key": "key.json"},
			map[string]any{"chain_id": "idle-1", "node": "tcp://" + missing.l.Addr().String(), "key": "key.json"},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	write(t, path, string(data))
	cfg, err := loadConfig(path)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var log safeBuffer
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, cfg, zerolog.New(&log)) }()
	do := func(args ...string) (string, error) {
		cmd := command() //nolint:contextcheck // ExecuteContext passes it
		var out strings.Builder
		cmd.SetOut(&out)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(append(args, "--config", path))
		err := cmd.ExecuteContext(ctx)
		return out.String(), err
	}
	fails := func(want string, args ...string) {
		t.Helper()
		if out, err := do(args...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: %v, %s; want %q", args, err, out, want)
		}
	}

	if _, failed := node.vote(t, chain, vote(cmtproto.PrevoteType, 7, block(1), 100)); failed == nil ||
		!strings.Contains(failed.Description, "import") {
		t.Fatalf("before the import: %v", failed)
	}
	if _, failed := node.vote(t, "other", vote(cmtproto.PrevoteType, 7, block(1), 100)); failed == nil ||
		!strings.Contains(failed.Description, `the node has the chain "other"`) {
		t.Errorf("a node of another chain: %v", failed)
	}

	// The file is one that CometBFT has written.
	last := vote(cmtproto.PrecommitType, 7, block(1), 100)
	state := func(private ed25519.PrivKey, id string) string {
		text := types.VoteSignBytes(id, last)
		signature, err := private.Sign(text)
		if err != nil {
			t.Fatal(err)
		}
		data, err := json.Marshal(stateFile{Height: "7", Step: 3, Signature: signature, SignBytes: text})
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(dir, "state.json")
		write(t, file, string(data))
		return file
	}
	fails("choose one with --chain-id", "import", "--state", state(key, chain))
	fails(`it is from the chain "other"`, "import", "--chain-id", chain, "--state", state(key, "other"))
	fails("its signature is not from the key", "import", "--chain-id", chain, "--state",
		state(ed25519.GenPrivKey(), chain))
	fails("is no priv_validator_state.json", "import", "--chain-id", chain, "--state", path)
	fails(`no chain "x"`, "export", "--chain-id", "x", "--state", "x")
	fails("nothing may be signed before an import", "export", "--chain-id", chain, "--state", "x")
	ahead := filepath.Join(dir, "ahead.json")
	write(t, ahead, `{"height": "7000", "round": 0, "step": 3}`)
	fails("it has height 7000, and the node asked for 7", "import", "--chain-id", chain, "--state", ahead)
	node.vote(t, chain, vote(cmtproto.PrevoteType, 5000, block(1), 100))
	fails("it has height 7, and the node asks for 5000", "import", "--chain-id", chain, "--state", state(key, chain))
	node.vote(t, chain, last)
	if out, err := do("import", "--chain-id", chain, "--state", state(key, chain)); err != nil ||
		!strings.Contains(out, "above height/round/step 7/0/3") {
		t.Fatalf("import: %s, %v", out, err)
	}
	v, failed := node.vote(t, chain, vote(cmtproto.PrevoteType, 8, block(1), 100))
	if failed != nil || !key.PubKey().VerifySignature(types.VoteSignBytes(chain, v), v.Signature) {
		t.Errorf("after the import: %v", failed)
	}
	for _, height := range []int64{math.MaxInt64, 500} {
		if _, failed := node.vote(t, chain, vote(cmtproto.PrevoteType, height, block(1), 100)); failed == nil ||
			!strings.Contains(failed.Description, "far above the last signature") {
			t.Errorf("a jump to %d: %v", height, failed)
		}
	}
	if out, err := do("status"); err != nil ||
		!strings.Contains(out, "chain "+chain+": last signed 8/0/2, its node is connected") ||
		!strings.Contains(out, "chain idle-1: not imported, nothing is signed, no node at tcp://") ||
		!strings.Contains(out, "machine a, leads, this machine\n") {
		t.Errorf("status: %s, %v", out, err)
	}
	exported := filepath.Join(dir, "exported.json")
	if out, err := do("export", "--chain-id", chain, "--state", exported); err != nil ||
		!strings.Contains(out, "8/0/2") || !strings.Contains(out, filepath.Join(dir, "key.json")) {
		t.Errorf("export: %s, %v", out, err)
	}
	if _, failed := node.vote(t, chain, vote(cmtproto.PrecommitType, 8, block(1), 100)); failed == nil {
		t.Error("signed after the export")
	}
	fails("keep that file", "export", "--chain-id", chain, "--state", ahead)
	fails("older than the last one", "import", "--chain-id", chain, "--state", state(key, chain))
	if _, err := do("import", "--chain-id", chain, "--state", exported); err != nil {
		t.Error(err)
	}

	stop()
	if err := <-ended; err != nil {
		t.Errorf("run: %v", err)
	}
	ctx = t.Context()
	fails("is `baton-validator run` running", "status")
	if n := strings.Count(log.String(), "no connection to the node"); n != 1 {
		t.Errorf("%d lines about the missing node:\n%s", n, log.String())
	}
}

// TestMetrics: all results have a counter from the start.
func TestMetrics(t *testing.T) {
	m := newMetrics()
	m.reporter(chain)(signed, time.Millisecond)
	families, err := m.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		for _, x := range f.GetMetric() {
			if f.GetName() == "baton_validator_requests_total" {
				got[x.GetLabel()[1].GetValue()] = x.GetCounter().GetValue()
			} else if x.GetHistogram().GetSampleCount() != 1 {
				t.Errorf("the histogram has %d samples", x.GetHistogram().GetSampleCount())
			}
		}
	}
	if len(got) != 3 || got["signed"] != 1 || got["refused"] != 0 || got["missed"] != 0 {
		t.Errorf("counters %v", got)
	}
}
