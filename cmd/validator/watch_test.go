package main

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cometbft/cometbft/crypto/ed25519"
	cmtjson "github.com/cometbft/cometbft/libs/json"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
)

// watchedHost is a host with a fake RPC endpoint that serves whichever commit the test chooses.
type watchedHost struct {
	*host
	key  ed25519.PrivKey
	node *fakeNode
	rpc  *httptest.Server

	mu        sync.Mutex
	latest    *types.Commit
	blockTime time.Time
	earliest  int64 // if not 0, the commits from this height up to newest are served without votes
}

// newWatchedHost starts a signer and imports a state at height 7.
func newWatchedHost(t *testing.T) *watchedHost {
	t.Helper()
	w := &watchedHost{key: ed25519.GenPrivKey(), node: newFakeNode(t), latest: &types.Commit{}}
	w.rpc = httptest.NewServer(w)
	t.Cleanup(w.rpc.Close)
	w.host = newHost(t, w.key, chainConfig{
		ID: chain, Node: w.node.address(), RPC: []string{w.rpc.URL}, MaxSilence: "1h",
	})
	w.start()
	w.open(7)
	return w
}

func (w *watchedHost) open(height int64) {
	w.t.Helper()
	w.prints("now signing", "import", "--force", "--state", w.state(w.key, chain, height))
}

func (w *watchedHost) restart() {
	w.start()
	w.node.link = nil
}

func (w *watchedHost) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch r.URL.Path {
	case "/status":
		_, _ = fmt.Fprintf(out, `{"result": {"node_info": {"network": %q}, "sync_info": {"catching_up": true,
			"earliest_block_height": "%d", "latest_block_height": "%d", "latest_block_time": %q}}}`, chain,
			cmp.Or(w.earliest, w.latest.Height), w.latest.Height, w.blockTime.Format(time.RFC3339))
	case "/commit":
		commit := w.latest
		if height, _ := strconv.ParseInt(r.FormValue("height"), 10, 64); w.earliest > 0 && height != commit.Height {
			commit = &types.Commit{Height: height, Signatures: []types.CommitSig{types.NewCommitSigAbsent()}}
		}
		text, _ := cmtjson.Marshal(types.SignedHeader{Commit: commit})
		_, _ = fmt.Fprintf(out, `{"result": {"signed_header": %s}}`, text)
	}
}

// precommit signs a precommit directly with the validator's key, as a signer outside the cluster would.
func (w *watchedHost) precommit(height int64, id cmtproto.BlockID) *types.Vote {
	w.t.Helper()
	v := vote(cmtproto.PrecommitType, height, id, 0)
	v.Timestamp = time.Now().UTC()
	v.ValidatorAddress = w.key.PubKey().Address()
	var err error
	v.Signature, err = w.key.Sign(types.VoteSignBytes(chain, v))
	must(w.t, err)
	signed, err := types.VoteFromProto(v)
	must(w.t, err)
	return signed
}

// own has the cluster sign a precommit at height, and returns that vote.
func (w *watchedHost) own(height int64) *types.Vote {
	w.t.Helper()
	v := w.precommit(height, block(1))
	if failed := w.node.vote(w.t, chain, v.ToProto()); failed != nil {
		w.t.Fatal(failed)
	}
	return v
}

func commitOf(v *types.Vote) *types.Commit {
	return &types.Commit{Height: v.Height, BlockID: v.BlockID, Signatures: []types.CommitSig{v.CommitSig()}}
}

// show serves a commit that contains v, and waits until the watcher has checked it. v must be at a different height
// than the previously served commit.
func (w *watchedHost) show(v *types.Vote) {
	w.t.Helper()
	w.mu.Lock()
	w.latest = commitOf(v)
	w.mu.Unlock()
	w.until("the block is read", func(s statusResponse) bool { return s.Chains[0].Watched == v.Height })
}

func (h *host) genesis(height int64, at time.Time) string {
	path := filepath.Join(h.t.TempDir(), "genesis.json")
	write(h.t, path, fmt.Sprintf(`{"chain_id": %q, "initial_height": %d, "genesis_time": %q}`, chain, height,
		at.Format(time.RFC3339Nano)))
	return path
}

func TestFirstForeignSignatureCloses(t *testing.T) {
	t.Parallel()
	w := newWatchedHost(t)
	for height := range int64(5) {
		w.own(8 + height)
	}
	foreign := w.precommit(8, block(1)) // differs from the cluster's vote only in its timestamp
	w.show(foreign)
	w.node.prevote(t, "another signer", 13, 1)
	w.show(w.precommit(7, block(1)))
	w.restart()
	w.reports(reasonForeign, verdictCritical, "at 8/0/3")
	w.open(13)
	w.show(foreign)
	w.own(14)

	w.show(w.precommit(15, cmtproto.BlockID{}))
	w.node.prevote(t, "another signer", 15, 1)
	w.fails("another signer has voted at 15/0/3", "export", "--out", t.TempDir())
}

// The cluster keeps signing, but its votes do not reach the chain.
func TestMissedCommitsAreCritical(t *testing.T) {
	t.Parallel()
	const voted = 8
	w := newWatchedHost(t)
	w.show(w.own(voted))
	missUntil := func(height int64, blockTime time.Time) {
		forged := w.precommit(height, block(1))
		forged.Signature[0] ^= 1
		w.mu.Lock()
		w.earliest, w.blockTime = voted, blockTime
		w.mu.Unlock()
		w.show(forged)
	}
	missUntil(voted+maxMissed-1, time.Now())
	w.prints("OK", "status")
	missUntil(voted+maxMissed, time.Now())
	w.reports(reasonSilent, verdictCritical, "the last 10 commits")
	missUntil(voted+maxMissed+1, time.Now().Add(-24*time.Hour)) // the node is far behind
	w.prints("OK", "status")
	missUntil(voted+maxMissed+2, time.Now())
	w.reports(reasonSilent, verdictCritical, "the last 12 commits")
	w.show(w.own(voted + maxMissed + 3))
	w.prints("OK", "status")
}

func TestLyingRPC(t *testing.T) {
	t.Parallel()
	w := newWatchedHost(t)
	first, second := w.own(8), w.own(9)
	w.own(10)
	w.own(11)
	w.show(first)
	w.restart()
	w.show(second)
	w.show(first)
	moved, ancient := second.Copy(), second.Copy()
	moved.Height = 1 << 60
	ancient.Timestamp = time.Time{}.Add(-time.Hour)
	w.show(moved)
	w.show(ancient)
	forged := first.Copy()
	forged.BlockID = types.BlockID{}
	w.show(forged)
	w.show(w.own(12))
	w.prints("OK", "status")

	w.own(50)
	w.reports(reasonUnwatched, verdictWarning, "is at block 12")
	w.reports(reasonUnwatched, verdictWarning, "someone may hold those votes")
	w.rpc.Close()
	w.reports(reasonUnwatched, verdictWarning, w.rpc.Listener.Addr().String()+" is failing")
	w.own(51)
}

// Any configured RPC endpoint that keeps failing raises a warning, and the warning clears when the endpoint recovers.
func TestOutsideRPCDies(t *testing.T) {
	t.Parallel()
	w := newWatchedHost(t)
	var expired atomic.Bool
	outside := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		if expired.Load() {
			http.Error(out, "the API key has expired", http.StatusUnauthorized)
			return
		}
		w.ServeHTTP(out, r)
	}))
	t.Cleanup(outside.Close)
	w.node = newFakeNode(t)
	w.edit(func(c *config) {
		c.Chains[0].Node = w.node.address()
		c.Chains[0].RPC = append(c.Chains[0].RPC, outside.URL+"/?key=secret")
	})
	w.start()
	w.show(w.own(8))
	w.prints("OK", "status")

	expired.Store(true)
	host := outside.Listener.Addr().String()
	w.reports(reasonUnwatched, verdictWarning, "rpc "+host+" is failing")
	expired.Store(false)
	w.until("the warning ends", func(s statusResponse) bool {
		return !slices.ContainsFunc(s.Problems, func(p problem) bool { return p.Reason == reasonUnwatched })
	})
	if log := w.log.String(); !strings.Contains(log, `"rpc":"`+host) || strings.Contains(log, "secret") {
		t.Errorf("the log must contain the host and no other part of the URL:\n%s", log)
	}
}

// Right after a corrected genesis file is imported, nothing has been signed "since the import". Votes from before that
// import can still be used as evidence, so status and forget must report them.
func TestForgetReportsVotesBeforeTheImport(t *testing.T) {
	t.Parallel()
	w := newWatchedHost(t)
	w.own(8)
	w.prints("stopped signing for", "export", "--out", t.TempDir())
	w.prints("10000/0/0", "import", "--genesis", w.genesis(10_000, time.Now().Add(time.Hour)))
	if out, _ := w.do("status"); !strings.Contains(out, "last signed height 8,") {
		t.Errorf("status: %s", out)
	}
	w.prints("stopped signing for", "export", "--out", t.TempDir())
	w.prints("the last signed height/round/step was 8/0/3", "forget", "--chain-id", chain)
}

// TestTestnetReset resets a testnet under the same chain ID. Votes from the old chain are still validly signed
// and are above the new chain's HRS, but must not raise an alarm. Another chain with the same key must keep its state.
func TestTestnetReset(t *testing.T) {
	t.Parallel()
	w, mainnet := newWatchedHost(t), newFakeNode(t)
	old := w.own(8)
	w.edit(func(c *config) {
		c.Chains = append(c.Chains, chainConfig{ID: "main", Node: mainnet.address(), Key: "key.json"})
	})
	w.restart()
	w.prints("now signing", "import", "--chain-id", "main", "--force", "--state", w.state(w.key, "main", 70))

	next := w.genesis(1, time.Now().Add(time.Hour)) // the watcher must work even before this genesis time
	w.fails("start over only for a testnet", "import", "--genesis", next)
	w.fails("export the chain first", "forget", "--chain-id", chain)
	w.remarks("still signs for main with the same key", "export", "--chain-id", chain, "--out", t.TempDir())
	w.fails("start over only for a testnet", "import", "--genesis", next)
	w.prints("forgot chain", "forget", "--chain-id", chain)
	w.fails("no usable RPC endpoint", "import", "--genesis", next, "--force", "--rpc", "http://127.0.0.1:1")
	w.fails("--force is safe only", "import", "--genesis", w.genesis(1, time.Now()))
	w.prints("above height/round/step 1/0/0", "import", "--genesis", next)
	w.prints("nothing was changed", "import", "--genesis", next)
	w.show(old)
	w.own(1)
	w.show(w.precommit(2, block(1)))
	w.node.prevote(t, "another signer", 2, 1)

	for height, signs := range map[int64]bool{70: false, 71: true} {
		failed := mainnet.vote(t, "main", vote(cmtproto.PrevoteType, height, block(1), 1))
		if (failed == nil) != signs {
			t.Errorf("the other chain at height %d: %v", height, failed)
		}
	}
}
