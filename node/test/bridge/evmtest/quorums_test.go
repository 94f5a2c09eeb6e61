package evmtest

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
)

// twin returns a copy of node n that uses the same key. Node n must not have been started yet.
func (r *testnet) twin(n *localnet.Node, id string) *localnet.Node {
	r.Helper()
	dir := filepath.Join(filepath.Dir(n.Dir), id)
	r.check(exec.CommandContext(r.Context(), "cp", "-a", n.Dir, dir).Run())
	port, err := localnet.FindPorts(r.Context(), 1)
	r.check(err)
	r.run("config", "set", "--config", filepath.Join(dir, "config.json"), "id", id,
		"api.listen", fmt.Sprint("127.0.0.1:", port))
	return r.role(id)
}

// With five listeners and a quorum of three, three votes credit a deposit, but two do not. Two processes with the same
// key count as one voter (B3, B9, B11).
func TestQuorumsAndTwins(t *testing.T) {
	r := newTestnetWithListeners(t, startNode(t, Current), 1, provision.KofN{K: 3, N: 5})
	third := r.role("listener3")
	originals := []*localnet.Node{third, r.approvers[0], r.submitter}
	twins := []*localnet.Node{
		r.twin(third, "listener6"), r.twin(r.approvers[0], "approver4"), r.twin(r.submitter, "submitter2"),
	}
	r.all = []*localnet.Node{r.processors[0], r.listener, r.role("listener2"), third, r.approvers[1]}
	r.play(func() {
		third.Kill()
		r.payIn(user, 500)
		r.until("two listeners have attested the deposit", func() bool {
			behind := func(l api.BridgeListener) bool { return l.Attested < 3 }
			return len(slices.DeleteFunc(r.bridge().Listeners, behind)) == 2
		})
		to := accountOf(gas)
		err := sendTransfer(t.Context(), r.api.NewSender(user), client.Transfer{To: to[:], Asset: "ETH", Amount: "100"})
		r.check(err)
		r.awaitBalance(user, 900)

		r.start(r.honest, slices.Concat(originals, twins)...)
		r.awaitBalance(user, 1400)
		for i := range 10 {
			r.payIn(stranger, 1)
			r.withdraw(user, fresh, 10)
			if i == 5 {
				r.await(1, api.WithdrawalPaid)
				localnet.Kill(originals...)
			}
		}
		for id := range 10 {
			r.await(id+1, api.WithdrawalPaid)
		}
		r.awaitBalance(stranger, 10)
		r.run(r.command("audit")...)
		if got := r.balance(ether, fresh); got != "100" {
			t.Errorf("the receiver has %s", got)
		}
	})
}

// sendTransfer sends a transfer without an idempotency key, so that a rejection is an error.
func sendTransfer(ctx context.Context, s *client.Sender, t client.Transfer) error {
	message, err := t.Message()
	if err == nil {
		_, err = s.Send(ctx, message)
	}
	return err
}
