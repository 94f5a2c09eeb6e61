package cli

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/server/admintest"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// statusReport is the output of `status --json`.
type statusReport struct {
	api.Status
	Verdict api.Verdict         `json:"verdict"`
	Nodes   []api.ClusterMember `json:"nodes"`
}

var testStatus = api.Status{
	ID: "node1", State: api.StateFollower, Term: 4, Leader: "node2", Height: 9, ChainID: "here", ConfigVersion: 1,
	Quorum: 2,
	Members: []api.Member{
		{ID: "node3", Voter: false, Alive: false, Height: 4},
		{ID: "node2", Voter: true, Alive: true, Height: 10},
		{ID: "node1", PublicKey: "0a", Voter: true, Alive: true, Height: 9},
	},
}

const testMembers = `  node1  follower  alive  height 9   lag 1  term 4  key 0a
* node2  leader    alive  height 10  lag 0  term 4  key -
  node3  learner   dead   height 4   lag 6  term 4  key -
`

func TestStatus(t *testing.T) {
	view := api.Cluster{
		Node: "node1", Time: 1_800_000_000_000, Leader: "node2", Height: 9, ConfigVersion: 1, Quorum: 2,
		Members: []api.ClusterMember{
			{ID: "node1", Addr: "10.0.0.1:7000", Voter: true, Alive: true, Lag: 1},
			{ID: "node2", Addr: "10.0.0.2:7000", Voter: true, Alive: true, ReportAgeMs: 40, RTTMicros: 300},
			{ID: "node3", Addr: "10.0.0.3:7000", Voter: true, ReportAgeMs: 13_000},
		},
	}
	for i, h := range []block.Height{9, 10, 4} {
		view.Members[i].NodeReport = api.NodeReport{Height: h, Term: 4, Ready: true, Version: "1.0", UptimeMs: 60_000}
	}
	view.Members[1].Unlinked = []string{"node3"}
	view.Members[1].Acknowledging = []string{"node1", "node2"}
	view.Members[1].Problems = []api.Problem{health.NewProblem(api.ReasonDiskLow, "little \x1b[2Jspace")}
	view.Verdict = health.Evaluate(&view)
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/cluster" {
			clitest.Reply(t, w, http.StatusOK, view)
		} else {
			clitest.Reply(t, w, http.StatusOK, testStatus)
		}
	})
	const want = `WARNING: 2 of 3 voters, no more may fail. Not responding: node3 (10.0.0.3:7000)
  - node2 (10.0.0.2:7000): little ?[2Jspace
Next: Start the unresponsive node, or fix the network. If its machine is lost and has not been replaced yet, run ` +
		"`baton member replace`" + `.

  NODE   ADDRESS        ROLE      HEIGHT  LAG  TERM  HEALTH    HEARD      RTT     VERSION  UP SINCE
  node1  10.0.0.1:7000  follower  9       1    4     ok        self       -       1.0      2027-01-15 07:59:00 UTC
* node2  10.0.0.2:7000  leader    10      0    4     disk_low  40 ms ago  0.3 ms  1.0      2027-01-15 07:58:59 UTC
  node3  10.0.0.3:7000  voter     4       5    4     silent    13 s ago   -       1.0      -
`
	if code, got, _ := baton(t, "status", "--api", closedURL()+","+url); got != want || code != 1 {
		t.Errorf("status ends with %d, and prints\n%s", code, got)
	}
	var got statusReport
	_, text, _ := baton(t, "status", "--json", "--api", url)
	clitest.ReadJSON(t, text, &got)
	if got.ID != "node1" || len(got.Members) != 3 || len(got.Nodes) != 3 || got.Verdict.Level != api.LevelWarning {
		t.Errorf("status = %+v", got)
	}

	halted := clitest.Serve(t, func(w http.ResponseWriter, _ *http.Request) {
		clitest.Reply(t, w, http.StatusServiceUnavailable, apierror.Unavailable("possible split brain").Body())
	})
	for url, want := range map[string]string{closedURL(): "NO ANSWER: ", halted: "HALTED: possible split brain"} {
		if code, got, _ := baton(t, "status", "--api", url); code != 2 || !strings.HasPrefix(got, want) {
			t.Errorf("status ends with %d, and prints %q, want %q", code, got, want)
		}
	}
}

func TestStatusSkipsUnresponsiveNode(t *testing.T) {
	silent := clitest.Serve(t, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/cluster" {
			clitest.Reply(t, w, http.StatusOK, testStatus)
			return
		}
		view := api.Cluster{Leader: "a", Verdict: api.Verdict{Level: api.LevelOK, Text: "OK"}}
		clitest.Reply(t, w, http.StatusOK, view)
	})
	clitest.MustContain(t, mustSucceed(t, "status", "--api", silent+","+url, "--timeout", "24h"), "OK")
}

// The first node is the dead leader, and the second node responds while the election is still running. The status must
// not show that response, which is outdated by the time the first node has failed.
func TestStatusIsFreshAfterASilentNode(t *testing.T) {
	var elected atomic.Bool
	asked := make(chan struct{})
	dead := clitest.Serve(t, func(w http.ResponseWriter, _ *http.Request) {
		<-asked
		w.WriteHeader(http.StatusBadGateway)
	})
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != "/v1/cluster":
			clitest.Reply(t, w, http.StatusOK, testStatus)
		case elected.Swap(true):
			view := api.Cluster{Leader: "a", Verdict: api.Verdict{Level: api.LevelOK, Text: "OK"}}
			clitest.Reply(t, w, http.StatusOK, view)
		default:
			clitest.Reply(t, w, http.StatusOK, api.Cluster{Verdict: api.Verdict{Level: api.LevelCritical}})
			close(asked)
		}
	})
	clitest.MustContain(t, mustSucceed(t, "status", "--api", dead+","+url, "--timeout", "24h"), "OK")
}

func TestStatusWaitsForLearner(t *testing.T) {
	var asked atomic.Int32
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/cluster" {
			clitest.Reply(t, w, http.StatusOK, testStatus)
			return
		}
		n := asked.Add(1)
		view := api.Cluster{Node: "a", Leader: "a", ConfigVersion: 1, Quorum: 2, Members: []api.ClusterMember{
			{ID: "a", Voter: true, Alive: true, NodeReport: api.NodeReport{Ready: true}},
			{ID: "b", Voter: true, Alive: true, NodeReport: api.NodeReport{Ready: true}},
			{ID: "c", Voter: n > 4, Alive: true, NodeReport: api.NodeReport{Ready: n > 3}},
		}}
		view.Members[0].Acknowledging = []string{"a", "b", "c"}
		view.Verdict = health.Evaluate(&view)
		clitest.Reply(t, w, http.StatusOK, view)
	})
	if code, got, _ := baton(t, "status", "--api", url, "--wait", "1ms"); code != 1 ||
		!strings.Contains(got, "has not caught up") {
		t.Errorf("status ends with %d, and prints\n%s", code, got)
	}
	clitest.MustContain(t, mustSucceed(t, "status", "--api", url, "--wait", "1m"), "OK: 3 of 3 voters")
}

// interruptAfter is a writer that cancels its command when the second verdict is printed.
type interruptAfter struct {
	strings.Builder
	stop context.CancelFunc
}

func (w *interruptAfter) Write(p []byte) (int, error) {
	n, err := w.Builder.Write(p)
	if strings.Count(w.String(), "NO ANSWER") == 2 {
		w.stop()
	}
	return n, err
}

func TestStatusWatchOutlivesItsNode(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := &interruptAfter{stop: cancel}
	code := batonProgram().Execute(ctx, []string{"status", "--watch", "--api", closedURL()}, out, io.Discard)
	if code != 0 || ctx.Err() == nil {
		t.Errorf("status %d after %q", code, out.String())
	}
}

// adminNode is a fake backend for an admin socket.
type adminNode struct {
	server.AdminNode // for the methods that no test calls
	to               chan string
}

func (n adminNode) Status() api.Status { return testStatus }

func (n adminNode) UpgradeStatus(context.Context) (api.Upgrade, error) {
	return api.Upgrade{
		ChainVersion: "b", Versions: []api.VersionRange{{Version: "a", From: 1, To: 812}, {Version: "b", From: 813}},
		Proposal: &api.UpgradeProposal{
			Version: "c", ProposedAt: 900, Phase: api.PhaseConfirming, Listeners: api.Confirmations{Have: 1, Need: 2},
			Ready: []string{"node1"}, Missing: []api.UnreadyMember{{ID: "node2", Reason: "the program has b, a"}},
		},
		Migration: &api.Migration{Names: []string{"lots", "bids"}, Entries: 500, Problem: "key 7: no seller"},
	}, nil
}

func (n adminNode) RequestUpgrade(_ context.Context, req adminapi.UpgradeRequest) ([]string, error) {
	if req.Version == "b" {
		return nil, &api.Error{Status: http.StatusUnprocessableEntity, Code: api.CodeRejected, Message: "the chain runs b"}
	}
	return nil, nil
}

func (n adminNode) RehearseUpgrade(_ context.Context, req adminapi.RehearsalRequest) (adminapi.Rehearsal, error) {
	return adminapi.Rehearsal{
		ChainVersion: "b", Version: req.Version, From: 1, To: req.Blocks, Transactions: 9, RejectedCount: 1,
		Deterministic:   req.Version == "c",
		Rejected:        []adminapi.RehearsalRejection{{Height: 3, Index: 1, Reason: "the shop is closed"}},
		DifferenceCount: 2, Prefixes: map[string]int{"shop": 2},
		Migration: &adminapi.MigrationEstimate{
			Names: []string{"lots"}, Entries: 200_000, Tried: 50_000, Blocks: 800, StepMicros: 3000, Millis: 8000,
		},
		SwitchMicros: 40,
		Differences:  []adminapi.RehearsalDifference{{Prefix: "shop", Key: `"open"`, Fields: []adminapi.FieldDifference{{Current: `"1"`}}}},
		Conversions: []adminapi.Conversion{{From: "old-lots", To: "lots", Entries: 9, Changed: 1, Examples: []adminapi.ConversionExample{{
			OldKey: "7", OldValue: `{"price":5}`, NewKey: "7", NewValue: `{"price":0}`,
			Fields: []adminapi.FieldDifference{{Path: "price", Current: "5", New: "0"}},
		}}}},
	}, nil
}

func (n adminNode) CancelUpgrade(context.Context) error { return nil }

func (n adminNode) ChangeMember(context.Context, adminapi.MemberRequest) error { return nil }

func (n adminNode) TransferLeadership(_ context.Context, to string) error {
	if to == "node9" {
		return &api.Error{
			Status: http.StatusUnprocessableEntity, Code: api.CodeRejected,
			Message: "node9 is no voter",
		}
	}
	n.to <- to
	return nil
}

func TestAdminCommands(t *testing.T) {
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 40))
	mustSucceed(t, "init", "--out", dir)
	conf := filepath.Join(dir, "node1", "config.json")
	data := filepath.Join(dir, "node1", "data")
	node := adminNode{to: make(chan string, 2)}
	admintest.Serve(t, data, server.AdminBackend{AdminNode: node, Membership: node, Upgrader: node})

	if got := mustSucceed(t, "leader", "transfer", "--config", conf, "--to", "node1"); got != "node2 leads, term 4\n" {
		t.Errorf("leader transfer prints %q", got)
	}
	var leader api.Leader
	clitest.ReadJSON(t, mustSucceed(t, "leader", "transfer", "--json", "--config", conf), &leader)
	if leader.Leader != "node2" || leader.Term != 4 {
		t.Errorf("leader = %+v", leader)
	}
	if a, b := <-node.to, <-node.to; a != "node1" || b != "" {
		t.Errorf("transferred to %q and %q", a, b)
	}
	clitest.MustContain(t, mustFail(t, "leader", "transfer", "--config", conf, "--to", "node9"), "node9 is no voter",
		"rejected")
	if got := mustSucceed(t, "member", "list", "--config", conf); got != testMembers {
		t.Errorf("member list prints\n%s", got)
	}
	const upgrade = `version a from block 1 to 812
version b since block 813
migrating lots, then bids: 500 entries so far
  the next step failed and will be retried: key 7: no seller
upgrade to c is pending (proposed in block 900): confirming
  confirmed by 1 of 2 listeners and 0 of 0 approvers: either group is sufficient
  node1 is ready
  node2 is not ready: the program has b, a
`
	for _, args := range [][]string{{"status"}, {"propose", "--to", "c"}, {"cancel"}} {
		if got := mustSucceed(t, append(append([]string{"upgrade"}, args...), "--config", conf)...); got != upgrade {
			t.Errorf("upgrade %s prints\n%s", args, got)
		}
	}
	clitest.MustContain(t, mustFail(t, "upgrade", "propose", "--config", conf, "--to", "b"), "the chain runs b")
	clitest.MustContain(t, mustSucceed(t, "upgrade", "rehearse", "--config", conf, "--to", "c"),
		"the switch will pause the chain for about 40µs",
		`shop "open": absent instead of "1"`, "in 1 of 9 entries", `before  7  {"price":5}`, "price is 0 instead of 5",
		"migrating lots will take about 8s on idle nodes, and longer under load or with slow disks: "+
			"200000 entries in 800 blocks of 3ms each")
	var members adminapi.Members
	clitest.ReadJSON(t, mustSucceed(t, "member", "list", "--json", "--config", conf), &members)
	if len(members.Members) != 3 || members.Quorum != 2 || members.ConfigVersion != 1 {
		t.Errorf("members = %+v", members)
	}
}

// signedChain returns the genesis block of a cluster and one signed block after it.
func signedChain(t *testing.T, dir string) (genesis *block.Block, first block.Final, pub ed25519.PublicKey) {
	t.Helper()
	n, err := batonProgram().Open(filepath.Join(dir, "node1", "config.json"))
	if err != nil {
		t.Fatal(err)
	}
	executor, err := statemachine.New(n.Genesis, chain.Ledger())
	if err != nil {
		t.Fatal(err)
	}
	genesis, _, err = executor.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	b := block.New(block.Header{
		ChainID: n.Genesis.ChainID, Height: 1, Parent: genesis.Hash(), TimeMs: genesis.Header.TimeMs + 1,
		ChainVersion: "1", Genesis: genesis.Hash(), Proposer: "node1", Term: 1,
	}, []*block.Tx{block.SignTx(n.NodeKey, []byte(`{"chain_id":"x"}`))})
	return genesis, block.Final{Block: b, Signature: block.Sign(n.ProcessorKey, b.Hash())},
		config.PublicKey(n.ProcessorKey)
}

// During a recovery there is no leader, but the operator still needs to see blocks that may have been acknowledged.
func TestBlockShowWithoutLeader(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/status" {
			clitest.Reply(t, w, http.StatusOK, api.Status{Height: 1, DurableHeight: 2})
			return
		}
		clitest.Reply(t, w, http.StatusServiceUnavailable, apierror.NoLeader(0).Body())
	})
	_, _, stderr := clitest.Run(t, batonProgram(), "block", "show", "2", "--api", url, "--timeout", "3s")
	clitest.MustContain(t, stderr, "needs a leader", "blocks 2 to 2 are stored, but not known to be final")
}

func TestMissingCA(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler())
	defer server.Close()
	_, verdict, _ := clitest.Run(t, batonProgram(), "status", "--api", server.URL, "--timeout", "1m")
	clitest.MustContain(t, verdict, "SSL_CERT_FILE")

	var stderr strings.Builder
	batonProgram().PrintError(&stderr, errors.Join(client.ErrUnavailable, context.DeadlineExceeded, x509.UnknownAuthorityError{}))
	clitest.MustContain(t, stderr.String(), "baton: the node's TLS certificate is not trusted", "SSL_CERT_FILE")
}

func TestStatusWithWrongScheme(t *testing.T) {
	secure, plain := httptest.NewTLSServer(http.NotFoundHandler()), httptest.NewServer(http.NotFoundHandler())
	defer secure.Close()
	defer plain.Close()
	for _, url := range []string{
		"http://" + secure.Listener.Addr().String(), "https://" + plain.Listener.Addr().String(),
	} {
		_, verdict, _ := clitest.Run(t, batonProgram(), "status", "--api", url, "--timeout", "1m")
		clitest.MustContain(t, verdict, "api.tls_cert")
	}
}

func TestBlockShow(t *testing.T) {
	dir, _ := cluster(t)
	zero, first, pub := signedChain(t, dir)
	signers := block.Signers{First: block.Key(pub)}
	shown := api.NewBlock(first, signers)
	url := clitest.Serve(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/v1/blocks/0":
			clitest.Reply(t, w, http.StatusOK, api.NewBlock(block.Final{Block: zero}, signers))
		case "/v1/blocks/1", "/v1/blocks/latest":
			clitest.Reply(t, w, http.StatusOK, shown)
		case "/v1/keys":
			clitest.Reply(t, w, http.StatusOK, api.NewKeys(zero.Hash(), signers))
		default:
			clitest.Reply(t, w, http.StatusNotFound,
				(&api.Error{Code: api.CodeNotFound, Message: "there is no such block yet"}).Body())
		}
	})
	genesis := filepath.Join(dir, "genesis.json")
	for _, height := range []string{"1", "latest"} {
		clitest.MustContain(t, mustSucceed(t, "block", "show", height, "--api", url, "--genesis", genesis),
			"height      1\n", first.Block.Hash().String(), "(verified)", `{"chain_id":"x"}`, hex.EncodeToString(pub))
	}
	var got api.Block
	clitest.ReadJSON(t, mustSucceed(t, "block", "show", "1", "--json", "--api", url), &got)
	if got.Hash != first.Block.Hash() || len(got.Transactions) != 1 {
		t.Errorf("block = %+v", got)
	}
	clitest.MustContain(t, mustFail(t, "block", "show", "2", "--api", url), "height 2")

	other, _ := cluster(t)
	clitest.MustContain(t, mustFail(t, "block", "show", "1", "--api", url, "--genesis",
		filepath.Join(other, "genesis.json")),
		"signature")
	clitest.MustContain(t, mustFail(t, "block", "show", "1", "--api", url, "--genesis-hash", block.Hash{1}.String()),
		"another chain")
	shown.Proposer = "node2"
	clitest.MustContain(t, mustFail(t, "block", "show", "1", "--api", url), "hash")
}

func TestBlockVerify(t *testing.T) {
	dir, conf := cluster(t)
	genesis, first, _ := signedChain(t, dir)
	data := filepath.Join(dir, "node1", "data")
	store, err := blockstore.Open(blockstore.Options{Dir: data, Logger: zerolog.Nop(), Fatal: func(err error) {
		t.Error(err)
	}})
	if err != nil {
		t.Fatal(err)
	}
	term := uint64(1)
	done := make(chan error, 1)
	store.Enqueue(blockstore.Batch{
		Append:  []*block.Block{genesis, first.Block},
		Results: []block.Result{{Height: 1, Events: first.Events}},
		Synced:  &term,
		Commit:  &blockstore.Commit{Height: 1, Hash: first.Block.Hash(), CTerm: 1, From: 1},
		Signed:  []blockstore.Signed{{Height: 1, Hash: first.Block.Hash(), Signature: first.Signature}},
	}, func(err error) { done <- err })
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	clitest.MustContain(t, mustFail(t, "block", "verify", "--config", conf), data, "stop the node first")
	if err := store.Close(); err != nil {
		t.Fatal(err)
	}

	clitest.MustContain(t, mustSucceed(t, "block", "verify", "--config", conf), data, "is valid", "1 signed")
	var got struct {
		OK           bool         `json:"ok"`
		Height       block.Height `json:"height"`
		Hash         block.Hash   `json:"hash"`
		Transactions uint64       `json:"transactions"`
		Problems     []string     `json:"problems"`
	}
	clitest.ReadJSON(t, mustSucceed(t, "block", "verify", "--json", "--data-dir", data, "--genesis",
		filepath.Join(dir, "genesis.json")), &got)
	if !got.OK || got.Height != 1 || got.Hash != first.Block.Hash() || got.Transactions != 1 || len(got.Problems) != 0 {
		t.Errorf("verify = %+v", got)
	}

	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	var out strings.Builder
	code := batonProgram().Execute(interrupted, []string{"block", "verify", "--execute", "--config", conf}, &out, &out)
	if code != 1 || !strings.Contains(out.String(), "canceled") || strings.Contains(out.String(), "corrupt") {
		t.Errorf("interrupted verify: status %d, %s", code, &out)
	}

	other, _ := cluster(t)
	clitest.MustContain(t, mustFail(t, "block", "verify", "--data-dir", data, "--genesis",
		filepath.Join(other, "genesis.json")),
		"is corrupt", "genesis", "and 1 more", "start the node")
	missing := filepath.Join(dir, "none")
	clitest.MustContain(t, mustFail(t, "block", "verify", "--data-dir", missing, "--config", conf), missing)
}
