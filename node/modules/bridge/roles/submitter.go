package roles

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

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

const (
	// maxPaymentsPerStep is the maximum number of open withdrawals that a submitter examines per step. It is large
	// because a paid withdrawal stays open on the chain until the contract's event is final.
	maxPaymentsPerStep = 20_000
	// maxPaymentsInFlight is the value of submitter.maxInFlight. Payments in flight hold the earlier nonces, so every
	// new payment has to queue behind them.
	maxPaymentsInFlight = 100
	// paymentConcurrency is how many payments are sent concurrently.
	paymentConcurrency = 16
)

// submitter sends signed payments to the contract. It repeats each one until the withdrawal is closed.
type submitter struct {
	withdrawals WithdrawalReader
	link        *Link
	payer       ethsig.Address
	// maxInFlight is how many payments may be in flight.
	maxInFlight int
	// payments tracks the approved withdrawals by id. It is not persisted, so the Link.Rank delay starts over after a
	// restart.
	payments map[uint64]*payment

	balance atomic.Pointer[uint64] // payer's balance in gwei; nil until first read
	// balanceAt is when the balance was last read.
	balanceAt time.Time
}

// payment is the submitter's progress on one approved withdrawal.
type payment struct {
	notBefore time.Time
	inFlight  bool
}

// balanceInterval is how often a submitter reads its balance, for the metrics.
const balanceInterval = time.Minute

func (s *submitter) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (waitCondition, error) {
	if time.Since(s.balanceAt) > balanceInterval {
		wei, err := s.link.External.Balance(ctx, ethsig.Address{}, s.payer)
		if err != nil {
			return waitCondition{}, fmt.Errorf("read the balance of %s: %w", s.payer, err)
		}
		s.balance.Store(new(toGwei(wei)))
		s.balanceAt = time.Now()
	}
	guard, err := s.link.External.GuardState(ctx)
	if err != nil {
		return waitCondition{}, fmt.Errorf("check whether the contract is paused: %w", err)
	}
	if guard.Paused() || b.Stopped() {
		return waitCondition{poll: true}, nil
	}
	ready, err := s.refreshApproved(b, st)
	if err != nil || len(ready) == 0 {
		return waitCondition{poll: true, block: true}, err
	}
	due, err := s.duePayments(ctx, b, ready)
	if err != nil {
		return waitCondition{}, err
	}
	return waitCondition{poll: true}, s.pay(ctx, due)
}

// refreshApproved returns the open withdrawals that a quorum has approved, sorted by id, and updates s.payments to
// match.
func (s *submitter) refreshApproved(b *ledger.Bridge, st *ledger.State) ([]ledger.Withdrawal, error) {
	sets := st.Sets(b)
	open, err := st.Withdrawals(b.Name, 0, maxPaymentsPerStep)
	if err != nil {
		return nil, err
	}
	ready := slices.DeleteFunc(open, func(w ledger.Withdrawal) bool { return !isApproved(&w, &sets) })
	payments := make(map[uint64]*payment, len(ready))
	first := time.Now().Add(time.Duration(s.link.Rank) * s.link.ResendAfter)
	for i := range ready {
		id := ready[i].ID
		if payments[id] = s.payments[id]; payments[id] == nil {
			payments[id] = &payment{notBefore: first}
		}
	}
	s.payments = payments
	return ready, nil
}

// duePayments returns the signed payments to send now: all unpaid ones that are already in flight, plus the oldest of
// the others until maxInFlight is reached.
func (s *submitter) duePayments(
	ctx context.Context, b *ledger.Bridge, ready []ledger.Withdrawal,
) ([]api.Withdrawal, error) {
	payouts := make([]block.Hash, len(ready))
	for i := range ready {
		payouts[i] = ready[i].Payout
	}
	paid, err := s.link.External.ArePaid(ctx, payouts)
	if err != nil {
		return nil, fmt.Errorf("check which withdrawals are already paid: %w", err)
	}
	var chosen, waiting []uint64
	now := time.Now()
	for i := range ready {
		id := ready[i].ID
		switch p := s.payments[id]; {
		case paid[ready[i].Payout] || now.Before(p.notBefore):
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
		run := 1 // number of consecutive ids, which one request can fetch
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

// pay sends the payments concurrently. It attempts all of them, and returns the first error.
func (s *submitter) pay(ctx context.Context, due []api.Withdrawal) error {
	var wg sync.WaitGroup
	errs := make([]error, len(due))
	places := make(chan struct{}, paymentConcurrency)
	for i := range due {
		places <- struct{}{}
		wg.Go(func() {
			defer func() { <-places }()
			_, err := s.link.External.Relay(ctx, due[i].Payout, due[i].Order.Data)
			p := s.payments[due[i].ID]
			// The contract refused the payment, for example because it is held above a limit. Back off before
			// retrying.
			if _, refused := errors.AsType[*evm.RevertError](err); refused {
				*p = payment{notBefore: time.Now().Add(s.link.ResendAfter)}
			}
			if err == nil {
				p.inFlight = true
				s.link.counts.pay.Add(1)
			} else if !isTransient(err) {
				errs[i] = fmt.Errorf("pay withdrawal %d: %w", due[i].ID, err)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// isTransient reports whether err is a transient condition that is not worth reporting. The next step retries the
// payment if it is still needed.
func isTransient(err error) bool {
	return errors.Is(err, evm.ErrEarlierRun) || errors.Is(err, evm.ErrNonceUsed) ||
		evm.IsRevert(err, "TooEarly") || evm.IsRevert(err, "Paused") || evm.IsRevert(err, "AlreadyDone")
}

// toGwei returns an amount of wei in gwei, rounded down.
func toGwei(wei chain.Amount) uint64 {
	n := wei.Big()
	if n.Div(n, big.NewInt(1_000_000_000)); !n.IsUint64() {
		return math.MaxUint64
	}
	return n.Uint64()
}
