package cli

import (
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// exitUnknownOutcome is the documented exit status if the outcome of a transaction is unknown.
const exitUnknownOutcome = 3

const receiver = "c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3c3"

// block0 is the genesis block of fakeNode's chain.
var block0 = block.New(block.Header{ChainID: "here", TimeMs: 1, ChainVersion: "1"}, nil)

// fakeNode simulates a node of the chain "here", on which the sender's next nonce is 7.
type fakeNode struct {
	t        *testing.T
	response func(w http.ResponseWriter, tx *block.Tx)

	mu  sync.Mutex
	txs []*block.Tx
}

func (n *fakeNode) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/v1/blocks/0":
		clitest.Reply(n.t, w, http.StatusOK, api.NewBlock(block.Final{Block: block0}, block.Signers{}))
	case strings.HasPrefix(r.URL.Path, "/v1/accounts/"):
		clitest.Reply(n.t, w, http.StatusOK, api.Account{PublicKey: r.URL.Path[len("/v1/accounts/"):], Nonce: 7})
	case r.URL.Path == "/v1/transactions" && r.Method == http.MethodPost:
		var req api.TxRequest
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil {
			n.t.Errorf("bad request: %v", err)
		}
		tx := &block.Tx{Payload: []byte(req.Payload), Signature: req.Signature}
		n.mu.Lock()
		n.txs = append(n.txs, tx)
		n.mu.Unlock()
		n.response(w, tx)
	default:
		n.t.Errorf("unexpected %s %s", r.Method, r.URL)
		http.NotFound(w, r)
	}
}

func final(t *testing.T) func(w http.ResponseWriter, tx *block.Tx) {
	t.Helper()
	return func(w http.ResponseWriter, tx *block.Tx) {
		clitest.Reply(t, w, http.StatusOK, api.Receipt{Hash: tx.Hash(), Height: 12, Index: 3, BlockHash: block.Hash{1}})
	}
}

func refusal(t *testing.T, status int, code api.Code, message string) func(w http.ResponseWriter, tx *block.Tx) {
	t.Helper()
	return func(w http.ResponseWriter, _ *block.Tx) {
		w.Header().Set("Retry-After", "60")
		clitest.Reply(t, w, status, (&api.Error{Code: code, Message: message}).Body())
	}
}

func newKeyFile(t *testing.T) (path string, key ed25519.PrivateKey) {
	t.Helper()
	key = ed25519.NewKeyFromSeed([]byte(strings.Repeat("k", 32)))
	path = filepath.Join(t.TempDir(), "me.json")
	if err := config.WriteKey(path, key); err != nil {
		t.Fatal(err)
	}
	return path, key
}

func TestTransferPayload(t *testing.T) {
	node := &fakeNode{t: t, response: final(t)}
	file, key := newKeyFile(t)
	url := clitest.Serve(t, node.serve)
	out := mustSucceed(t, "tx", "transfer", "--api", url, "--key", file, "--to", strings.ToUpper(receiver), "--amount", "5",
		"--json")
	tx := node.txs[0]
	want := `{"chain_id":"here","genesis":"` + block0.Hash().String() + `","public_key":"` +
		hex.EncodeToString(config.PublicKey(key)) +
		`","nonce":7,"messages":[{"type":"transfer","to":"` + receiver + `","asset":"native","amount":"5"}],"salt":"SALT"}`
	if regexp.MustCompile(`"salt":"\w{26}"`).ReplaceAllString(string(tx.Payload), `"salt":"SALT"`) != want {
		t.Errorf("payload is %s, want %s", tx.Payload, want)
	}
	if !tx.Verify(config.PublicKey(key)) {
		t.Error("the signature is not the key's")
	}
	var receipt api.Receipt
	clitest.ReadJSON(t, out, &receipt)
	if receipt != (api.Receipt{Hash: tx.Hash(), Height: 12, Index: 3, BlockHash: block.Hash{1}}) {
		t.Errorf("receipt = %+v", receipt)
	}
	clitest.MustContain(t, mustSucceed(t, "tx", "transfer", "--api", url, "--key", file, "--to", receiver, "--amount", "5",
		"--nonce", "0", "--chain-id", "there", "--genesis", strings.Repeat("0a", 32), "--asset", "gold", "--max-height",
		"99"), tx.Hash().String()[:0], "block 12")
	clitest.MustContain(t, string(node.txs[1].Payload), `"chain_id":"there"`, `"genesis":"0a0a`, `"nonce":0`,
		`"asset":"gold"`,
		`"max_height":99`)
}

// Running a command twice creates two different transactions, unless it has a --nonce.
func TestNonceResendsTheSameTransaction(t *testing.T) {
	file, _ := newKeyFile(t)
	node := &fakeNode{t: t, response: final(t)}
	url := clitest.Serve(t, node.serve)
	for _, flags := range []string{"", "", "--nonce 7", "--nonce 7"} {
		mustSucceed(t, append(strings.Fields("tx transfer --amount 5 "+flags), "--api", url, "--key", file,
			"--to", receiver)...)
	}
	if node.txs[0].Hash() == node.txs[1].Hash() || node.txs[2].Hash() != node.txs[3].Hash() {
		t.Errorf("want two payments and one resend, got %v", node.txs)
	}
}

// A command that loses its nonce signs a replacement with the same --max-height.
func TestTransferReplacesDeadTransaction(t *testing.T) {
	var taken atomic.Bool
	node := &fakeNode{t: t, response: func(w http.ResponseWriter, tx *block.Tx) {
		if taken.Swap(true) {
			final(t)(w, tx)
		} else {
			clitest.Reply(t, w, http.StatusConflict, apierror.BadNonce(8).Body())
		}
	}}
	file, _ := newKeyFile(t)
	args := []string{
		"tx", "transfer", "--api", clitest.Serve(t, node.serve), "--key", file, "--to", receiver, "--amount", "5",
		"--max-height", "99",
	}
	mustSucceed(t, args...)
	if len(node.txs) != 2 {
		t.Fatalf("sent %d transactions, want 2", len(node.txs))
	}
	clitest.MustContain(t, string(node.txs[1].Payload), `"max_height":99`)
}

func TestSendAnyMessage(t *testing.T) {
	node := &fakeNode{t: t, response: final(t)}
	file, _ := newKeyFile(t)
	mustSucceed(t, "tx", "send", "--api", clitest.Serve(t, node.serve), "--key", file, "--message",
		`{ "type": "note", "text": "a<b&c" }`)
	clitest.MustContain(t, string(node.txs[0].Payload), `"messages":[{"type":"note","text":"a<b&c"}]`)
}

// The command skips a dead node and a node without a leader, and sends the same transaction to the third node.
func TestTransferTriesTheOtherNodes(t *testing.T) {
	// The client starts with the node that responded last, which depends on timing. Whichever node that is, it has no
	// leader.
	var leaderless atomic.Pointer[fakeNode]
	noLeader := refusal(t, http.StatusServiceUnavailable, api.CodeNoLeader, "no leader")
	a, b := &fakeNode{t: t}, &fakeNode{t: t}
	for _, n := range []*fakeNode{a, b} {
		n.response = func(w http.ResponseWriter, tx *block.Tx) {
			if leaderless.CompareAndSwap(nil, n); leaderless.Load() == n {
				noLeader(w, tx)
			} else {
				final(t)(w, tx)
			}
		}
	}
	file, _ := newKeyFile(t)
	urls := strings.Join([]string{closedURL(), clitest.Serve(t, a.serve), clitest.Serve(t, b.serve)}, ",")
	mustSucceed(t, "tx", "transfer", "--api", urls, "--key", file, "--to", receiver, "--amount", "5")
	lost, well := a, b
	if leaderless.Load() == b {
		lost, well = b, a
	}
	if len(lost.txs) == 0 || len(well.txs) != 1 || lost.txs[0].Hash() != well.txs[0].Hash() ||
		lost.txs[0].Signature != well.txs[0].Signature {
		t.Errorf("the first node got %d, the second %d", len(lost.txs), len(well.txs))
	}
}

func TestTransferOutcomes(t *testing.T) {
	file, _ := newKeyFile(t)
	args := func(url string, more ...string) []string {
		return append([]string{"tx", "transfer", "--api", url, "--key", file, "--to", receiver, "--amount", "5"},
			more...)
	}
	overdraft := refusal(t, http.StatusUnprocessableEntity, api.CodeRejected, "balance is 3,\n5 is more")
	badNonce := refusal(t, http.StatusConflict, api.CodeBadNonce, "nonce 7 is used")
	tooSlow := refusal(t, http.StatusGatewayTimeout, api.CodeUnknownOutcome, "took too long")
	noLeader := refusal(t, http.StatusServiceUnavailable, api.CodeNoLeader, "no leader")
	gone := refusal(t, http.StatusGone, api.CodeReceiptGone, "pruned")
	badToken := refusal(t, http.StatusUnauthorized, api.CodeBadToken, "expired")
	for name, tt := range map[string]struct {
		response       func(w http.ResponseWriter, tx *block.Tx)
		flags, outcome string
		status         int
		want           []string
	}{
		"final":                 {final(t), "", "final", 0, nil},
		"rejected":              {overdraft, "", "rejected", 1, []string{"rejected", "balance is 3,; 5 is more"}},
		"nonce":                 {badNonce, "--nonce 7", "rejected", 1, []string{"bad_nonce"}},
		"unknown outcome":       {tooSlow, "--timeout 2s", "unknown", 3, []string{"--idempotency-key"}},
		"receipt gone":          {gone, "", "unknown", 3, []string{"check the balances"}},
		"receipt gone, --nonce": {gone, "--nonce 7", "unknown", 3, []string{"check the balances"}},
		"refused request":       {badToken, "", "not_sent", 1, []string{"bad_token"}},
		"refused resend":        {badToken, "--nonce 7", "unknown", 3, []string{"bad_token"}},
		"no leader": {
			noLeader, "--nonce 7 --timeout 2s", "unknown", 3, []string{"no node accepted the request", "no_leader"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := &fakeNode{t: t, response: tt.response}
			status, stdout, stderr := clitest.Run(t, batonProgram(),
				args(clitest.Serve(t, node.serve), strings.Fields("--json "+tt.flags)...)...)
			clitest.MustContain(t, stderr, tt.want...)
			var got struct {
				Outcome string     `json:"outcome"`
				Hash    block.Hash `json:"hash"`
			}
			clitest.ReadJSON(t, stdout, &got)
			node.mu.Lock()
			defer node.mu.Unlock()
			// A second transaction would be a no-op, which costs a fee.
			if status != tt.status || got.Outcome != tt.outcome || len(node.txs) != 1 {
				t.Fatalf("status %d after %d transactions: %s", status, len(node.txs), stdout)
			}
			if status != 1 && got.Hash != node.txs[0].Hash() {
				t.Errorf("got %s, want the hash %s", stdout, node.txs[0].Hash())
			}
		})
	}
	url := closedURL()
	clitest.MustContain(t, mustFail(t, args(url, "--timeout", "1s")...), url)
}

// cosign cannot know whether an earlier run has sent the file, so it must not claim that nothing was paid.
func TestRefusedCosignHasUnknownOutcome(t *testing.T) {
	node := &fakeNode{t: t, response: refusal(t, http.StatusUnauthorized, api.CodeBadToken, "expired")}
	url, saved := clitest.Serve(t, node.serve), t.TempDir()+"/tx.json"
	key, _ := newKeyFile(t)
	clitest.Run(t, batonProgram(), "tx", "transfer", "--api", url, "--key", key, "--to", receiver, "--amount", "5",
		"--save", saved)
	status, _, stderr := clitest.Run(t, batonProgram(), "tx", "cosign", saved, "--api", url, "--key", key, "--yes")
	if status != exitUnknownOutcome {
		t.Errorf("status %d: %s", status, stderr)
	}
	clitest.MustContain(t, stderr, "bad_token", "repeat the command")
}
