package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/libs/protoio"
	"github.com/cometbft/cometbft/proto/tendermint/privval"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

func (h *host) metrics() string {
	h.t.Helper()
	url := "http://" + h.load().Metrics + "/metrics"
	request, err := http.NewRequestWithContext(h.t.Context(), http.MethodGet, url, nil)
	must(h.t, err)
	response, err := http.DefaultClient.Do(request)
	must(h.t, err)
	defer response.Body.Close() //nolint:errcheck // only read from
	text, err := io.ReadAll(response.Body)
	must(h.t, err)
	return string(text)
}

// reports waits until the signer reports a problem with the given reason, verdict and text, and then checks that the
// problem appears in both the status command and the metrics.
func (h *host) reports(r problemReason, want verdict, text string) {
	h.t.Helper()
	h.until(string(r), func(s statusResponse) bool {
		return s.Verdict == want && slices.ContainsFunc(s.Problems, func(p problem) bool {
			return p.Reason == r && strings.Contains(p.Text, text)
		})
	})
	out, err := h.do("status")
	if v, ok := errors.AsType[*verdictError](err); !ok || v.verdict != want || !strings.Contains(out, text) {
		h.t.Errorf("%s: status ends with %v:\n%s", r, err, out)
	}
	if m := h.metrics(); !strings.Contains(m, `baton_validator_problem{reason="`+string(r)+`"} 1`) {
		h.t.Errorf("%s is not in the metrics:\n%s", r, m)
	}
}

func TestStatusReasons(t *testing.T) {
	h := newWatchedHost(t)
	node := h.node
	h.show(h.precommit(7, block(1)))
	node.prevote(t, "a later height/round/step", 6, 1)
	h.reports(reasonSilent, verdictCritical, "since the import at 7/0/3; the last request failed")
	if failed := node.vote(t, chain, vote(cmtproto.PrevoteType, 8, block(1), 100)); failed != nil { // timestamp in 1970
		t.Fatal(failed)
	}
	h.reports(reasonSilent, verdictCritical, "the node is not requesting signatures")
	node.prevote(t, "", 9, 1)
	node.prevote(t, "a different message", 9, 2)
	h.prints("OK: the validator is signing", "status")
	metrics := h.metrics()
	for _, line := range []string{
		`verdict 0`, `last_signed_height{chain="test-1"} 9`, `imported{chain="test-1"} 1`, `leader{machine="a"} 1`,
		`machines_alive 1`, `node_connected{chain="test-1",node="` + node.address() + `"} 1`,
		`requests_total{chain="test-1",reason="none",result="signed"} 2`,
		`requests_total{chain="test-1",reason="passed",result="refused"} 1`,
		`requests_total{chain="test-1",reason="conflict",result="refused"} 1`,
		`requests_total{chain="test-1",reason="no_majority",result="missed"} 0`,
		`decision_seconds_count{chain="test-1"} 2`,
	} {
		if !strings.Contains(metrics, "\nbaton_validator_"+line+"\n") {
			t.Errorf("the metrics lack %s:\n%s", line, metrics)
		}
	}
	must(t, errors.Join(node.l.Close(), node.link.Close()))
	h.reports(reasonNodeDown, verdictWarning, "no connection to the node at")

	other := ed25519.GenPrivKey()
	write(t, h.load().Chains[0].Key, keyJSON(t, other, other.PubKey()))
	node = newFakeNode(t)
	h.edit(func(c *config) { c.Chains[0].Node = node.address() })
	h.start()
	node.prevote(t, signstate.ErrKeyMismatch.Error(), 9, 1)
	if out, _ := h.do("status"); !strings.Contains(out, "0 of 1 machines can sign") {
		t.Errorf("a machine with the wrong key is counted:\n%s", out)
	}
	h.reports(reasonKeyMismatch, verdictWarning, "validator key differs")
	h.prints("key: MISSING", "export", "--out", t.TempDir())
	h.reports(reasonNotImported, verdictCritical, "exported at 9/0/2")
}

// awaitSigners waits until the signer reports that exactly these machines can sign, and that mayStop machines may stop.
func (h *host) awaitSigners(mayStop int, ids ...string) {
	h.t.Helper()
	h.until(fmt.Sprint(ids, " can sign"), func(s statusResponse) bool {
		return s.MayStop == mayStop && !slices.ContainsFunc(s.Machines, func(m machineStatus) bool {
			return m.CanSign != slices.Contains(ids, m.ID)
		})
	})
}

// retry repeats a command until its output or its error contains want. On a busy machine, the leader may change at
// any time.
func (h *host) retry(want string, args ...string) {
	h.t.Helper()
	h.until(fmt.Sprint(args, " prints ", want), func(statusResponse) bool {
		out, err := h.do(args...)
		return strings.Contains(fmt.Sprint(out, err), want)
	})
}

// stayAt requests a prevote at height, and then pings the signer so that it does not close the connection as idle.
func (n *fakeNode) stayAt(t *testing.T, height int64) (stop func()) {
	t.Helper()
	n.prevote(t, "", height, 1)
	request := &privval.Message{Sum: &privval.Message_PingRequest{PingRequest: &privval.PingRequest{}}}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for range wait.Ticks(ctx, idleTimeout/10, nil) {
			// If the connection fails, the signer reports the node as down.
			_, _ = protoio.NewDelimitedWriter(n.link).WriteMsg(request)
			_, _ = protoio.NewDelimitedReader(n.link, maxRequestBytes).ReadMsg(new(privval.Message))
		}
	})
	return func() { cancel(); wg.Wait() }
}

// Every machine counts the machines that can sign, and transfer hands over only to one of them.
func TestMachinesThatCanSign(t *testing.T) {
	t.Parallel()
	key, dir, _ := initMachines(t)
	a, nodeA := startInstalled(t, filepath.Join(dir, "m/a"))
	b, nodeB := startInstalled(t, filepath.Join(dir, "m/b"))
	c, nodeC := startInstalled(t, filepath.Join(dir, "m/c"))
	all := []*host{a, b, c}
	allVote(all...)
	a.prints("7/0/3", "import", "--force", "--state", a.state(key, chain, 7))
	stopA, stopB, stopC := nodeA.stayAt(t, 8), nodeB.stayAt(t, 8), nodeC.stayAt(t, 8)
	for _, h := range all {
		h.awaitSigners(1, "a", "b", "c")
	}
	a.retry("3 of 3 machines can sign, 1 may stop", "status")

	// The node of b stays connected, but falls behind.
	stopA()
	stopC()
	defer nodeA.stayAt(t, 9)()
	stopC = nodeC.stayAt(t, 9)
	for _, h := range all {
		h.awaitSigners(1, "a", "c")
	}
	b.retry("its nodes have not reached height/round/step 9/0/2", "status")
	c.retry("machine a is the leader", "transfer", "--to", "a")
	a.retry("machine c is the leader", "transfer")

	// Now only a has a node.
	stopB()
	stopC()
	must(t, errors.Join(nodeB.l.Close(), nodeB.link.Close(), nodeC.l.Close(), nodeC.link.Close()))
	for _, h := range all {
		h.awaitSigners(0, "a")
	}
	a.retry("WARNING: machine c cannot sign", "status")
	a.retry("1 of 3 machines can sign, none may stop", "status")
	a.retry("no other machine can sign, so a remains the leader", "transfer")
	a.retry("machine b cannot sign, so a remains the leader", "transfer", "--to", "b")
}

func TestMachinesThatMayStop(t *testing.T) {
	var (
		signing = machineStatus{Voter: true, Alive: true, CanSign: true}
		noNode  = machineStatus{Voter: true, Alive: true}
		down    = machineStatus{Voter: true}
		learner = machineStatus{Alive: true}
	)
	for _, tt := range []struct {
		machines []machineStatus
		want     int
	}{
		{[]machineStatus{signing}, 0},
		{[]machineStatus{signing, signing, down}, 0},
		{[]machineStatus{signing, signing, learner}, 0},
		{[]machineStatus{noNode, noNode, noNode}, 0},
		{[]machineStatus{signing, signing, signing, noNode, noNode}, 2},
		{[]machineStatus{signing, signing, noNode, noNode, noNode}, 1},
		{[]machineStatus{signing, signing, signing, signing, down}, 1},
	} {
		if got := machinesThatMayStop(tt.machines); got != tt.want {
			t.Errorf("%+v: %d may stop, want %d", tt.machines, got, tt.want)
		}
	}
}

func TestStateOfNewerVersion(t *testing.T) {
	key, node := ed25519.GenPrivKey(), newFakeNode(t)
	h := newHost(t, key, chainConfig{ID: chain, Node: node.address()})
	store, err := driver.OpenFileStore(h.load().DataDir)
	must(t, err)
	newer, err := driver.New(driver.Options{
		Config: h.load().raftify, Store: store, ChangeRegister: func(_, request []byte) ([]byte, error) {
			return request, nil
		},
	})
	must(t, err)
	must(t, newer.Start())
	_, err = newer.UpdateRegister(t.Context(), []byte{200})
	must(t, errors.Join(err, newer.Close(), store.Close()))

	h.start()
	h.reports(reasonUnreadable, verdictCritical, "the state has format 200")
	if out, _ := h.do("status"); strings.Contains(out, "not imported") {
		t.Error(out)
	}
	node.prevote(t, signstate.ErrVersion.Error(), 8, 1)
	h.fails(signstate.ErrVersion.Error(), "import", "--force", "--state", h.state(key, chain, 7))
}

// checkMonitoring verifies that the alert rules and the Grafana dashboard use only metrics that the signer exports,
// and that every problem reason has an alert and is explained in OPERATING.md.
func checkMonitoring(t *testing.T, metrics string) {
	t.Helper()
	rules, errRules := os.ReadFile("../../scripts/monitoring/validator-alerts.yml")
	board, errBoard := os.ReadFile("../../scripts/monitoring/validator-grafana.json")
	must(t, errors.Join(errRules, errBoard))
	for _, name := range regexp.MustCompile(`baton_validator_\w+`).FindAllString(string(rules)+string(board), -1) {
		if !regexp.MustCompile(`\n` + name + `[{ ]`).MatchString(metrics) {
			t.Errorf("there is no metric %s", name)
		}
	}
	for r := range verdicts {
		if !regexp.MustCompile(`["|]`+string(r)+`["|]`).Match(rules) || !strings.Contains(guide, "`"+string(r)+"`") {
			t.Errorf("%s has no alert, or is not in the guide", r)
		}
	}
}
