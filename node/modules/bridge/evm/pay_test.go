package evm_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

var receiver = ethsig.Address{0xaa, 1}

// payAll calls [relay] for each unpaid withdrawal, as a submitter does on every poll. It returns the number of
// outstanding payments, and any errors.
func payAll(w *testEnv, c *evm.Client, first, last uint64) (left int, failed []error) {
	w.Helper()
	var ids []uint64
	for id := first; id <= last; id++ {
		ids = append(ids, id)
	}
	paid, err := c.ArePaid(w.Context(), payoutIDs(ids...))
	if err != nil {
		w.Fatal(err)
	}
	var wg sync.WaitGroup
	var mu sync.Mutex
	free := make(chan struct{}, 16)
	for _, id := range ids {
		if paid[payoutID(id)] {
			continue
		}
		left++
		free <- struct{}{}
		wg.Go(func() {
			_, err := relay(w.Context(), c, w.order(id, receiver))
			mu.Lock()
			if err != nil {
				failed = append(failed, err)
			}
			mu.Unlock()
			<-free
		})
	}
	wg.Wait()
	return left, failed
}

func (w *testEnv) checkPaid(amount int) {
	w.Helper()
	if got, err := w.client(evm.Config{}).Balance(w.Context(), ethsig.Address{}, receiver); err != nil ||
		got != chain.NewAmount(uint64(amount)) {
		w.Errorf("the receiver has %s wei, %v, want %d", got, err, amount)
	}
}

// sent returns the number of mined transactions from gasKey.
func (w *testEnv) sent() int {
	w.Helper()
	body := fmt.Sprintf(`{"method":"eth_getTransactionCount","params":["%s"]}`, devchain.Key(gasKey).Address())
	out := httptest.NewRecorder()
	w.chain.ServeHTTP(out, httptest.NewRequestWithContext(w.Context(), http.MethodPost, "/", strings.NewReader(body)))
	var count struct{ Result ethwire.Quantity }
	err := json.Unmarshal(out.Body.Bytes(), &count)
	n := uint64(count.Result)
	if err != nil {
		w.Fatal(err)
	}
	return int(n)
}

// A large batch of payments takes at most 5 blocks, and one transaction per payment. The corresponding test against
// go-ethereum makes 500 payments.
func TestPayMany(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	w := newEnv(t)
	w.deposit(20)
	c := w.client(evm.Config{Key: devchain.Key(gasKey)})
	const payments = 150
	blocks := 0
	for left := payments; left > 0; blocks++ {
		var failed []error
		if left, failed = payAll(w, c, 1, payments); len(failed) > 0 {
			t.Fatal(errors.Join(failed...))
		}
		w.mine(1)
	}
	w.checkPaid(payments)
	if n := w.sent(); blocks > 5 || n != payments {
		t.Errorf("%d payments took %d blocks and %d transactions", payments, blocks, n)
	}
}

// After a restart, a client does not resend the payments from its previous run.
func TestPayAfterRestart(t *testing.T) {
	w := newEnv(t)
	w.deposit(10)
	if _, failed := payAll(w, w.client(evm.Config{Key: devchain.Key(gasKey)}), 1, 20); len(failed) > 0 {
		t.Fatal(failed)
	}
	c := w.client(evm.Config{Key: devchain.Key(gasKey)})
	if _, failed := payAll(w, c, 1, 30); len(failed) != 30 || !errors.Is(failed[0], evm.ErrEarlierRun) {
		t.Fatalf("%d errors: %v", len(failed), errors.Join(failed...))
	}
	w.mine(1)
	for left := 1; left > 0; {
		left, _ = payAll(w, c, 1, 30)
		w.mine(1)
	}
	w.checkPaid(30)
	if n := w.sent(); n != 30 {
		t.Errorf("30 payments took %d transactions", n)
	}
}

// If the transactions from a previous run are never mined, the client replaces them with transactions that pay higher
// fees.
func TestReplaceEarlierRun(t *testing.T) {
	w := newEnv(t)
	w.deposit(10)
	if _, failed := payAll(w, w.client(evm.Config{Key: devchain.Key(gasKey)}), 1, 5); len(failed) > 0 {
		t.Fatal(failed)
	}
	c := w.client(evm.Config{Key: devchain.Key(gasKey), ResendAfter: time.Nanosecond})
	for {
		if _, failed := payAll(w, c, 6, 10); len(failed) == 0 {
			break
		}
	}
	w.mine(1)
	w.checkPaid(5)
	if paid, err := c.ArePaid(t.Context(), payoutIDs(1, 2, 3, 4, 5, 6, 7, 8, 9, 10)); err != nil ||
		paid[payoutID(1)] || !paid[payoutID(6)] || !paid[payoutID(10)] {
		t.Errorf("paid: %v, %v", paid, err)
	}
}

// A provider that fails to broadcast a transaction delays it by Config.ResendAfter. The client then resends it to all
// providers, with the same nonce and a higher fee.
func TestStuckPayment(t *testing.T) {
	w := newEnv(t)
	w.deposit(10)
	swallow := on("eth_sendRawTransaction", respond(`"0x`+zeroHash+`"`))
	bad, good := w.provider(swallow), w.provider(nil)
	c := w.client(evm.Config{
		URLs: []string{bad.url, good.url}, Key: devchain.Key(gasKey),
		ResendAfter: 50 * time.Millisecond,
	})
	for left := 1; left > 0; {
		var failed []error
		if left, failed = payAll(w, c, 1, 3); len(failed) > 0 {
			t.Fatal(failed)
		}
		w.mine(1)
	}
	w.checkPaid(3)
	again := good.transactions()[0]
	first := bad.transactions()[slices.IndexFunc(bad.transactions(), func(tx *ethwire.Tx) bool {
		return tx.Nonce == again.Nonce
	})]
	if again.MaxFee < first.MaxFee+first.MaxFee/10 || again.Tip < first.Tip+first.Tip/10 {
		t.Errorf("the fee %d with the tip %d was replaced by %d, %d", first.MaxFee, first.Tip, again.MaxFee, again.Tip)
	}
	if n := w.sent(); n != 3 {
		t.Errorf("3 payments took %d transactions", n)
	}
}

// A transaction that already pays the maximum fee is still resent, because the providers may have lost it.
func TestLostPaymentWithTheHighestFee(t *testing.T) {
	w := newEnv(t)
	w.deposit(10)
	var lost atomic.Bool
	p := w.provider(on("eth_sendRawTransaction", func(out http.ResponseWriter, _ string, body []byte) bool {
		return !lost.Swap(true) && respond(`"0x`+zeroHash+`"`)(out, "", body)
	}))
	c := w.client(evm.Config{
		URLs: []string{p.url}, Key: devchain.Key(gasKey), ResendAfter: 10 * time.Millisecond,
		MaxFeeGwei: 3,
	})
	w.payWithin(5*time.Second, c)
}

// A provider that briefly reports too high a nonce does not block the payment forever.
func TestWrongNonce(t *testing.T) {
	w := newEnv(t)
	w.deposit(10)
	var asked atomic.Int32
	p := w.provider(on("eth_getTransactionCount", func(out http.ResponseWriter, _ string, body []byte) bool {
		return asked.Add(1) <= 2 && respond(`"0x100"`)(out, "", body)
	}))
	c := w.client(evm.Config{URLs: []string{p.url}, Key: devchain.Key(gasKey), ResendAfter: 10 * time.Millisecond})
	w.payWithin(5*time.Second, c)
}

// payWithin retries a payment until the contract has made it, for at most limit.
func (w *testEnv) payWithin(limit time.Duration, c *evm.Client) {
	w.Helper()
	ctx, cancel := context.WithTimeout(w.Context(), limit)
	defer cancel()
	for {
		_, err := relay(ctx, c, w.order(1, receiver))
		w.mine(1)
		if paid, _ := c.ArePaid(ctx, payoutIDs(1)); paid[payoutID(1)] {
			return
		}
		select {
		case <-time.After(10 * time.Millisecond):
		case <-ctx.Done():
			w.Fatalf("not paid; the last error is %v", err)
		}
	}
}

const zeroHash = "0000000000000000000000000000000000000000000000000000000000000000"

// A transaction that no provider accepts keeps its nonce, so that later transactions are not stuck behind a gap. The
// client resends it even if the caller no longer requests that payment.
func TestRejectedPayment(t *testing.T) {
	w := newEnv(t)
	w.deposit(10)
	var mu sync.Mutex
	rejected := 0
	p := w.provider(on("eth_sendRawTransaction", func(out http.ResponseWriter, _ string, body []byte) bool {
		mu.Lock()
		defer mu.Unlock()
		rejected++
		return rejected == 1 && respond(`{}`)(out, "", body)
	}))
	c := w.client(evm.Config{URLs: []string{p.url}, Key: devchain.Key(gasKey)})
	if _, err := relay(t.Context(), c, w.order(1, receiver)); err == nil {
		t.Fatal("the payment was accepted")
	}
	for left := 1; left > 0; {
		var failed []error
		if left, failed = payAll(w, c, 2, 3); len(failed) > 0 {
			t.Fatal(failed)
		}
		w.mine(1)
	}
	w.checkPaid(3)
}

// A provider submits a deposit, but its response is lost, and the next response says that the nonce is already used.
// The receipt is delayed too. The client must not make the deposit a second time.
func TestLostResponseToADeposit(t *testing.T) {
	w := newEnv(t)
	var late atomic.Int32
	receipts := on("eth_getTransactionReceipt", func(out http.ResponseWriter, _ string, body []byte) bool {
		return late.Add(1) < 5 && respond("null")(out, "", body)
	})
	first := w.provider(func(out http.ResponseWriter, method string, body []byte) bool {
		if method != "eth_sendRawTransaction" {
			return receipts(out, method, body)
		}
		w.chain.ServeHTTP(httptest.NewRecorder(),
			httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", bytes.NewReader(body)))
		w.mine(1)
		out.WriteHeader(http.StatusBadGateway)
		return true
	})
	c := w.client(evm.Config{URLs: []string{first.url, w.provider(receipts).url}, Key: devchain.Key(0)})
	if _, err := c.Deposit(t.Context(), chain.PublicKey{7}, ethsig.Address{}, chain.NewAmount(5)); err != nil {
		t.Fatal(err)
	}
	w.mine(3)
	if held, err := c.Balance(t.Context(), ethsig.Address{}, w.contract); err != nil || held != chain.NewAmount(5) {
		t.Errorf("the contract holds %v after a deposit of 5, %v", held, err)
	}
}

// If the contract would reject a payment, the client returns the reason and sends no transaction.
func TestRefusedPayment(t *testing.T) {
	w := newEnv(t)
	w.deposit(10)
	c := w.client(evm.Config{Key: devchain.Key(gasKey)})
	pay := func(o *ledger.SignedPaymentCall, reason string) {
		t.Helper()
		var refused *evm.RevertError
		_, err := relay(t.Context(), c, o)
		for err == nil { // the client does not know yet that the transaction was mined
			time.Sleep(10 * time.Millisecond)
			_, err = relay(t.Context(), c, o)
		}
		if !errors.As(err, &refused) || refused.Reason != reason {
			t.Errorf("%v, want %s", err, reason)
		}
	}
	bad := w.order(1, receiver)
	bad.Amount = chain.NewAmount(2)
	pay(bad, "BadSignatures")
	if _, failed := payAll(w, c, 1, 1); len(failed) > 0 {
		t.Fatal(failed)
	}
	w.mine(1)
	pay(w.order(1, receiver), "AlreadyDone")
	if _, err := c.Relay(t.Context(), payoutID(3), contract.EncodeWithdraw(w.order(2, receiver))); err == nil {
		t.Error("the payment of another withdrawal was accepted")
	}
	if _, err := c.Relay(t.Context(), payoutID(2),
		append(contract.EncodeWithdraw(w.order(2, receiver)), make([]byte, 1000)...)); err == nil {
		t.Error("a payment with further bytes, which cost gas, was accepted")
	}
	if n := w.sent(); n != 1 {
		t.Errorf("%d transactions", n)
	}

	cheap := w.client(evm.Config{Key: devchain.Key(gasKey), MaxFeeGwei: 1})
	if _, err := relay(t.Context(), cheap, w.order(2, receiver)); !errors.Is(err, evm.ErrFeeTooHigh) {
		t.Errorf("fee above the limit: %v", err)
	}
}

func TestCheck(t *testing.T) {
	w := newEnv(t)
	c := w.client(evm.Config{})
	b := &ledger.Bridge{Progress: ledger.Progress{KeysVersion: 1}}
	if err := c.Check(t.Context(), b, sets()); err != nil {
		t.Error(err)
	}
	other := sets()
	other.Tokens = other.Tokens[:1]
	if c.Check(t.Context(), b, other) == nil {
		t.Error("other tokens were accepted")
	}
	if c.Check(t.Context(), &ledger.Bridge{Progress: ledger.Progress{KeysVersion: 2}}, sets()) == nil {
		t.Error("a contract that is behind the chain was accepted")
	}
	if err := c.Check(t.Context(), &ledger.Bridge{}, other); err != nil {
		t.Errorf("during a rotation: %v", err)
	}
	foreign, err := evm.New(
		evm.Config{URLs: []string{w.url}, ChainID: devchain.ChainID, Chain: "x", Contract: w.contract})
	if err != nil {
		t.Fatal(err)
	}
	defer foreign.Close()
	err = foreign.Check(t.Context(), b, sets())
	if err == nil || !strings.Contains(err.Error(), "another baton chain") {
		t.Errorf("the contract of another chain: %v", err)
	}
	w.contract[0]++
	if w.client(evm.Config{}).Check(t.Context(), b, sets()) == nil {
		t.Error("an address without a contract was accepted")
	}
}

func TestConfig(t *testing.T) {
	good := evm.Config{URLs: []string{"https://host/key"}, ChainID: 1}
	if err := good.Validate(); err != nil {
		t.Error(err)
	}
	for _, bad := range []evm.Config{
		{ChainID: 1},
		{URLs: []string{"https://host"}},
		{URLs: []string{"ftp://host"}, ChainID: 1},
		{URLs: []string{"https://host"}, ChainID: 1, Finality: "soon"},
		{URLs: []string{"https://host"}, ChainID: 1, Finality: "-1"},
	} {
		if bad.Validate() == nil {
			t.Errorf("%+v was accepted", bad)
		}
	}
}

func relay(ctx context.Context, c *evm.Client, o *ledger.SignedPaymentCall) (string, error) {
	return c.Relay(ctx, o.Payout, contract.EncodeWithdraw(o))
}
