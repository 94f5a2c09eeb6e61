package evmtest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/launch"
)

// loseProcessor takes a backup, lets the user withdraw 5, and destroys the processor. It then restores the processor
// from the backup, passing flags to `recover start`. It returns the flags needed to read the backup.
func (r *testnet) loseProcessor(flags ...string) (backup []string) {
	r.Helper()
	node := r.processors[0]
	store, key := r.TempDir(), filepath.Join(r.TempDir(), "backup.key")
	recipient := r.run("key", "backup", "--genesis", r.genesis, "--out", key)
	r.run("config", "set", "--config", node.Config, "backup.to", store,
		"backup.recipient", strings.TrimSpace(string(recipient)))
	r.run("reload", "--config", node.Config)
	r.run("backup", "--config", node.Config)
	r.withdraw(user, fresh, 5)
	r.await(1, api.WithdrawalPaid)

	launch.Kill(r.all...)
	r.check(os.RemoveAll(node.Dir))
	backup = []string{"--from", store, "--key", key}
	files := filepath.Join(r.TempDir(), "new")
	r.run(append([]string{"restore", "--hosts", "127.0.0.1", "--out", files}, backup...)...)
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
		r.loseProcessor(from...)
		r.start(r.honest, r.all[1:]...)
		r.withdraw(user, fresh, 90)
		r.await(2, api.WithdrawalPaid)
		r.awaitBalance(user, 905)
		r.awaitMetric(r.listener, "surplus", "0")
	})
}

// All role nodes have lost their data directories, so the approvers execute the blocks in the backup. The restored
// chain lacks a withdrawal that has been paid, and reuses its ID for the next withdrawal (B22).
func TestRestoreWithoutAPayment(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	r.play(func() {
		backup := r.loseProcessor()
		for _, n := range r.all[1:] {
			r.check(os.RemoveAll(n.Data))
		}
		blocks := r.file(r.run(append([]string{"backup", "blocks"}, backup...)...))
		r.run("block", "import", "--config", r.processors[0].Config, "--in", blocks)
		r.withdraw(user, fresh, 10)
		r.withdraw(user, fresh, 20)
		r.fails("5 missing", r.command("audit")...)
		r.start(r.honest, r.all[1:]...)
		r.await(1, api.WithdrawalReturned)
		r.resolve(0, inAccount(user, 5))
		r.await(2, api.WithdrawalPaid)
		r.awaitBalance(user, 975)
		r.run(r.command("audit")...)
	})
}
