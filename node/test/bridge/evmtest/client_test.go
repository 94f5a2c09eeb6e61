package evmtest

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ethereum/go-ethereum/common"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// mining mines a block every period while f runs.
func (l *lab) mining(period time.Duration, f func()) {
	ctx, stop := context.WithCancel(l.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			l.node.Mine()
			select {
			case <-time.After(period):
			case <-ctx.Done():
			}
		}
	})
	defer wg.Wait() // even if f aborts the test
	defer stop()
	f()
}

// payAll sends the payments with IDs from first to last that the contract has not made yet, and returns how many there
// were.
func (l *lab) payAll(c *evm.Client, first, last uint64) (left int, err error) {
	l.Helper()
	var ids []uint64
	for id := first; id <= last; id++ {
		ids = append(ids, id)
	}
	paid, err := c.ArePaid(l.Context(), payoutIDs(ids...))
	if err != nil {
		l.Fatal(err)
	}
	ids = slices.DeleteFunc(ids, func(id uint64) bool { return paid[payoutID(id)] })
	var wg sync.WaitGroup
	errs := make([]error, len(ids))
	free := make(chan struct{}, 16)
	for i, id := range ids {
		free <- struct{}{}
		wg.Go(func() {
			_, errs[i] = c.Relay(l.Context(), payoutID(id), l.good(id, ether, fresh, 1))
			<-free
		})
	}
	wg.Wait()
	return len(ids), errors.Join(errs...)
}

// TestClient runs baton's contract client against go-ethereum.
func TestClient(t *testing.T) {
	for _, rules := range []Rules{Current, Next} {
		t.Run(string(rules), func(t *testing.T) { testClient(t, rules) })
	}
}

func testClient(t *testing.T, rules Rules) {
	t.Helper()
	l := newLab(t, rules, nil)
	c := l.client(gas)
	s := l.sets()
	l.mining(10*time.Millisecond, func() {
		d, err := c.Deploy(t.Context(), s)
		if err != nil {
			t.Fatal(err)
		}
		l.domain.Contract = d.Contract
		c = l.client(gas)
		for _, token := range []ethsig.Address{ether, devchain.Token} {
			if _, err := l.client(user).Deposit(t.Context(), account, token, chain.NewAmount(1000)); err != nil {
				t.Fatal(err)
			}
		}
	})
	if err := c.Check(t.Context(), &ledger.Bridge{Progress: ledger.Progress{KeysVersion: 1}}, s); err != nil {
		t.Error(err)
	}

	// 500 payments must be mined within 5 blocks.
	const payments = 500
	sent := func() (uint64, error) {
		var n ethwire.Quantity
		err := request(t, l.node.URL, &n, "eth_getTransactionCount", gas.Address(), "latest")
		return uint64(n), err
	}
	before, err := sent()
	if err != nil {
		t.Fatal(err)
	}
	blocks := 0
	for left := 1; left > 0; blocks++ {
		var err error
		if left, err = l.payAll(c, 1, payments); err != nil {
			t.Fatal(err)
		}
		l.node.Mine()
	}
	if got := l.balance(ether, fresh); got != "500" || blocks > 5+1 { // the last round finds nothing to pay
		t.Errorf("the receiver has %s after %d blocks", got, blocks)
	}
	if n, err := sent(); err != nil || n != before+payments {
		t.Errorf("%d transactions for %d payments, %v", n-before, payments, err)
	}

	// A second client with the same key waits for the first client's transactions. Once its patience runs out, it
	// replaces them.
	if _, err := l.payAll(c, 501, 503); err != nil {
		t.Fatal(err)
	}
	// The mempool reports a transaction as pending only some time after accepting it.
	if err := localnet.Await(t.Context(), time.Minute, "the pool has three payments", func() (bool, error) {
		next, err := l.node.backend.Client().PendingNonceAt(t.Context(), common.Address(gas.Address()))
		return next == before+payments+3, err
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := l.payAll(l.client(gas), 504, 506); !errors.Is(err, evm.ErrEarlierRun) {
		t.Errorf("with unknown transactions in the pool: %v", err)
	}
	hasty := l.clientWith(gas, time.Nanosecond)
	for {
		_, err := l.payAll(hasty, 504, 506)
		if err == nil {
			break
		}
		if !errors.Is(err, evm.ErrEarlierRun) {
			t.Fatal(err)
		}
	}
	l.node.Mine()
	paid, err := c.ArePaid(t.Context(), payoutIDs(501, 502, 503, 504, 505, 506))
	if err != nil || paid[payoutID(501)] || paid[payoutID(502)] || paid[payoutID(503)] ||
		!paid[payoutID(504)] || !paid[payoutID(505)] || !paid[payoutID(506)] {
		t.Errorf("paid: %v, %v", paid, err)
	}

	var history [32]byte
	after, at := uint64(0), uint64(0)
	for {
		events, err := c.Events(t.Context(), after, at, 100)
		if err != nil {
			t.Fatal(err)
		}
		if len(events) == 0 {
			break
		}
		for _, e := range events {
			history, after, at = e.ExtendHash(history), e.ID, e.At
		}
	}
	h, err := c.Holdings(t.Context(), []ethsig.Address{ether, devchain.Token})
	if err != nil {
		t.Fatal(err)
	}
	if h.Events != after || after != 3+503 || h.History != history || h.Amounts[ether] != chain.NewAmount(1000-503) ||
		h.Amounts[devchain.Token] != chain.NewAmount(1000) {
		t.Errorf("after event %d with the history %x, the contract holds %+v", after, history, h)
	}

	// A reorg that moves the latest transactions to other blocks does not change any event.
	if err := l.node.reorg(2); err != nil {
		t.Fatal(err)
	}
	if got, err := c.Holdings(t.Context(), nil); err != nil || got.History != history {
		t.Errorf("after a reorganisation: %+v, %v", got, err)
	}
}
