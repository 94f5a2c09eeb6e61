package evmtest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// keyedOrder returns the command with which the user withdraws 50 of an asset to payee, always under the same key.
func (r *testnet) keyedOrder(asset string, flags ...string) []string {
	return append([]string{
		"tx", "withdraw", "--api", r.processors[0].URL, "--key", r.file(config.EncodeWalletKey(user)), "--bridge", "eth",
		"--asset", asset, "--amount", "50", "--to", payee.String(), "--idempotency-key", "order-1", "--timeout", "3m",
	}, flags...)
}

// loseProcessor takes a backup, waits until the user's keyed order is paid, and destroys the processor. It then
// restores the processor to the state before the order, passing flags to `recover start`. With rollback, the store also
// contains the order's block. It returns the flags needed to read the backup.
func (r *testnet) loseProcessor(asset string, rollback bool, flags ...string) (backup []string) {
	r.Helper()
	node := r.processors[0]
	store, key := r.TempDir(), filepath.Join(r.TempDir(), "backup.key")
	recipient := r.run("key", "backup", "--genesis", r.genesis, "--out", key)
	r.run("config", "set", "--config", node.Config, "backup.to", store,
		"backup.recipient", strings.TrimSpace(string(recipient)))
	r.run("reload", "--config", node.Config)
	r.run("backup", "--config", node.Config)
	before, err := r.api.Bridges(r.Context())
	r.check(err)
	r.run(r.keyedOrder(asset, "--wait")...)
	backup = []string{"--from", store, "--key", key}
	var to []string
	if rollback {
		r.run("backup", "--config", node.Config)
		to = []string{"--to", fmt.Sprint(before.Height)}
	}

	localnet.Kill(r.all...)
	r.check(os.RemoveAll(node.Dir))
	files := filepath.Join(r.TempDir(), "new")
	out := r.run(slices.Concat([]string{"restore", "--hosts", "127.0.0.1", "--out", files, "--json"}, backup, to)...)
	if !strings.Contains(string(out), "withdrawals stopped") {
		r.Errorf("restore does not mention the bridge: %s", out)
	}
	r.check(os.Rename(filepath.Join(files, node.ID), node.Dir))
	r.run(append([]string{
		"recover", "start", "--config", node.Config, "--chain-id", batonChain,
		"--restored", filepath.Join(files, "restored"),
	}, flags...)...)
	r.start(r.honest, node)
	r.awaitText(node, "/v1/bridges", `"eth"`)
	return backup
}

// The role nodes keep their data directories, and the recovery reads them. The withdrawal that the backup lacks is
// therefore recovered, and the approvers continue without needing old blocks.
func TestRestoreWithTheApprovers(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	r.play(func() {
		var from []string
		for _, n := range r.all[1:] {
			r.awaitText(n, "/v1/accounts/"+accountOf(user).String(), `"ETH":"1000"`)
			// loseProcessor kills this node, which may lose its unsynced blocks, and `recover start` refuses a
			// directory without blocks. Restart the node gracefully to flush the deposit's block.
			_, err := n.Terminate(r.Context(), time.Minute)
			r.check(err)
			r.start(r.honest, n)
			from = append(from, "--from", n.Data)
		}
		r.loseProcessor("ETH", false, from...)
		r.start(r.honest, r.all[1:]...)
		r.withdraw(user, fresh, 45)
		r.await(2, api.WithdrawalPaid)
		r.awaitBalance(user, 905)
		r.awaitMetric(r.listener, "surplus", "0")
	})
}

// A keyed order is paid, its block is lost together with the role nodes' data, and the service repeats it. The order is
// paid once and debited once, and another customer's withdrawal is paid too (B24 to B26).
func TestOrderIsPaidOnce(t *testing.T) {
	other := func(r *testnet) { r.withdraw(stranger, fresh, 7) }
	catchUp := func(r *testnet) {
		r.start(r.honest, r.all[1:]...)
		r.until("the payout is attested", func() bool { return len(r.bridge().Unmatched) == 1 })
		other(r)
	}
	for _, c := range []struct {
		name, asset string
		rollback    bool
		before      func(r *testnet) // runs before the order is repeated
		after       func(r *testnet)
	}{
		{name: "vote", asset: "ETH", rollback: true, before: catchUp}, // the repeat makes the vote unnecessary
		{name: "token", asset: "T", rollback: true, before: catchUp},
		{name: "total loss", asset: "ETH", before: catchUp},
		{
			name: "race", asset: "ETH", rollback: true,
			before: func(r *testnet) {
				r.start(r.honest, append(slices.Clone(r.approvers), r.submitter)...)
				other(r)
			},
			after: func(r *testnet) {
				r.await(2, api.WithdrawalApproved)
				r.start(r.honest, r.listener)
			},
		},
		{
			name: "final", asset: "ETH", rollback: true,
			before: func(r *testnet) {
				r.link([]*localnet.Node{r.listener}, "5000", r.node.URL)
				r.start(r.honest, r.all[1:]...)
				other(r)
			},
			after: func(r *testnet) {
				r.await(2, api.WithdrawalApproved)
				r.link([]*localnet.Node{r.listener}, "latest", r.node.URL)
				r.start(r.honest, r.listener)
			},
		},
		{name: "burn", asset: "ETH", rollback: true, before: func(r *testnet) {
			catchUp(r)
			vote := func(n *localnet.Node, settle string) []string {
				list := r.file([]byte(`{"burn":[` + inAccount(user, 50) + `]` + settle + `}`))
				return r.command("resolve", "--burn", list, "--key", keyFile(n))
			}
			payout := r.bridge().Unmatched[0].String()
			r.fails(payout, vote(r.listener, "")...)
			for _, n := range r.members() {
				r.run(vote(n, `,"settle":["`+payout+`"]`)...)
			}
			r.awaitBalance(user, 950)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTestnet(t, startNode(t, Current), 1, tokenFlags("T", devchain.Token)...)
			r.play(func() {
				r.credit(stranger, 100)
				token, received := ether, "50"
				if c.asset == "T" {
					token, received = devchain.Token, "48" // after the fee
					r.depositToken(token)
					r.awaitAsset("T", 1000)
				}
				backup := r.loseProcessor(c.asset, c.rollback, "--force", "bridge")
				for _, n := range r.all[1:] {
					r.check(os.RemoveAll(n.Data))
				}
				blocks := r.file(r.run(append([]string{"backup", "blocks"}, backup...)...))
				r.run("block", "import", "--config", r.processors[0].Config, "--in", blocks)
				c.before(r)
				r.run(r.keyedOrder(c.asset)...)
				if c.after != nil {
					c.after(r)
				}
				r.run(r.keyedOrder(c.asset, "--wait")...)
				r.await(1, api.WithdrawalPaid)
				r.awaitAsset(c.asset, 950)
				r.run(r.command("audit")...)
				got, b := r.balance(token, payee), r.bridge()
				if got != received || r.balance(ether, fresh) != "7" || b.Stopped || len(b.Unmatched) > 0 {
					t.Errorf("the receiver has %s, want %s; bridge: %+v", got, received, b)
				}
			})
		})
	}
}
