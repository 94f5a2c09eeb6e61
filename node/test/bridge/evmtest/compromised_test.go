package evmtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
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
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/catchup"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// testnet is a baton chain that runs as real processes, with a bridge to go-ethereum. A payment requires two of the
// three approvers, and the contract pays at most 100 wei per day without a delay. The attacker uses the key stranger,
// and withdraws to the address fresh.
type testnet struct {
	*lab
	honest, hacked      string // paths of the two binaries
	genesis             string // path of the genesis file
	processors          []*localnet.Node
	approvers           []*localnet.Node
	listener, submitter *localnet.Node
	api                 *client.Client // a client for the processors
	all                 []*localnet.Node
	cluster             *localnet.Cluster
	changed             []string // the --last-change flag for the latest installed change
}

// thefts are the amounts of the attacker's withdrawals, which follow a withdrawal by the user. The first amount uses up
// the limit, and the second exceeds it.
var thefts = []uint64{90, 900}

// newTestnet deploys the bridge, with flags overriding the default flags. It does not start any nodes.
func newTestnet(t *testing.T, external *Node, processors int, flags ...string) *testnet {
	t.Helper()
	return newTestnetWithListeners(t, external, processors, provision.KofN{K: 1, N: 1}, flags...)
}

// newTestnetWithListeners is like newTestnet, but with a configurable listener set.
func newTestnetWithListeners(
	t *testing.T, external *Node, processors int, listeners provision.KofN, flags ...string,
) *testnet {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short")
	}
	dir := t.TempDir()
	r := &testnet{
		lab: &lab{TB: t, node: external}, genesis: filepath.Join(dir, "genesis.json"),
		honest: build(t, "./cmd/baton"), hacked: build(t, "node/test/bridge/evmtest/testdata/hacked.go"),
	}
	cluster := localnet.NewCluster()
	t.Cleanup(cluster.Close)
	port, err := localnet.FindPorts(t.Context(), processors+listeners.N+4)
	r.check(err)
	r.check(cluster.Init(config.Program{Name: "baton"}, []string{r.honest}, provision.InitOptions{
		Out: dir, ChainID: batonChain, Nodes: processors, BasePort: port,
		Listeners: listeners, Approvers: provision.KofN{K: 2, N: 3}, Submitters: 1,
	}))
	r.cluster = cluster
	r.processors = slices.Clone(cluster.Nodes)
	r.api, err = cluster.Client(0)
	r.check(err)
	payer := writeKey(t, gas)
	if !slices.ContainsFunc(flags, func(value string) bool { return strings.HasPrefix(value, "ETH=") }) {
		flags = append(flags, "--min-withdraw", "ETH=1", "--fee", "ETH=none")
	}
	r.mining(100*time.Millisecond, func() {
		r.run(append([]string{
			"bridge", "deploy", "--dir", dir, "--name", "eth", "--rpc", r.node.URL, "--key", payer,
			"--asset", "ETH=native", "--limit", "ETH=100", "--delay", "24h",
			"--finality", "latest", "--poll", "100ms",
		}, flags...)...)
	})
	g, err := config.Program{Modules: []chain.Module{ledger.Module{}}}.LoadGenesis(r.genesis)
	r.check(err)
	r.domain = ledger.Domain{
		ChainID: devchain.ChainID, Contract: ledger.Bridges(g)[0].Contract, ChainHash: contract.ChainHash(batonChain),
	}
	r.approvers = []*localnet.Node{r.role("approver1"), r.role("approver2"), r.role("approver3")}
	r.listener = r.role("listener1")
	r.submitter = r.role("submitter1")
	var key struct{ Address ethsig.Address }
	r.check(json.Unmarshal(r.run("key", "show", "--json", "--key", r.submitter.Dir+"/keys/submitter.json"), &key))
	r.send(gas, &key.Address, 1e18, 21_000, nil)
	r.all = cluster.Nodes
	return r
}

// role adds the node that is configured in the subdirectory id to the cluster.
func (r *testnet) role(id string) *localnet.Node {
	file := filepath.Join(filepath.Dir(r.genesis), id, "config.json")
	cfg, err := config.Program{Name: "baton"}.Load(file)
	r.check(err)
	return r.cluster.Add(file, "http://"+cfg.API.Listen)
}

// run runs a command with the honest binary, and returns its output.
func (r *testnet) run(args ...string) []byte {
	r.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(r.Context(), r.honest, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		r.Fatalf("%v: %v\n%s", args, err, &stderr)
	}
	return out
}

// start kills the nodes, clears their logs, and starts them with the given binary.
func (r *testnet) start(program string, nodes ...*localnet.Node) {
	r.Helper()
	localnet.Kill(nodes...)
	for _, n := range nodes {
		n.Command = []string{program, "run", "--no-supervise", "--config", n.Config}
		r.check(errors.Join(os.RemoveAll(n.Log), n.Start()))
	}
}

// restore restarts a node with the honest binary, an empty data directory and the given sync settings.
func (r *testnet) restore(n *localnet.Node, mode settings.Mode, pin settings.Pin) {
	r.Helper()
	n.Kill()
	r.check(errors.Join(os.RemoveAll(n.Data), n.Configure("sync", "mode", mode), n.Configure("sync", "pin", pin)))
	r.start(r.honest, n)
}

func (r *testnet) until(what string, ok func() bool) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.Context(), 3*time.Minute)
	defer cancel()
	for !ok() {
		if err := localnet.Sleep(ctx, 50*time.Millisecond); err != nil {
			for _, n := range r.all {
				r.Logf("%s: %s", n.ID, localnet.Tail(n.Log, 4))
			}
			r.Fatalf("wait until %s: %v", what, err)
		}
	}
}

// status returns the node's status, or the zero value if the node does not respond.
func (r *testnet) status(n *localnet.Node) (s api.Status) {
	_ = n.GetJSON(r.Context(), time.Minute, "/v1/status", &s)
	return s
}

func (r *testnet) withdraw(key *ethkey.PrivateKey, to ethsig.Address, amount uint64) {
	r.Helper()
	m := ledger.WithdrawMessage{Bridge: "eth", To: to, Asset: "ETH", Amount: chain.NewAmount(amount)}
	text, err := json.Marshal(m)
	r.check(err)
	_, err = r.api.NewSender(key).Send(r.Context(), text)
	r.check(err)
}

// useHonestly deposits 10,000 wei and withdraws 10. It returns the status of an approver.
func (r *testnet) useHonestly() api.Status {
	r.credit(user, 10_000)
	r.withdraw(user, user.Address(), 10)
	r.await(1, api.WithdrawalPaid)
	n := r.approvers[0]
	r.until(n.ID+" has blocks", func() bool { return r.status(n).Height > 0 })
	return r.status(n)
}

// hack switches the processors and the submitter to the attacker's binary. The attacker then takes the user's balance
// and withdraws it.
func (r *testnet) hack() {
	for _, n := range r.processors {
		// Keep only the blocks of the checkpoints, about 1,000, however fast the machine is.
		n.Env = append(n.Env, "BATON_UNSAFE_RETENTION_PERIOD=1ms")
		r.check(errors.Join(n.Configure("state", "keep", 20), n.Configure("state", "checkpoint_blocks", 50)))
	}
	r.listener.Kill()
	r.start(r.hacked, append(slices.Clone(r.processors), r.submitter)...)
	local := chain.EVMAccount(stranger.Address())
	message, err := client.Transfer{To: local[:], Asset: "ETH", Amount: "9000"}.Message()
	r.check(err)
	_, err = r.api.NewSender(stranger).Send(r.Context(), message)
	r.check(err)
	for _, amount := range thefts {
		r.withdraw(stranger, fresh, amount)
	}
}

// deleteBlocks produces valid blocks until every processor has pruned the blocks that contain the theft.
func (r *testnet) deleteBlocks() {
	sender := r.api.NewSender(stranger)
	to := chain.EVMAccount(fresh)
	message, err := client.Transfer{To: to[:], Asset: "ETH", Amount: "1"}.Message()
	r.check(err)
	block := func() client.Receipt {
		receipt, err := sender.Send(r.Context(), message)
		r.check(err)
		return receipt
	}
	first := block().Height
	for range 1000 {
		block()
	}
	for _, n := range r.processors {
		r.until(n.ID+" has deleted blocks", func() bool {
			block()
			return r.status(n).Base > first
		})
	}
}

// wantRefusal waits until each node has logged reason. It then checks that the attacker has obtained no approvals and
// no Ether.
func (r *testnet) wantRefusal(reason string, nodes ...*localnet.Node) {
	r.Helper()
	for _, n := range nodes {
		r.until(fmt.Sprintf("%s logs %q", n.ID, reason), func() bool {
			log, err := os.ReadFile(n.Log)
			r.check(err)
			r.wantNoTheft()
			return strings.Contains(string(log), reason)
		})
	}
}

func (r *testnet) wantNoTheft() {
	r.Helper()
	for i := range thefts {
		w, err := r.api.Withdrawal(r.Context(), "eth", uint64(2+i))
		if err != nil || w.State != api.WithdrawalOpen || w.Approvals != 0 {
			r.Fatalf("the thief's withdrawal: %+v, %v", w, err)
		}
	}
	if left := r.balance(ether, r.domain.Contract); left != "9990" {
		r.Fatalf("the contract has %s wei left", left)
	}
}

// TestHackedProcessors replaces the processors' binary with one that steals the user's funds. The approvers run the
// honest binary, and refuse to sign no matter how they are restored (B6, B13). The last step is the mutation test, on
// the same chain: if the approvers take their sync pin from the processors, the attacker gets as much as the limit
// allows (B14).
func TestHackedProcessors(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 3)
	r.start(r.honest, r.all...)
	running, second, third := r.approvers[0], r.approvers[1], r.approvers[2]
	r.mining(200*time.Millisecond, func() {
		old := r.useHonestly()
		localnet.Kill(second, third)
		r.hack()

		t.Log("the processors have all blocks")
		r.restore(second, settings.ModeBlock, settings.Pin{})
		r.restore(third, settings.ModeBlock, settings.Pin{})
		r.wantRefusal(statemachine.ErrNondeterministic.Error(), running, second, third)

		t.Log("the processors offer only a snapshot")
		r.deleteBlocks()
		r.start(r.honest, running)
		r.restore(second, settings.ModeBlock, settings.Pin{})
		r.restore(third, settings.ModeFrom(old.Height),
			settings.Pin{Height: int(old.Height), Hash: old.TipHash.String()})
		r.wantRefusal("peer has pruned blocks that this node needs", running, second)
		r.wantRefusal("above the trusted block", third)

		t.Log("an operator asks for the snapshot")
		r.restore(second, settings.ModeState, settings.Pin{})
		r.wantRefusal("an approver must not trust another node's state", second)

		t.Log("an operator takes the snapshot as a replica, and adds the role afterwards")
		tip := r.status(r.processors[0])
		r.check(second.Configure("", "roles", []string{config.RoleAPI}))
		r.restore(second, settings.ModeState, settings.Pin{})
		r.until("the replica has caught up", func() bool { return r.status(second).Height >= tip.Height })
		r.check(errors.Join(second.Configure("", "roles", []string{config.RoleApprover}),
			second.Configure("sync", "mode", settings.ModeBlock)))
		r.start(r.honest, second)
		r.wantRefusal("cannot approve withdrawals: "+catchup.ErrNotExecuted.Error(), second)

		t.Log("negative: two operators take a pin from a processor")
		pin := settings.Pin{Height: int(tip.Height), Hash: tip.TipHash.String()}
		r.restore(second, settings.ModeFrom(tip.Height), pin)
		r.restore(third, settings.ModeFrom(tip.Height), pin)
		r.until("the contract has paid one withdrawal and holds the other", func() bool {
			return r.balance(ether, fresh) != "0" && r.guardState().HeldUntil != 0
		})
		if stolen := r.balance(ether, fresh); stolen != "90" {
			t.Errorf("the thief has %s wei, want the rest of the limit", stolen)
		}
	})
}
