package bridge

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bridge/bridgecluster"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestDeployWithProviders(t *testing.T) {
	rpc, err := devchain.Start(t.Context(), 10*time.Millisecond)
	noError(t, err)
	dir := cluster(t, "--listeners", "1/1", "--approvers", "2/2", "--submitters", "1")
	args := []string{
		"bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", rpc, "--key", fundedKey(t, 0),
		"--asset", "ETH=native", "--min-withdraw", "ETH=1", "--listener-rpc", "https://a.example/secret",
		"--limit", "ETH=5", "--fee", "ETH=none", "--approver-rpc",
	}
	clitest.MustContain(t, mustFail(t, append(args, "https://b.example")...), "one for each approver")
	mustSucceed(t, append(args, "https://b.example,https://c.example")...)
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

// bridgedCluster is a cluster of one processor that prunes old blocks, one listener and three approvers. It has no
// submitter.
type bridgedCluster struct {
	*localnet.Cluster
	t        *testing.T
	rpc, key string
	contract ethsig.Address
}

func startBridged(t *testing.T) *bridgedCluster {
	t.Helper()
	rpc, err := devchain.Start(t.Context(), 50*time.Millisecond)
	noError(t, err)
	dir := t.TempDir()
	b := &bridgedCluster{Cluster: localnet.NewCluster(), t: t, rpc: rpc, key: fundedKey(t, 1)}
	t.Cleanup(b.Close)
	port, err := localnet.FindPorts(t.Context(), 5)
	noError(t, err)
	noError(t, b.Init(config.Program{Name: "baton"}, os.Args[:1], provision.InitOptions{
		Out: dir, Nodes: 1, BasePort: port, Listeners: provision.KofN{K: 1, N: 1},
		Approvers: provision.KofN{K: 2, N: 3},
	}))
	link := config.Bridge{RPC: []string{rpc}, Poll: settings.Duration(50 * time.Millisecond)}
	contract, _, err := bridgecluster.Add(t.Context(), b.Cluster, config.Program{Name: "baton"}, os.Args[:1], link, devchain.Key(0))
	noError(t, err)
	b.contract = contract.Contract
	// Keep only the blocks of the checkpoints, about 1,000, however fast the machine is.
	b.Nodes[0].Env = append(b.Nodes[0].Env, "BATON_UNSAFE_RETENTION_PERIOD=1ms")
	noError(t, errors.Join(b.Nodes[0].Configure("state", "keep", 20),
		b.Nodes[0].Configure("state", "checkpoint_blocks", 50)))
	noError(t, localnet.Start(slices.Concat(b.Nodes, b.Roles)...))
	return b
}

// args formats a command line and appends the --api flag for the processor.
func (b *bridgedCluster) args(format string, values ...any) []string {
	return append(strings.Fields(fmt.Sprintf(format, values...)), "--api", b.Nodes[0].URL)
}

func (b *bridgedCluster) until(what string, ok func() bool) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.t.Context(), 3*time.Minute)
	defer cancel()
	for !ok() {
		if err := localnet.Sleep(ctx, 20*time.Millisecond); err != nil {
			b.t.Fatalf("wait until %s: %v", what, err)
		}
	}
}

// has returns a condition that holds when the processor's response for path contains text.
func (b *bridgedCluster) has(path, text string) func() bool {
	return func() bool {
		page, _ := b.Nodes[0].Get(b.t.Context(), path) // the node may not be listening yet
		return strings.Contains(string(page), text)
	}
}

// prune produces blocks until the processor has pruned its oldest blocks.
func (b *bridgedCluster) prune() {
	b.t.Helper()
	c, err := b.Client(0)
	noError(b.t, err)
	sender := c.NewSender(devchain.Key(1))
	self := chain.EVMAccount(devchain.Key(1).Address())
	for status := (api.Status{}); status.Base < 2; {
		if status.Height > 5000 {
			// A snapshot download holds the blocks for a minute.
			b.until("blocks are pruned", func() bool {
				return b.Nodes[0].GetJSON(b.t.Context(), time.Minute, "/v1/status", &status) == nil && status.Base > 1
			})
		}
		message, err := client.Transfer{To: self[:], Asset: "ETH", Amount: "1"}.Message()
		noError(b.t, err)
		_, err = sender.Send(b.t.Context(), message)
		noError(b.t, errors.Join(err, b.Nodes[0].GetJSON(b.t.Context(), time.Minute, "/v1/status", &status)))
	}
}

// A user makes a deposit. Then an approver loses its data directory and rejoins without the old blocks.
func TestBridgeForUsersAndOperators(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	b := startBridged(t)
	user := devchain.Key(1).Address()
	deposit := func(to any) []string {
		return b.args("bridge deposit --rpc %s --key %s --asset ETH --amount 100 --to %s", b.rpc, b.key, to)
	}
	for _, to := range []any{b.contract, ethsig.Address{}, strings.Repeat("ab", 32)} {
		clitest.MustContain(t, mustFail(t, deposit(to)...), "nobody can own this account")
		if to != b.contract {
			transfer := b.args("tx transfer --key %s --asset ETH --amount 1 --to %s", b.key, to)
			clitest.MustContain(t, mustFail(t, transfer...), "nobody can own this account")
		}
	}
	mustSucceed(t, deposit(user)...)
	b.until("the deposit is credited", b.has("/v1/accounts/"+user.String(), `"ETH":"100"`))
	mustSucceed(t, b.args("tx transfer --key %s --asset ETH --amount 7 --to %s", b.key, ethsig.Address{7})...)
	account, err := b.Nodes[0].Get(t.Context(), "/v1/accounts/"+ethsig.Address{7}.String())
	noError(t, err)
	clitest.MustContain(t, string(account), `"ETH":"7"`)

	approvers := b.WithRole(config.RoleApprover)
	lost := approvers[2]
	lost.Kill()
	noError(t, os.RemoveAll(lost.Data))
	b.prune()
	mustSucceed(t, "bridge", "status", "--api", approvers[0].URL) // returns once the approver has caught up
	var pin api.Status
	noError(t, approvers[0].GetJSON(t.Context(), time.Minute, "/v1/status", &pin))
	noError(t, errors.Join(lost.Configure("sync", "mode", settings.ModeFrom(pin.Height)),
		lost.Configure("sync", "pin", settings.Pin{Height: int(pin.Height), Hash: pin.TipHash.String()}), lost.Start()))
	approvers[0].Kill()
	mustSucceed(t, b.args("tx withdraw --key %s --bridge eth --asset ETH --amount 10 --to %s", b.key, ethsig.Address{8})...)
	b.until("the withdrawal is approved", b.has("/v1/bridges/eth/withdrawals/1", `"state":"approved"`))
}
