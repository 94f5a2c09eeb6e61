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
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// play starts all nodes, deposits 1000 wei for the user, and mines external blocks while f runs.
func (r *testnet) play(f func()) {
	r.start(r.honest, r.all...)
	r.mining(100*time.Millisecond, func() {
		r.credit(user, 1000)
		f()
	})
}

func accountOf(key *ethkey.PrivateKey) chain.PublicKey { return chain.EVMAccount(key.Address()) }

func (r *testnet) payIn(key *ethkey.PrivateKey, amount uint64) {
	r.Helper()
	_, err := r.client(key).Deposit(r.Context(), accountOf(key), ether, chain.NewAmount(amount))
	r.check(err)
}

// credit makes an account's first deposit, and waits until it is credited.
func (r *testnet) credit(key *ethkey.PrivateKey, amount uint64) {
	r.Helper()
	r.payIn(key, amount)
	r.awaitBalance(key, amount)
}

// awaitText waits until the node's response to a GET request for path matches pattern.
func (r *testnet) awaitText(n *localnet.Node, path, pattern string) {
	r.Helper()
	want := regexp.MustCompile("(?m)" + pattern)
	r.until(fmt.Sprintf("%s of %s has %s", path, n.ID, pattern), func() bool {
		text, _ := n.Get(r.Context(), path) // the node may not be listening yet
		return want.Match(text)
	})
}

func (r *testnet) awaitBalance(key *ethkey.PrivateKey, amount uint64) {
	r.Helper()
	r.awaitText(r.processors[0], "/v1/accounts/"+accountOf(key).String(), fmt.Sprintf(`"ETH":"%d"`, amount))
}

func (r *testnet) await(id int, state api.WithdrawalState) {
	r.Helper()
	r.awaitText(r.processors[0], fmt.Sprint("/v1/bridges/eth/withdrawals/", id), fmt.Sprintf(`"state":"%s"`, state))
}

func (r *testnet) awaitMetric(n *localnet.Node, name, value string) {
	r.Helper()
	r.awaitText(n, "/metrics", "^baton_bridge_"+name+"{.*} "+value+"$")
}

func (r *testnet) bridge() api.Bridge {
	r.Helper()
	all, err := r.api.Bridges(r.Context())
	r.check(err)
	return all.Bridges[0]
}

// command returns the arguments for a `bridge` subcommand, including the URLs of the node and the provider.
func (r *testnet) command(name string, flags ...string) []string {
	return append([]string{"bridge", name, "--api", r.processors[0].URL, "--rpc", r.node.URL}, flags...)
}

// fails checks that a command fails, and that its output contains text.
func (r *testnet) fails(text string, args ...string) {
	r.Helper()
	out, err := exec.CommandContext(r.Context(), r.honest, args...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), text) {
		r.Errorf("%v: %v, want %q in\n%s", args, err, text, out)
	}
}

// keyFile returns the path of the key that a node votes with.
func keyFile(n *localnet.Node) string {
	role := strings.Replace(strings.TrimRight(n.ID, "123"), "node", "bridge", 1)
	return filepath.Join(n.Dir, "keys", role+".json")
}

func (r *testnet) key(n *localnet.Node) *ethkey.PrivateKey {
	r.Helper()
	key, err := config.Program{}.LoadWalletKey(keyFile(n))
	r.check(err)
	return key.(*ethkey.PrivateKey)
}

// payers returns a set of nodes whose keys together can authorize a payment.
func (r *testnet) payers() []*localnet.Node {
	return []*localnet.Node{r.processors[0], r.approvers[0], r.approvers[1]}
}

// payout returns the payout ID of a withdrawal.
func (r *testnet) payout(id uint64) block.Hash {
	r.Helper()
	w, err := r.api.Withdrawal(r.Context(), "eth", id)
	r.check(err)
	return w.Payout
}

// steal uses stolen keys to make a payment to the address fresh. It needs no running node.
func (r *testnet) steal(payout block.Hash, amount uint64) {
	r.Helper()
	var keys []*ethkey.PrivateKey
	for _, n := range r.payers() {
		keys = append(keys, r.key(n))
	}
	w := ledger.Withdrawal{Payout: payout, To: fresh, Amount: chain.NewAmount(amount)}
	_, err := r.client(stranger).Call(r.Context(), contract.EncodeWithdraw(signOrder(&r.domain, w, keys...)))
	r.check(err)
}

// invent uses the listener's key to fabricate a deposit for stranger. The approvers must be down, so that the attacker
// can spend it.
func (r *testnet) invent(amount uint64) {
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

// file writes text to a temporary file, and returns its path.
func (r *testnet) file(text []byte) string {
	r.Helper()
	file := filepath.Join(r.TempDir(), "file.json")
	r.check(os.WriteFile(file, text, 0o600))
	return file
}

// inAccount returns a burn list entry for an account, in the JSON form that operators write.
func inAccount(key *ethkey.PrivateKey, amount int) string {
	return fmt.Sprintf(`{"account":"%s","asset":"ETH","amount":"%d"}`, accountOf(key), amount)
}

// members returns nodes that form a quorum of each group.
func (r *testnet) members() []*localnet.Node { return append(r.payers(), r.listener) }

// resolve makes all groups vote for a resolution with the given burn list.
func (r *testnet) resolve(earlier int, burn ...string) {
	r.Helper()
	list := r.file([]byte(`{"settle":[],"burn":[` + strings.Join(burn, ",") + `]}`))
	for _, n := range r.members() {
		r.run(r.command("resolve", "--burn", list, "--key", keyFile(n), "--prior-resolutions", strconv.Itoa(earlier))...)
	}
}

// offline returns the arguments for a `bridge` subcommand that works without a baton node.
func (r *testnet) offline(args ...string) []string {
	return slices.Concat([]string{"bridge"}, args, []string{"--genesis", r.genesis, "--rpc", r.node.URL})
}

// gasKey returns the path of a key file for an account with Ether to pay for gas.
func (r *testnet) gasKey() string { return r.file(config.EncodeWalletKey(gas)) }

// direct pauses or stops the contract, using the keys of the nodes in by.
func (r *testnet) direct(action string, by ...*localnet.Node) {
	r.Helper()
	send := r.offline("direct", action, "--key", keyFile(by[0]), "--payer", r.gasKey())
	for _, n := range by[1:] {
		signature := r.run(r.offline("direct", action, "--key", keyFile(n))...)
		send = append(send, "--signature", strings.TrimSpace(string(signature)))
	}
	r.run(send...)
}

// announce writes a change file, signs it with the keys of the nodes in by, and sends it to the contracts. It returns
// the file's path.
func (r *testnet) announce(by []*localnet.Node, flags ...string) string {
	r.Helper()
	file := filepath.Join(r.TempDir(), "change.json")
	r.run(slices.Concat(r.offline("change", "--out", file), r.changed, flags)...)
	for _, n := range by {
		r.run(r.offline("rotate", "--sets", file, "--key", keyFile(n))...)
	}
	r.run(r.offline("rotate", "--sets", file, "--payer", r.gasKey())...)
	return file
}

// installCommand returns the command that sends a change to the contracts and to the chain.
func (r *testnet) installCommand(file string) []string {
	r.Helper()
	sender := filepath.Join(r.TempDir(), "processor.json")
	r.run("key", "export-processor", "--config", r.processors[0].Config, "--out", sender)
	return r.offline("rotate", "--sets", file, "--payer", r.gasKey(), "--api", r.processors[0].URL, "--sender", sender)
}

// install waits out the delay, and installs a change that has been announced.
func (r *testnet) install(file string) {
	r.Helper()
	r.skip(24 * time.Hour)
	r.run(r.installCommand(file)...)
	r.changed = []string{"--last-change", file}
}

// change announces and installs a change, signed by two groups.
func (r *testnet) change(flags ...string) {
	r.Helper()
	r.install(r.announce([]*localnet.Node{r.processors[0], r.listener}, flags...))
}

// newPayers prepares new keys for the processor and two approvers. It returns a file for the --keys flag, and a
// function that restarts those nodes with their new keys.
func (r *testnet) newPayers() (file string, restart func()) {
	r.Helper()
	all, err := r.api.Bridges(r.Context())
	r.check(err)
	keys, err := json.Marshal(all.Keys)
	r.check(err)
	for i, n := range r.payers() {
		keys = bytes.ReplaceAll(keys, []byte(accountOf(r.key(n)).String()), []byte(accountOf(approvers[i]).String()))
	}
	return r.file(keys), func() {
		for i, n := range r.payers() {
			r.check(os.WriteFile(keyFile(n), config.EncodeWalletKey(approvers[i]), 0o600))
		}
		r.start(r.honest, r.payers()...)
		r.awaitText(r.processors[0], "/v1/bridges", `"eth"`)
	}
}

// link sets the finality and the provider URLs that nodes use for the external chain.
func (r *testnet) link(nodes []*localnet.Node, finality string, urls ...string) {
	r.Helper()
	for _, n := range nodes {
		link := map[string]any{"name": "eth", "rpc": urls, "finality": finality, "poll": "100ms"}
		r.check(n.Configure("", "bridges", []any{link}))
	}
}

// provider starts a provider that overrides the result of each request, unless result returns nil. It returns the
// provider's URL.
func (r *testnet) provider(result func(request string) any) string {
	server := httptest.NewServer(http.HandlerFunc(func(out http.ResponseWriter, in *http.Request) {
		var q struct{ ID json.RawMessage }
		body, err := io.ReadAll(in.Body)
		if err != nil || json.Unmarshal(body, &q) != nil {
			return // the client has disconnected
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
