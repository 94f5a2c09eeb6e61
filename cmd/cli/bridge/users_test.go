package bridge

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/cmd/cli/internal/clitest"
	"github.com/baton-ha/baton/cmd/launch"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/settings"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestSameProvider(t *testing.T) {
	for pair, same := range map[[2]string]bool{
		{"https://a.example/v3/one", "http://A.example.:8545/v3/two"}: true,
		{"https://one.eth.a.example", "https://two.a.example"}:        true,
		{"http://10.0.0.7:8545", "http://[::ffff:10.0.0.7]:8546"}:     true,
		{"https://rpc.a.example", "https://rpc.b.example"}:            false,
		{"http://10.0.0.7", "http://10.1.0.7"}:                        false,
		{"http://127.0.0.1:8545", "http://127.0.0.1:8545"}:            false,
		{"http://localhost", "http://localhost"}:                      false,
		{"http://[::1]", "http://[::1]"}:                              false,
	} {
		f := providerFlags{approver: []string{"https://c.example", pair[1]}}
		if _, err := f.byRole(pair[:1], 1, 2); (err != nil) != same {
			t.Errorf("%v: %v", pair, err)
		}
		f.same = true
		if _, err := f.byRole(pair[:1], 1, 2); err != nil {
			t.Errorf("%v with the flag: %v", pair, err)
		}
	}
}

func TestDeployWithProviders(t *testing.T) {
	rpc, err := launch.ServeDevchain(t.Context(), 10*time.Millisecond)
	noError(t, err)
	dir := cluster(t, "--listeners", "1/1", "--approvers", "2/2", "--submitters", "1")
	keys := t.TempDir()
	noError(t, writeDevKeys(keys))
	args := []string{
		"bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", rpc, "--key", filepath.Join(keys, "account0.json"),
		"--asset", "ETH=native", "--min-withdraw", "ETH=1", "--listener-rpc", "https://a.example/secret",
		"--limit", "ETH=5", "--fee", "ETH=none", "--approver-rpc",
	}
	text := refused(t, append(args, "https://b.example,https://eu.a.example")...)
	if clitest.MustHave(t, text, "both use the provider a.example"); strings.Contains(text, "secret") {
		t.Errorf("the error has the path: %s", text)
	}
	clitest.MustHave(t, refused(t, append(args, "https://b.example")...), "one for each approver")
	clitest.MustHave(t, refused(t, append(args, "https://b.example,https://b.example")...), "approver1 and approver2")
	good(t, append(args, "https://b.example,https://c.example")...)
	for id, want := range map[string]string{
		"listener1": "https://a.example/secret", "approver1": "https://b.example", "approver2": "https://c.example",
		"submitter1": rpc,
	} {
		cfg, err := batonProgram().Load(filepath.Join(dir, id, "config.json"))
		noError(t, err)
		if got := cfg.Bridges[0].RPC; !slices.Equal(got, []string{want}) {
			t.Errorf("%s uses %v", id, got)
		}
	}
}

// bridged is a processor that deletes old blocks, with a listener and three approvers. It has no submitter.
type bridged struct {
	*launch.Cluster
	t        *testing.T
	rpc, key string
	contract ethsig.Address
}

func startBridged(t *testing.T) *bridged {
	t.Helper()
	rpc, err := launch.ServeDevchain(t.Context(), 50*time.Millisecond)
	noError(t, err)
	keys := t.TempDir()
	dir := t.TempDir()
	noError(t, writeDevKeys(keys))
	b := &bridged{Cluster: launch.NewCluster(), t: t, rpc: rpc, key: filepath.Join(keys, "account1.json")}
	t.Cleanup(b.Close)
	port, err := launch.FindPorts(t.Context(), 5)
	noError(t, err)
	noError(t, b.Init(config.Program{Name: "baton"}, os.Args[:1], config.InitOptions{
		Out: dir, Nodes: 1, BasePort: port, Listeners: config.KofN{K: 1, N: 1}, Approvers: config.KofN{K: 2, N: 3},
	}))
	link := config.Bridge{RPC: []string{rpc}, Poll: settings.Duration(50 * time.Millisecond)}
	contract, _, err := b.AddBridge(t.Context(), config.Program{Name: "baton"}, os.Args[:1], link, devchain.Key(0))
	noError(t, err)
	b.contract = contract.Contract
	noError(t, errors.Join(b.Nodes[0].Configure("retention", "blocks", 1000),
		b.Nodes[0].Configure("state", "checkpoint_blocks", 50)))
	noError(t, launch.Start(slices.Concat(b.Nodes, b.Roles)...))
	return b
}

// args returns a command with the processor's API.
func (b *bridged) args(format string, values ...any) []string {
	return append(strings.Fields(fmt.Sprintf(format, values...)), "--api", b.Nodes[0].URL)
}

func (b *bridged) until(what string, ok func() bool) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), 3*time.Minute)
	defer cancel()
	for !ok() {
		if err := launch.Sleep(ctx, 20*time.Millisecond); err != nil {
			b.t.Fatalf("wait until %s: %v", what, err)
		}
	}
}

// withdraw opens withdrawal id, and returns the command that relays it when it is approved.
func (b *bridged) withdraw(id int, to ethsig.Address) []string {
	b.t.Helper()
	good(b.t, b.args("tx withdraw --key %s --bridge eth --asset ETH --amount 10 --to %s", b.key, to)...)
	b.until("it is approved", func() bool {
		return strings.Contains(good(b.t, b.args("bridge show %d", id)...), "is approved")
	})
	return b.args("bridge relay --rpc %s --key %s --id %d", b.rpc, b.key, id)
}

// prune makes blocks until the processor has deleted the first ones.
func (b *bridged) prune() {
	b.t.Helper()
	c, err := b.Client(0)
	noError(b.t, err)
	sender := c.NewSender(devchain.Key(1))
	self := chain.EVMAccount(devchain.Key(1).Address())
	for status := (api.Status{}); status.Base < 2; {
		if status.Height > 5000 {
			b.t.Fatal("no block is deleted")
		}
		_, err := sender.Transfer(b.t.Context(), client.Transfer{To: self[:], Asset: "ETH", Amount: "1"})
		noError(b.t, errors.Join(err, b.Nodes[0].GetJSON(b.t.Context(), time.Minute, "/v1/status", &status)))
	}
}

// A user follows a deposit and two withdrawals. Then an approver loses its directory, and comes back without old
// blocks.
func TestBridgeForUsersAndOperators(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	b := startBridged(t)
	hash := regexp.MustCompile(`0x[0-9a-f]{64}`)
	user := devchain.Key(1).Address()
	deposit := func(to any) []string {
		return b.args("bridge deposit --rpc %s --key %s --asset ETH --amount 100 --to %s", b.rpc, b.key, to)
	}
	for _, to := range []any{b.contract, ethsig.Address{}, strings.Repeat("ab", 32)} {
		clitest.MustHave(t, refused(t, deposit(to)...), "nobody can own this account")
		if to != b.contract {
			transfer := b.args("tx transfer --key %s --asset ETH --amount 1 --to %s", b.key, to)
			clitest.MustHave(t, refused(t, transfer...), "nobody can own this account")
		}
	}
	tx := hash.FindString(good(t, deposit(user)...))
	clitest.MustHave(t, good(t, b.args("bridge show %s --rpc %s --follow", tx, b.rpc)...), "is credited: 100 ETH")
	listener := b.WithRole(config.RoleListener)[0]
	clitest.MustHave(t, good(t, "bridge", "show", tx, "--api", listener.URL), "is credited: 100 ETH")
	clitest.MustHave(t, refused(t, b.args("bridge show %s", tx)...), "ask a listener")
	good(t, b.args("tx transfer --key %s --asset ETH --amount 7 --to %s", b.key, ethsig.Address{7})...)
	account, err := b.Nodes[0].Get(t.Context(), "/v1/accounts/"+ethsig.Address{7}.String())
	noError(t, err)
	clitest.MustHave(t, string(account), `"ETH":"7"`)

	paid := good(t, b.withdraw(1, ethsig.Address{8})...)
	clitest.MustHave(t, paid, "withdrawal 1 is paid by transaction 0x")
	clitest.MustHave(t, good(t, b.args("bridge show 1 --rpc %s --follow", b.rpc)...), "is paid", hash.FindString(paid))
	clitest.MustHave(t, good(t, "bridge", "show", "1", "--api", listener.URL), "is paid", hash.FindString(paid))
	clitest.MustHave(t, refused(t, b.withdraw(2, devchain.Token)...), "withdrawal 2 is not paid") // it takes no Ether
	code, out, _ := clitest.Run(t, batonProgram(), b.args("bridge show 2 --follow")...)
	if code != 1 || !strings.Contains(out, "is returned") {
		t.Errorf("status %d: %s", code, out)
	}

	approvers := b.WithRole(config.RoleApprover)
	lost := approvers[2]
	lost.Kill()
	noError(t, os.RemoveAll(lost.Data))
	b.prune()
	pinOf := func(nodes ...*launch.Node) []string {
		genesis := filepath.Join(lost.Dir, "..", "genesis.json")
		urls := nodes[0].URL + "," + nodes[1].URL
		return []string{"bridge", "pin", "--genesis", genesis, "--first-keys", "--json", "--api", urls}
	}
	if code, out, _ := clitest.Run(t, batonProgram(), pinOf(approvers[0], b.Nodes[0])...); code == 0 {
		t.Fatalf("one approver and a processor have agreed on %s", out)
	}
	for _, a := range approvers[:2] {
		good(t, "bridge", "status", "--api", a.URL) // it answers when it has all blocks
	}
	var pin bridge.Pin
	clitest.ReadJSON(t, good(t, pinOf(approvers...)...), &pin)
	noError(t, errors.Join(lost.Configure("sync", "mode", settings.ModeFrom(pin.Height)),
		lost.Configure("sync", "pin", settings.Pin{Height: int(pin.Height), Hash: pin.Hash.String()}), lost.Start()))
	approvers[0].Kill()
	clitest.MustHave(t, good(t, b.withdraw(3, ethsig.Address{8})...), "withdrawal 3 is paid")
}
