package bridge

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/big"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

const (
	// paymentsInSight is how many open withdrawals a submitter looks at. A paid one stays open until its event is
	// final.
	paymentsInSight = 20_000
	// paymentsInFlight is submitter.maxInFlight. A new payment waits behind these, because their nonces are taken.
	paymentsInFlight = 100
	// paymentsAtOnce is how many payments are sent concurrently.
	paymentsAtOnce = 16
)

// submitter sends signed payments to the contract. It repeats each one until the withdrawal is closed.
type submitter struct {
	withdrawals WithdrawalReader
	link        *Link
	payer       ethsig.Address
	// maxInFlight is how many payments may be in flight.
	maxInFlight int
	// payments has the ready withdrawals. After a restart the delay of Link.Rank begins again.
	payments map[uint64]*payment

	balance atomic.Pointer[uint64] // of payer in gwei, at balanceAt; nil until it has been read
	// balanceAt is when the balance was last read.
	balanceAt time.Time
}

// payment is a ready withdrawal.
type payment struct {
	notBefore time.Time
	inFlight  bool
}

// balanceEvery is how often a submitter reads its balance, for the metrics.
const balanceEvery = time.Minute

func (s *submitter) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error) {
	if time.Since(s.balanceAt) > balanceEvery {
		wei, err := s.link.External.Balance(ctx, ethsig.Address{}, s.payer)
		if err != nil {
			return pause{}, fmt.Errorf("read the balance of %s: %w", s.payer, err)
		}
		s.balance.Store(new(gwei(wei)))
		s.balanceAt = time.Now()
	}
	guard, err := s.link.External.GuardState(ctx)
	if err != nil {
		return pause{}, fmt.Errorf("ask for a pause: %w", err)
	}
	if guard.Paused() || b.Stopped() {
		return pause{poll: true}, nil
	}
	ready, err := s.ready(b, st)
	if err != nil || len(ready) == 0 {
		return pause{poll: true, block: true}, err
	}
	due, err := s.due(ctx, b, ready)
	if err != nil {
		return pause{}, err
	}
	return pause{poll: true}, s.pay(ctx, due)
}

// ready returns the open withdrawals that a quorum has approved, by id.
func (s *submitter) ready(b *ledger.Bridge, st *ledger.State) ([]ledger.Withdrawal, error) {
	sets := st.Sets(b)
	open, err := st.Withdrawals(b.Name, 0, paymentsInSight)
	if err != nil {
		return nil, err
	}
	ready := slices.DeleteFunc(open, func(w ledger.Withdrawal) bool { return !approved(&w, &sets) })
	payments := make(map[uint64]*payment, len(ready))
	first := time.Now().Add(time.Duration(s.link.Rank) * s.link.Patience)
	for i := range ready {
		id := ready[i].ID
		if payments[id] = s.payments[id]; payments[id] == nil {
			payments[id] = &payment{notBefore: first}
		}
	}
	s.payments = payments
	return ready, nil
}

// due returns the signed payments to send now: those in flight, and as many of the oldest others as there is room for.
func (s *submitter) due(ctx context.Context, b *ledger.Bridge, ready []ledger.Withdrawal) ([]api.Withdrawal, error) {
	ids := make([]uint64, len(ready))
	for i := range ready {
		ids[i] = ready[i].ID
	}
	paid, err := s.link.External.PaidAll(ctx, ids)
	if err != nil {
		return nil, fmt.Errorf("ask for payments: %w", err)
	}
	var chosen, waiting []uint64
	now := time.Now()
	for _, id := range ids {
		switch p := s.payments[id]; {
		case paid[id] || now.Before(p.notBefore):
		case p.inFlight:
			chosen = append(chosen, id)
		default:
			waiting = append(waiting, id)
		}
	}
	chosen = append(chosen, waiting[:min(len(waiting), max(s.maxInFlight-len(chosen), 0))]...)
	slices.Sort(chosen)
	var due []api.Withdrawal
	for len(chosen) > 0 {
		run := 1 // of successive ids, which one request returns
		for run < len(chosen) && chosen[run] == chosen[run-1]+1 {
			run++
		}
		page, err := s.withdrawals.Withdrawals(ctx, b.Name, api.WithdrawalQuery{After: chosen[0] - 1, Limit: run}, true)
		if err != nil {
			return nil, fmt.Errorf("read signed payments: %w", err)
		}
		for _, w := range page.Withdrawals {
			if slices.Contains(chosen[:run], w.ID) && w.Order != nil {
				due = append(due, w)
			}
		}
		chosen = chosen[run:]
	}
	return due, nil
}

// pay sends payments. It returns the first error after it has tried all.
func (s *submitter) pay(ctx context.Context, due []api.Withdrawal) error {
	var wg sync.WaitGroup
	errs := make([]error, len(due))
	places := make(chan struct{}, paymentsAtOnce)
	for i := range due {
		places <- struct{}{}
		wg.Go(func() {
			defer func() { <-places }()
			_, err := s.link.External.Relay(ctx, due[i].ID, due[i].Order.Data)
			p := s.payments[due[i].ID]
			if _, refused := errors.AsType[*evm.RefusedError](err); refused { // for example above a limit
				*p = payment{notBefore: time.Now().Add(s.link.Patience)}
			}
			if err == nil {
				p.inFlight = true
				s.link.counts.pay.Add(1)
			} else if !waits(err) {
				errs[i] = fmt.Errorf("pay withdrawal %d: %w", due[i].ID, err)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// waits reports whether err only means that a transaction has to wait: the next step tries again.
func waits(err error) bool {
	return errors.Is(err, evm.ErrEarlierRun) || errors.Is(err, evm.ErrNonceUsed) ||
		evm.Refused(err, "TooEarly") || evm.Refused(err, "Paused") || evm.Refused(err, "AlreadyDone")
}

// gwei returns an amount of wei in gwei, rounded down.
func gwei(wei chain.Amount) uint64 {
	n := wei.Big()
	if n.Div(n, big.NewInt(1_000_000_000)); !n.IsUint64() {
		return math.MaxUint64
	}
	return n.Uint64()
}
