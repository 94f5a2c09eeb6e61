package main

import (
	"errors"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cometbft/cometbft/crypto/ed25519"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"

	"github.com/baton-ha/baton/node/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/driver"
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
	h.start()
	h.reports(reasonKeyMismatch, verdictWarning, "validator key differs")
	h.prints("key: MISSING", "export", "--out", t.TempDir())
	h.reports(reasonNotImported, verdictCritical, "exported at 9/0/2")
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
