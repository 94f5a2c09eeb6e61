package evmtest

import (
	"fmt"
	"math/big"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// A malicious provider that confirms a fabricated deposit deceives only the approver that uses it. An approver cannot
// be configured with a backup provider (B6).
func TestLyingProvider(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	r.play(func() {
		localnet.Kill(r.approvers...)
		r.invent(100)
		r.withdraw(stranger, fresh, 100)
		b := r.bridge()
		liar := r.provider(func(request string) any {
			if !strings.Contains(request, fmt.Sprintf("%x", contract.EncodeHistoryUpTo(b.Events))) {
				return nil
			}
			return ethwire.Data(slices.Concat(contract.Uint(0), contract.Uint(b.Events), b.History[:]))
		})
		r.link(r.approvers[:1], "latest", r.node.URL, liar)
		r.fails("one URL", "config", "check", "--config", r.approvers[0].Config)
		r.link(r.approvers[:1], "latest", liar)
		r.start(r.honest, r.approvers[0])
		r.awaitText(r.processors[0], "/v1/bridges/eth/withdrawals/1", `"approvals":1`)
		r.start(r.honest, r.approvers[1:]...)
		r.awaitMetric(r.approvers[1], "diverged", "1")

		r.fails("disagree about the events", r.command("audit")...)
		r.fails("--prior-resolutions is 1", r.command("resolve", "--key", keyFile(r.listener), "--prior-resolutions", "1")...)
		r.resolve(0, `{"withdrawal":1,"asset":"ETH","amount":"100"}`)
		r.start(r.honest, r.listener)
		r.await(1, api.WithdrawalPaid)
		r.run(r.command("audit")...)
		r.fails("nothing to resolve", r.command("resolve", "--key", keyFile(r.listener), "--prior-resolutions", "1")...)
		if stolen := r.balance(ether, fresh); stolen != "0" || r.bridge().Stopped {
			t.Errorf("the thief has %s: %+v", stolen, r.bridge())
		}
	})
}

// Providers that return no logs delay a deposit, but do not cause a divergence (B10).
func TestEmptyLogs(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	var empty atomic.Bool
	voters := append([]*localnet.Node{r.listener}, r.approvers...)
	r.link(voters, "latest", r.provider(func(request string) any {
		if empty.Load() && strings.Contains(request, "eth_getLogs") {
			return []any{}
		}
		return nil
	}))
	r.play(func() {
		height := r.status(r.processors[0]).Height
		empty.Store(true)
		r.payIn(user, 5)
		for _, n := range voters {
			r.awaitMetric(n, "rpc_errors_total", `\d\d+`)
		}
		if r.status(r.processors[0]).Height != height {
			t.Errorf("the roles have voted: %+v", r.bridge())
		}
		empty.Store(false)
		r.awaitBalance(user, 1005)
		r.withdraw(user, fresh, 10)
		r.await(1, api.WithdrawalPaid)
	})
}

// Two users have received fabricated Ether. After the resolution, each keeps the amount that they really deposited
// (B20).
func TestInnocentHolders(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	other := devchain.Key(2)
	r.play(func() {
		r.credit(other, 100)
		localnet.Kill(r.approvers...)
		r.invent(4000)
		for _, to := range []chain.PublicKey{accountOf(user), accountOf(other)} {
			gift := client.Transfer{To: to[:], Asset: "ETH", Amount: "2000"}
			err := sendTransfer(t.Context(), r.api.NewSender(stranger), gift)
			r.check(err)
		}
		r.resolve(0, inAccount(user, 2000), inAccount(other, 2100))
		r.awaitBalance(user, 1000)
		r.awaitBalance(other, 100)
		r.run(r.command("audit")...)
	})
}

// After the processors produce an invalid block, every role still reports an attacker's actions on the contract, even
// after a restart (B14).
func TestRolesOutlastAnInvalidBlock(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	r.play(func() {
		r.start(r.hacked, r.processors...)
		r.awaitBalance(user, 1000)
		local := accountOf(stranger)
		theft := client.Transfer{To: local[:], Asset: "ETH", Amount: "5"}
		err := sendTransfer(t.Context(), r.api.NewSender(stranger), theft)
		r.check(err)
		roles := []*localnet.Node{r.listener, r.approvers[0], r.submitter}
		for _, n := range roles {
			r.until(n.ID+" refuses the block", func() bool {
				return strings.Contains(localnet.Tail(n.Log, 1000), "staying up to report alarms")
			})
		}
		r.start(r.honest, r.submitter)
		r.steal(payoutID(1), 60)
		r.steal(payoutID(2), 900)
		for _, n := range roles {
			r.awaitMetric(n, "held_seconds", `[1-9]\d*`)
			r.awaitMetric(n, "surplus", "-60")
		}
	})
}

// The bridge keeps working when somebody fills one block with more deposits than fit in a provider's response (B11).
func TestFullBlock(t *testing.T) {
	const txs, each = 40, 300
	r := newTestnet(t, startNodeWith(t, Current, 700_000_000, nil), 1)
	create, _ := parseArtifact(receiverArtifact)
	flooder := ethsig.Address(r.send(gas, nil, 0, 10_000_000, create).ContractAddress)
	call := contract.EncodeDeposit(accountOf(stranger), ether, chain.NewAmount(1))
	data := slices.Concat(contract.Selector("repeat(address,bytes)"), contract.Address(r.domain.Contract),
		contract.Uint(64), contract.Uint(uint64(len(call))), call)
	r.mining(100*time.Millisecond, func() { r.steal(payoutID(1), 500) }) // held, so `bridge waiting` reads logs
	for nonce := range uint64(txs) {
		tx := ethwire.Tx{
			ChainID: devchain.ChainID, Nonce: nonce, Tip: 1e9, MaxFee: 50e9, Gas: 16_000_000, To: &flooder,
			Value: big.NewInt(each), Data: data,
		}
		raw, _ := tx.Sign(devchain.Key(2))
		r.check(request(t, r.node.URL, new(ethwire.Hash), "eth_sendRawTransaction", ethwire.Data(raw)))
	}
	r.node.Mine()
	if held := r.balance(ether, r.domain.Contract); held != strconv.Itoa(txs*each) {
		t.Fatalf("the block has %s deposits", held)
	}
	r.all = []*localnet.Node{r.processors[0], r.listener}
	r.play(func() {
		r.awaitBalance(stranger, txs*each)
		r.run(r.command("audit")...)
		r.run("bridge", "waiting", "--genesis", r.genesis, "--rpc", r.node.URL)
	})
}

// The bridge keeps working when the approvers wait for 20 confirmations, the listener waits for none, and somebody
// makes a deposit in every block (B11).
func TestTrickleOfDeposits(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	r.link(r.approvers, "20", r.node.URL)
	r.start(r.honest, r.all...)
	r.send(user, &r.domain.Contract, 10, 600_000, contract.EncodeDeposit(accountOf(user), ether, chain.NewAmount(10)))
	r.awaitBalance(user, 10)
	r.withdraw(user, fresh, 10)
	drip := contract.EncodeDeposit(accountOf(stranger), ether, chain.NewAmount(1))
	var dripped uint64
	r.until("the user is paid", func() bool {
		r.send(stranger, &r.domain.Contract, 1, 600_000, drip)
		dripped++
		r.awaitBalance(stranger, dripped)
		return r.balance(ether, fresh) == "10"
	})
}

// A withdrawal to a receiver that burns all its gas is still charged the fee, and a bridge is never deployed without a
// fee by default (B18).
func TestBurntGasCostsTheFee(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1, "--min-withdraw", "ETH=10", "--fee", "ETH=7")
	deploy := []string{
		"bridge", "deploy", "--dir", filepath.Dir(r.genesis), "--name", "free", "--rpc", r.node.URL,
		"--key", writeKey(t, gas), "--asset", "FREE=native", "--min-withdraw", "FREE=10",
	}
	r.fails("--fee has no amount", deploy...)
	r.fails("--limit has no amount", append(deploy, "--fee", "FREE=none")...)
	r.play(func() {
		r.withdraw(user, ethsig.Address{19: 9}, 50) // a precompile that fails without input
		r.await(1, api.WithdrawalReturned)
		r.awaitBalance(user, 993)
		r.awaitBalance(r.key(r.submitter), 7)
	})
}
