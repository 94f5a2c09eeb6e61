package bridge

import (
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
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

func copyDir(t *testing.T, dir string) string {
	t.Helper()
	copied := filepath.Join(t.TempDir(), "copy")
	noError(t, exec.CommandContext(t.Context(), "cp", "-a", dir, copied).Run())
	return copied
}

// Two of three approvers have signed a withdrawal that the backup lacks. The third approver was down, so its directory
// alone does not contain the withdrawal.
func TestRestoreRequiresApprovers(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	b := startBridged(t)
	node, user := b.Nodes[0], devchain.Key(1).Address()
	approvers, listener := b.WithRole(config.RoleApprover), b.WithRole(config.RoleListener)[0]
	mustSucceed(t, b.args("bridge deposit --rpc %s --key %s --asset ETH --amount 100 --to %s", b.rpc, b.key, user)...)
	b.until("the deposit is credited", b.has("/v1/accounts/"+user.String(), `"ETH":"100"`))
	for _, n := range b.Roles {
		b.until(n.ID+" has the deposit", func() bool {
			page, _ := n.Get(t.Context(), "/v1/accounts/"+user.String())
			owner, _, _ := roles.ReadOwner(n.Data)
			return strings.Contains(string(page), `"ETH":"100"`) && (owner != "") == (n != listener)
		})
	}
	store, key := t.TempDir(), filepath.Join(t.TempDir(), "backup.key")
	recipient := mustSucceed(t, "key", "backup", "--genesis", node.Dir+"/../genesis.json", "--out", key)
	mustSucceed(t, "config", "set", "--config", node.Config, "backup.to", store, "backup.recipient",
		strings.TrimSpace(recipient))
	mustSucceed(t, "reload", "--config", node.Config)
	mustSucceed(t, "backup", "--config", node.Config)
	var saved api.Status
	noError(t, node.GetJSON(t.Context(), time.Minute, "/v1/status", &saved))
	for _, n := range []*localnet.Node{approvers[0], listener} {
		_, err := n.Terminate(t.Context(), time.Minute)
		noError(t, err)
	}
	withdraw := b.args("tx withdraw --key %s --bridge eth --asset ETH --amount 40 --to %s", b.key, ethsig.Address{8})
	mustSucceed(t, withdraw...)
	b.until("the withdrawal is approved", b.has("/v1/bridges/eth/withdrawals/1", `"state":"approved"`))
	localnet.Kill(slices.Concat(b.Nodes, b.Roles)...)

	// Recovering from the processor's own disk also needs the approvers, and a refusal leaves the node able to start.
	fromDisk := []string{"recover", "start", "--config", node.Config, "--chain-id", b.Genesis.ChainID}
	clitest.MustContain(t, mustFail(t, fromDisk...), "2 of the 3 approvers", "include 0", "--force bridge")
	if shown := mustSucceed(t, "recover", "show", "--config", node.Config); strings.Contains(shown, "left by") {
		t.Errorf("the refusal has changed the data directory:\n%s", shown)
	}

	// restore writes new files with a store of their own, and returns their directory and the command that recovers.
	restore := func(flags ...string) (dir string, recoverFrom func(dirs ...string) []string) {
		out := filepath.Join(t.TempDir(), "new")
		mustSucceed(t, append([]string{"restore", "--from", store, "--key", key, "--hosts", "127.0.0.1", "--out", out},
			flags...)...)
		file := filepath.Join(out, node.ID, "config.json")
		mustSucceed(t, "config", "set", "--config", file, "backup.to", copyDir(t, store))
		return filepath.Dir(file), func(dirs ...string) []string {
			args := strings.Fields(fmt.Sprintf("recover start --config %s --chain-id %s --restored %s/restored", file,
				b.Genesis.ChainID, out))
			for _, d := range dirs {
				args = append(args, "--from", d)
			}
			return args
		}
	}
	behind, signer := approvers[0].Data, approvers[1].Data

	dir, recoverFrom := restore("--to", fmt.Sprint(saved.Height))
	if refusal := mustFail(t, recoverFrom()...); strings.Contains(refusal, "--from") {
		t.Errorf("a rollback advises adding the blocks that it undoes: %s", refusal)
	}
	mustSucceed(t, append(recoverFrom(), "--force", "bridge")...)
	again := []string{"recover", "start", "--config", dir + "/config.json", "--chain-id", b.Genesis.ChainID}
	clitest.MustContain(t, mustFail(t, again...), "a rollback does not undo its payouts")

	// The directories of an earlier release do not record their owner.
	unnamed := []string{copyDir(t, behind), copyDir(t, behind), copyDir(t, signer)}
	for _, dir := range unnamed {
		noError(t, os.Remove(filepath.Join(dir, "approver")))
	}
	_, recoverFrom = restore()
	clitest.MustContain(t, mustFail(t, recoverFrom(unnamed[:2]...)...), "include 1")
	clitest.MustContain(t, mustFail(t, recoverFrom(behind, unnamed[0])...), "include 1")
	var out strings.Builder
	if status := batonProgram().Execute(t.Context(), recoverFrom(unnamed...), &out, &out); status != 0 ||
		!strings.Contains(out.String(), "assumed that 2 of these directories") {
		t.Errorf("got status %d, want a recovery that states its assumption:\n%s", status, &out)
	}

	dir, recoverFrom = restore()
	clitest.MustContain(t, mustFail(t, recoverFrom(behind, copyDir(t, behind), listener.Data)...), "include 1")
	mustSucceed(t, recoverFrom(behind, signer)...)
	noError(t, errors.Join(os.RemoveAll(node.Dir), os.Rename(dir, node.Dir), node.Start()))
	b.until("the withdrawal is debited", b.has("/v1/accounts/"+user.String(), `"ETH":"60"`))
}
