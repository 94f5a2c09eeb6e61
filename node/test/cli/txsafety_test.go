package cli

import (
	"net/http"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/apptest"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/client"
)

// annsLedger is a real node on which ann owns 1,000.
type annsLedger struct {
	*apptest.Cluster
	t       *testing.T
	keyFile string
}

func newAnnsLedger(t *testing.T) annsLedger {
	t.Helper()
	c := apptest.NewCluster(t, 1, chain.Ledger(), apptest.Options{Balances: apptest.Balances{"ann": {"native": 1000}}})
	file := filepath.Join(t.TempDir(), "ann.json")
	if err := config.WriteKey(file, apptest.Key("ann")); err != nil {
		t.Fatal(err)
	}
	return annsLedger{c, t, file}
}

// transfer returns the arguments of a command that pays 100.
func (l annsLedger) transfer(api string, to chain.PublicKey, more ...string) []string {
	return append([]string{
		"tx", "transfer", "--api", api, "--key", l.keyFile, "--to", to.String(), "--amount", "100",
	}, more...)
}

func (l annsLedger) wantBalance(of chain.PublicKey, want string) {
	l.t.Helper()
	if account, err := l.Client().Account(l.t.Context(), of[:]); err != nil || account.Balances["native"] != want {
		l.t.Errorf("%s has %v, want %q: %v", of, account.Balances, want, err)
	}
}

// The command that the refusal prints pays once, even if it is repeated after a lost response.
func TestRepeatAfterUnknownOutcomePaysOnce(t *testing.T) {
	t.Parallel()
	l, bob := newAnnsLedger(t), apptest.Account("bob")
	node, _ := url.Parse(l.URL(0))
	var lossy atomic.Bool
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(node) }}
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method == http.MethodPost && lossy.Load() {
			r.StatusCode, r.Body, r.ContentLength, r.Header = http.StatusBadGateway, http.NoBody, 0, nil
		}
		return nil
	}
	token := filepath.Join(t.TempDir(), "token")
	mustSucceed(t, "token", "issue", "--name", "shop", "--scopes", "submit,read", "--out", token)
	refusal := mustFail(t, l.transfer(clitest.Serve(t, proxy.ServeHTTP), bob, "--token", "file:"+token)...)
	l.wantBalance(bob, "")
	corrected := regexp.MustCompile("`baton (.*)`").FindStringSubmatch(refusal)
	if corrected == nil {
		t.Fatalf("the refusal contains no command: %s", refusal)
	}
	args := strings.Fields(corrected[1])
	lossy.Store(true)
	status, _, stderr := clitest.Run(t, batonProgram(), append(args, "--timeout", "1s")...)
	if status != exitUnknownOutcome {
		t.Errorf("status %d, want an unknown outcome: %s", status, stderr)
	}
	lossy.Store(false)
	mustSucceed(t, args...)
	l.wantBalance(bob, "100")
}

func TestRealClusterRequiresIdempotencyKey(t *testing.T) {
	file, _ := newKeyFile(t)
	node := &fakeNode{t: t, response: final(t)}
	local := clitest.Serve(t, node.serve)
	tokenFile := filepath.Join(t.TempDir(), "token")
	mustSucceed(t, "token", "issue", "--name", "shop", "--scopes", "submit,read", "--out", tokenFile)
	token, err := batonProgram().Token("file:" + tokenFile)
	if err != nil {
		t.Fatal(err)
	}
	// Linux delivers connections to this address locally, but it is not a loopback address.
	remote := strings.Replace(closedURL(), "127.0.0.1", "0.0.0.0", 1)
	send := func(more ...string) []string { return append([]string{"tx", "send", "--key", file}, more...) }
	const note = `{"type": "note"}`
	for _, tt := range []struct {
		args []string
		want string
	}{
		{send("--api", local+","+remote, "--message", note), "--message '" + note + "' --idempotency-key "},
		{send("--api", local, "--message", note, "--token", token), "--token TOKEN --idempotency-key "},
		{send("--api", local, "--message", note, "--token="+token), "--token TOKEN --idempotency-key "},
		{send("--api", local, "--message", note+"\n", "--token", token), "add `--idempotency-key "},
	} {
		if got := mustFail(t, tt.args...); !strings.Contains(got, tt.want) || settings.ContainsSecret(got) {
			t.Errorf("got %s, want %q and no token", got, tt.want)
		}
	}
	t.Setenv("BATON_TOKEN", token)
	clitest.MustContain(t, mustFail(t, send("--api", local, "--message", note)...), "--idempotency-key ")
	if len(node.txs) > 0 {
		t.Errorf("sent %s", node.txs[0].Payload)
	}
	// Repeating these commands is harmless.
	mustSucceed(t, send("--api", local, "--message", note, "--nonce", "7")...)
	mustSucceed(t, "tx", "set-threshold", "--api", local, "--key", file, "--threshold", "1")
}

func TestWhiteSpaceAroundKeyPaysOnce(t *testing.T) {
	t.Parallel()
	l, bob, cy := newAnnsLedger(t), apptest.Account("bob"), apptest.Account("cy")
	longest := strings.Repeat("k", 64)
	for _, key := range []string{"order-17", "order-17\r", "order-17 ", "\ufefforder-17\r", longest + "\r", longest} {
		mustSucceed(t, l.transfer(l.URL(0), bob, "--idempotency-key", key)...)
	}
	for key, want := range map[string]string{"order-17\r": "key_used", "\r": "only white space"} {
		clitest.MustContain(t, mustFail(t, l.transfer(l.URL(0), bob, "--idempotency-key", key, "--dry-run")...), want)
	}
	mustFail(t, l.transfer(l.URL(0), bob, "--idempotency-key", "\r")...)
	l.wantBalance(bob, "200")

	// Earlier releases stored the key exactly, and the libraries still do.
	if _, err := l.Sender("ann").Transfer(t.Context(), "old\r", client.Transfer{To: cy[:], Amount: "100"}); err != nil {
		t.Fatal(err)
	}
	mustSucceed(t, l.transfer(l.URL(0), cy, "--idempotency-key", "old\r")...)
	l.wantBalance(cy, "100")
}

func TestTransferRefusesReceiverWithoutOwner(t *testing.T) {
	t.Parallel()
	l := newAnnsLedger(t)
	typo := apptest.Account("bob")
	for typo.CheckOwner() == nil {
		typo[0]++
	}
	wallet := chain.EVMAccount([20]byte{1}) // this chain has no bridge
	for _, args := range [][]string{
		l.transfer(l.URL(0), typo),
		l.transfer(l.URL(0), typo, "--idempotency-key", "order"),
		l.transfer(l.URL(0), typo, "--save", filepath.Join(t.TempDir(), "tx.json")),
		l.transfer(l.URL(0), wallet),
	} {
		clitest.MustContain(t, mustFail(t, args...), chain.ErrNoOwner.Error())
	}
	l.wantBalance(typo, "")

	till := chain.ModuleAccount("shop", "till")
	mustSucceed(t, "tx", "send", "--api", l.URL(0), "--key", l.keyFile, "--message",
		`{"type":"transfer","to":"`+till.String()+`","asset":"native","amount":"1"}`)
	mustSucceed(t, l.transfer(l.URL(0), till)...)
	l.wantBalance(till, "101")

	failing := clitest.Serve(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	for _, to := range []chain.PublicKey{till, wallet} {
		got := mustFail(t, l.transfer(failing, to, "--timeout", "100ms")...)
		if !strings.Contains(got, "check the receiver") || strings.Contains(got, chain.ErrNoOwner.Error()) {
			t.Errorf("a failed lookup is reported as: %s", got)
		}
	}
}
