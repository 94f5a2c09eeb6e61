package evmtest

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// attacker is an attacker with copies of all the keys that a payment requires.
type attacker struct {
	*testnet
	keys []*ethkey.PrivateKey
	sets ledger.Sets // the contract's signer sets
}

func (r *testnet) newAttacker() *attacker {
	g, err := config.Program{Modules: []chain.Module{ledger.Module{}}}.LoadGenesis(r.genesis)
	r.check(err)
	x := &attacker{testnet: r}
	x.sets, _ = ledger.GenesisSets(g, "eth")
	for _, n := range r.payers() {
		x.keys = append(x.keys, r.key(n))
	}
	return x
}

// react tries to cancel the owners' key change, to install the attacker's keys, and to make a payment. Any of these
// calls may be rejected.
func (x *attacker) react() {
	x.Helper()
	c := x.client(stranger)
	keys, err := c.Keys(x.Context())
	x.check(err)
	local := x.sets
	local.Delay = 0
	for _, call := range [][]byte{
		contract.EncodeConfigure(x.rotation(keys.Version+1, local, x.keys...)),
		contract.EncodeConfigure(x.rotation(keys.Version+1, x.sets, x.keys...)),
		contract.EncodeWithdraw(x.order(3, ether, fresh, 800, x.keys...)),
		contract.EncodeWithdraw(x.order(77, ether, fresh, 100, x.keys...)),
	} {
		if _, err := c.Call(x.Context(), call); err != nil && !errors.As(err, new(*evm.RevertError)) {
			x.Fatal(err)
		}
	}
}

// The procedure in the operator's guide stops an attacker who reacts to each of its steps. Afterwards, a second bridge
// replaces the first.
func TestStopATheft(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	r.play(func() {
		r.submitter.Kill()
		r.withdraw(user, user.Address(), 50)
		x := r.newAttacker()
		r.steal(r.payout(1), 70) // the ID of the open withdrawal
		r.steal(payoutID(3), 800)
		r.await(1, api.WithdrawalConflict)
		r.awaitMetric(r.listener, "surplus", "-70")
		r.awaitMetric(r.listener, "held_seconds", `[1-9]\d*`)
		r.fails("70 missing", r.command("audit")...)

		r.direct("pause", r.listener)
		x.react()
		r.direct("pause", r.processors[0]) // the attacker uses up the stolen groups' pauses
		r.direct("pause", r.approvers[:2]...)
		r.direct("stop", r.listener)
		r.skip(40 * time.Hour) // the owners are slow
		x.react()
		r.direct("pause", r.members()...)
		r.announce(r.members())
		x.react()
		keys, restart := r.newPayers()
		file := r.announce(r.members(), "--keys", keys)
		x.react()
		r.fails("nothing was sent to the chain", r.installCommand(file)...)
		r.install(file)
		restart()
		x.react()
		r.skip(25 * time.Hour)
		x.react()

		r.start(r.honest, r.submitter)
		r.credit(gas, 70)
		r.resolve(0, inAccount(gas, 70))
		for _, id := range []int{2, 3} {
			r.withdraw(user, user.Address(), 10)
			r.await(id, api.WithdrawalPaid)
		}
		r.awaitBalance(user, 980)
		r.awaitMetric(r.listener, "surplus", "0")
		if stolen := r.balance(ether, fresh); stolen != "70" {
			t.Errorf("the thief has %s", stolen)
		}
		r.replaceContract()
	})
}

// While a routine change is pending, the listeners' signatures on it are public. An attacker with the other two groups'
// keys then has signatures from all three groups for that change. The attacker must not be able to install it just
// before the owners' emergency key change, which would consume that change's version number.
func TestOldSignatureDoesNotCancelTheRescue(t *testing.T) {
	l := newLab(t, Current, nil)
	current := l.limited()
	routine, rescue := current, current
	routine.PayGas++
	rescue.Processor = user.Address()
	l.holds("the routine change", contract.EncodeConfigure(l.rotation(2, routine, processor, listeners[0], listeners[1])))
	l.accepts("pause", l.guard(ledger.EmergencyPause, listeners[:2]...))
	l.accepts("no change", contract.EncodeConfigure(l.rotation(2, current, allGroups...)))
	wanted := contract.EncodeConfigure(l.rotation(3, rescue, allGroups...))
	l.holds("the rescue", wanted)
	l.skip(delay)
	l.refuses("the old change", "BadSignatures", 0, contract.EncodeConfigure(l.rotation(2, routine, allGroups...)))
	if l.accepts("the rescue after the delay", wanted) == nil {
		t.Error("the keys wait again")
	}
}

// Malicious listeners falsely report that their own withdrawal was returned, and keep its signed payment. After the
// resolution, the refund becomes a shortfall, so they cannot keep both the refund and the payment.
func TestInventedReturn(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	r.play(func() {
		r.credit(stranger, 100)
		r.direct("pause", r.listener)
		r.withdraw(stranger, fresh, 100)
		r.listener.Kill()
		b := r.bridge()
		lie, err := json.Marshal(ledger.AttestMessage{Bridge: "eth", Events: []ledger.Event{{
			ID: b.Events + 1, At: b.At, Kind: ledger.KindDone, Payout: r.payout(1), To: fresh,
			Amount: chain.NewAmount(100), Gross: chain.NewAmount(100), Payer: fresh,
		}}})
		r.check(err)
		_, err = r.api.NewSender(r.key(r.listener)).Send(t.Context(), lie)
		r.check(err)
		r.await(1, api.WithdrawalReturned)
		r.skip(49 * time.Hour)
		r.resolve(0)
		if !r.bridge().Stopped {
			t.Fatal("the returned credit causes no shortfall")
		}
		r.start(r.honest, r.listener)
		r.resolve(1, inAccount(stranger, 100))
		r.await(1, api.WithdrawalPaid)
		if paid := r.balance(ether, fresh); paid != "100" {
			t.Errorf("the thief has %s", paid)
		}
	})
}

// replaceContract adds a second bridge, closes the first one, and uses both.
func (r *testnet) replaceContract() {
	r.Helper()
	r.change("--name", "eth2", "--payer", r.gasKey(), "--asset", "ETH2=native", "--min-withdraw", "ETH2=1",
		"--fee", "ETH2=none", "--limit", "ETH2=500")
	r.change("--name", "eth", "--deposits", "closed")
	for _, n := range r.all[1:] {
		var links []any
		for _, name := range []string{"eth", "eth2"} {
			links = append(links,
				map[string]any{"name": name, "rpc": []string{r.node.URL}, "finality": "latest", "poll": "100ms"})
		}
		r.check(n.Configure("", "bridges", links))
	}
	r.start(r.honest, r.all[1:]...)
	key := r.file(config.EncodeWalletKey(user))
	r.fails("closed to deposits",
		r.command("deposit", "--name", "eth", "--key", key, "--asset", "ETH", "--amount", "1")...)
	r.run(append(r.command("deposit", "--name", "eth2", "--key", key, "--asset", "ETH2", "--amount", "70",
		"--genesis", r.genesis), r.changed...)...)
	r.awaitAsset("ETH2", 70)
	for name, asset := range map[string]string{"eth": "ETH", "eth2": "ETH2"} {
		r.leave(name, asset, "paid")
		r.run(r.command("audit", "--name", name)...)
	}
}

// awaitAsset waits until the user's balance of asset equals amount.
func (r *testnet) awaitAsset(asset string, amount int) {
	r.Helper()
	r.awaitText(r.processors[0], "/v1/accounts/"+accountOf(user).String(), fmt.Sprintf(`"%s":"%d"`, asset, amount))
}

// payee is the address that leave withdraws to.
var payee = ethsig.Address{0xaa, 2}

// leave withdraws 50 from the user's account, and waits until the withdrawal has the status want.
func (r *testnet) leave(bridge, asset, want string) {
	r.Helper()
	args := []string{
		"tx", "withdraw", "--api", r.processors[0].URL, "--key", r.file(config.EncodeWalletKey(user)),
		"--bridge", bridge, "--asset", asset, "--amount", "50", "--to", payee.String(), "--wait", "--timeout", "3m",
	}
	if want != "paid" {
		r.fails("is "+want, args...)
	} else if out := r.run(args...); !strings.Contains(string(out), "is paid") {
		r.Fatalf("%s: %s", asset, out)
	}
}

// A pause transaction is mined however high the base fee is.
func TestPauseAtAnyGasPrice(t *testing.T) {
	const blockGas = 16_000_000
	r := newTestnet(t, startNodeWith(t, Current, blockGas, nil), 1)
	node := r.node.backend.Client()
	baseFee := func() uint64 {
		head, err := node.HeaderByNumber(t.Context(), nil)
		r.check(err)
		return head.BaseFee.Uint64()
	}
	for baseFee() < 1000e9 { // each full block raises it by an eighth
		r.post(stranger, ethwire.Tx{Tip: 1e9, MaxFee: 2000e9, Gas: blockGas, Value: new(big.Int), Data: []byte{0xfe}})
		r.node.Mine()
	}
	pause := exec.CommandContext(t.Context(), r.honest,
		r.offline("direct", "pause", "--key", keyFile(r.listener), "--payer", r.gasKey())...)
	pause.Stderr = t.Output()
	r.check(pause.Start())
	r.until("the pause is in the pool", func() bool {
		n, err := node.PendingTransactionCount(t.Context())
		return err == nil && n > 0
	})
	r.node.Mine()
	r.check(pause.Wait())
	if g := r.guardState(); !g.Paused() || baseFee() < 1000e9 {
		t.Errorf("%+v at a base fee of %d wei", g, baseFee())
	}
}

// The bridge recovers from a reorg that swaps two credited deposits after part of the funds has been traded and
// withdrawn, and then from a stuck submitter nonce.
func TestForkSwapsDeposits(t *testing.T) {
	r := newTestnet(t, startNode(t, Current), 1)
	first, second, seller := devchain.Key(2), devchain.Key(3), devchain.Key(4)
	r.check(r.submitter.Configure("", "bridges", []any{map[string]any{
		"name": "eth", "rpc": []string{r.node.URL}, "finality": "latest", "poll": "100ms", "resend_after": "1s",
	}}))
	deposit := func(key *ethkey.PrivateKey, amount, tip uint64) {
		r.post(key, ethwire.Tx{
			Tip: tip, MaxFee: 100e9, Gas: 600_000, To: &r.domain.Contract, Value: new(big.Int).SetUint64(amount),
			Data: contract.EncodeDeposit(accountOf(key), ether, chain.NewAmount(amount)),
		})
		r.awaitBalance(key, amount)
	}
	head := func() uint64 {
		n, err := r.node.backend.Client().BlockNumber(t.Context())
		r.check(err)
		return n
	}
	var before uint64
	r.play(func() {
		before = head()
		deposit(first, 100, 2e9)
		deposit(second, 200, 9e9)
		to := accountOf(seller)
		err := sendTransfer(t.Context(), r.api.NewSender(first), client.Transfer{To: to[:], Asset: "ETH", Amount: "60"})
		r.check(err)
		r.withdraw(seller, fresh, 50)
		r.await(1, api.WithdrawalPaid)
	})
	r.submitter.Kill()
	r.check(r.node.reorg(head() - before))
	r.mining(100*time.Millisecond, func() {
		r.until("the contract has the events again", func() bool { return r.balance(ether, fresh) == "50" })
		r.awaitMetric(r.listener, "diverged", "1")
		r.resolve(0)
		r.awaitBalance(first, 140)
		r.awaitBalance(second, 400)
		r.await(1, api.WithdrawalPaid)
		r.resolve(1, inAccount(first, 100), inAccount(second, 200))
		for key, amount := range map[*ethkey.PrivateKey]uint64{first: 40, second: 200, seller: 10} {
			r.awaitBalance(key, amount)
		}

		r.post(r.key(r.submitter), ethwire.Tx{Tip: 1, MaxFee: 1, Gas: 21_000, To: &payee, Value: new(big.Int)})
		r.start(r.honest, r.submitter)
		r.withdraw(second, fresh, 10)
		r.await(2, api.WithdrawalPaid)
		r.awaitMetric(r.listener, "surplus", "0")
	})
}
