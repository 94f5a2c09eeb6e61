package evmtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// play starts all nodes, credits 1000 wei to the user, and makes external blocks while f runs.
func (r *raid) play(f func()) {
	r.start(r.honest, r.all...)
	r.mining(100*time.Millisecond, func() {
		r.credit(user, 1000)
		f()
	})
}

func accountOf(key *ethsig.PrivateKey) chain.PublicKey { return chain.EVMAccount(key.Address()) }

func (r *raid) payIn(key *ethsig.PrivateKey, amount uint64) {
	r.Helper()
	_, err := r.client(key).Deposit(r.Context(), accountOf(key), ether, chain.NewAmount(amount))
	r.check(err)
}

// credit makes the first deposit of an account, and waits for it.
func (r *raid) credit(key *ethsig.PrivateKey, amount uint64) {
	r.Helper()
	r.payIn(key, amount)
	r.awaitBalance(key, amount)
}

// awaitText waits until a page of a node matches.
func (r *raid) awaitText(n *launch.Node, path, pattern string) {
	r.Helper()
	want := regexp.MustCompile("(?m)" + pattern)
	r.until(fmt.Sprintf("%s of %s has %s", path, n.ID, pattern), func() bool {
		text, _ := n.Get(r.Context(), path) // it may not listen yet
		return want.Match(text)
	})
}

func (r *raid) awaitBalance(key *ethsig.PrivateKey, amount uint64) {
	r.Helper()
	r.awaitText(r.processors[0], "/v1/accounts/"+accountOf(key).String(), fmt.Sprintf(`"ETH":"%d"`, amount))
}

func (r *raid) await(id int, state api.WithdrawalState) {
	r.Helper()
	r.awaitText(r.processors[0], fmt.Sprint("/v1/bridges/eth/withdrawals/", id), fmt.Sprintf(`"state":"%s"`, state))
}

func (r *raid) awaitMetric(n *launch.Node, name, value string) {
	r.Helper()
	r.awaitText(n, "/metrics", "^baton_bridge_"+name+"{.*} "+value+"$")
}

func (r *raid) bridge() api.Bridge {
	r.Helper()
	all, err := r.api.Bridges(r.Context())
	r.check(err)
	return all.Bridges[0]
}

// command returns a command of bridge with the node and the provider.
func (r *raid) command(name string, flags ...string) []string {
	return append([]string{"bridge", name, "--api", r.processors[0].URL, "--rpc", r.node.URL}, flags...)
}

// fails requires that a command fails with a text.
func (r *raid) fails(text string, args ...string) {
	r.Helper()
	out, err := exec.CommandContext(r.Context(), r.honest, args...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), text) {
		r.Errorf("%v: %v, want %q in\n%s", args, err, text, out)
	}
}

// keyFile returns the file of the key with which a node votes.
func keyFile(n *launch.Node) string {
	role := strings.Replace(strings.TrimRight(n.ID, "123"), "node", "bridge", 1)
	return filepath.Join(n.Dir, "keys", role+".json")
}

func (r *raid) key(n *launch.Node) *ethsig.PrivateKey {
	r.Helper()
	key, err := config.Program{}.LoadWalletKey(keyFile(n))
	r.check(err)
	return key
}

// payers returns the nodes whose keys are enough for a payment.
func (r *raid) payers() []*launch.Node {
	return []*launch.Node{r.processors[0], r.approvers[0], r.approvers[1]}
}

// steal sends a payment to fresh with stolen keys.
func (r *raid) steal(id, amount uint64) {
	r.Helper()
	var keys []*ethsig.PrivateKey
	for _, n := range r.payers() {
		keys = append(keys, r.key(n))
	}
	_, err := r.client(stranger).Call(r.Context(), contract.Withdraw(r.order(id, ether, fresh, amount, keys...)))
	r.check(err)
}

// invent credits a deposit to stranger with the listener's key. The approvers must be down, so that the thief can
// spend it.
func (r *raid) invent(amount uint64) {
	r.Helper()
	r.listener.Kill()
	b := r.bridge()
	text, err := json.Marshal(ledger.AttestMessage{Bridge: "eth", Events: []ledger.Event{{
		ID: b.Events + 1, At: b.At, Kind: ledger.KindDeposit, Account: accountOf(stranger),
		Amount: chain.NewAmount(amount),
	}}})
	r.check(err)
	_, err = r.api.NewSender(r.key(r.listener)).Send(r.Context(), text)
	r.check(err)
}

// plan writes the plan of `bridge resolve`, and returns the file.
func (r *raid) plan(loss *ethsig.PrivateKey) string {
	r.Helper()
	file := filepath.Join(r.TempDir(), "plan.json")
	r.run(r.command("resolve", "--plan", file, "--loss-account", loss.Address().String())...)
	return file
}

func (r *raid) decide(plan string, earlier int) {
	r.Helper()
	for _, n := range append(r.payers(), r.listener) {
		r.run(r.command("resolve", "--plan", plan, "--key", keyFile(n), "--earlier", strconv.Itoa(earlier))...)
	}
}

// replacePayers gives the processor and two approvers new keys.
func (r *raid) replacePayers() {
	r.Helper()
	all, err := r.api.Bridges(r.Context())
	r.check(err)
	sets, err := json.Marshal(all.Keys)
	r.check(err)
	keys := map[*launch.Node]*ethsig.PrivateKey{}
	for i, n := range r.payers() {
		keys[n] = approvers[i]
		sets = bytes.ReplaceAll(sets, []byte(accountOf(r.key(n)).String()), []byte(accountOf(keys[n]).String()))
	}
	file := filepath.Join(r.TempDir(), "sets.json")
	r.check(os.WriteFile(file, sets, 0o600))
	for _, n := range []*launch.Node{r.processors[0], r.listener} {
		r.run(r.command("rotate", "--genesis", r.genesis, "--sets", file, "--key", keyFile(n))...)
	}
	r.until("both chains have the keys", func() bool {
		now, err := r.api.Bridges(r.Context())
		return err == nil && now.Version == 2 && now.Bridges[0].Version == 2
	})
	for n, key := range keys {
		r.check(os.WriteFile(keyFile(n), config.EncodeWalletKey(key), 0o600))
	}
	r.start(r.honest, r.payers()...)
	r.awaitText(r.processors[0], "/v1/bridges", `"eth"`)
}

// link changes the way of nodes to the external chain.
func (r *raid) link(nodes []*launch.Node, finality string, urls ...string) {
	r.Helper()
	for _, n := range nodes {
		link := map[string]any{"name": "eth", "rpc": urls, "finality": finality, "poll": "100ms"}
		r.check(n.Configure("", "bridges", []any{link}))
	}
}

// provider returns the URL of a provider that replaces the result of a request, unless result returns nil.
func (r *raid) provider(result func(request string) any) string {
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		var q struct{ ID json.RawMessage }
		body, err := io.ReadAll(in.Body)
		if err != nil || json.Unmarshal(body, &q) != nil {
			return // the client has gone
		}
		if v := result(string(body)); v != nil {
			_ = json.NewEncoder(out).Encode(map[string]any{"id": q.ID, "result": v})
			return
		}
		in.Body = io.NopCloser(bytes.NewReader(body))
		r.node.ServeHTTP(out, in)
	}))
	r.Cleanup(server.Close)
	return server.URL
}
