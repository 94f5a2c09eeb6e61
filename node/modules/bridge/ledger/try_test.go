package ledger

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// withdrawalStep withdraws an amount of ETH or, if it has a body, runs the body inside Try and ignores the result.
type withdrawalStep struct {
	amount uint64
	key    string
	body   []withdrawalStep
}

// minWithdrawal and withdrawalFee are the settings for ETH in bridgeGenesis.
const minWithdrawal, withdrawalFee = 10, 3

// randomWithdrawals returns steps of which some fail because their amount is below the minimum.
func randomWithdrawals(r *rand.Rand, depth int) []withdrawalStep {
	steps := make([]withdrawalStep, 1+r.IntN(4))
	for i := range steps {
		if depth > 0 && r.IntN(2) == 0 {
			steps[i].body = randomWithdrawals(r, depth-1)
		} else {
			steps[i].amount = 5 + r.Uint64N(20)
			steps[i].key = fmt.Sprint(r.Uint64())
		}
	}
	return steps
}

func runWithdrawals(ctx *chain.Context, steps []withdrawalStep) error {
	for _, s := range steps {
		var err error
		if s.body != nil {
			_ = ctx.Try(func() error { return runWithdrawals(ctx, s.body) })
		} else {
			_, err = Withdraw(ctx, ctx.Sender(), s.key, "eth", ethsig.Address{9}, "ETH", chain.NewAmount(s.amount))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// modelWithdrawals is the naive model of runWithdrawals. It returns the withdrawals that remain and the new balance.
func modelWithdrawals(steps []withdrawalStep, balance uint64) (kept []withdrawalStep, left uint64, err error) {
	left = balance
	for _, s := range steps {
		switch {
		case s.body != nil:
			inner, rest, _ := modelWithdrawals(s.body, left)
			kept, left = append(kept, inner...), rest
		case s.amount < minWithdrawal || s.amount > left:
			return nil, balance, errors.New("refused")
		default:
			kept, left = append(kept, s), left-s.amount
		}
	}
	return kept, left, nil
}

// A withdrawal that Try rolls back leaves no trace: no record, used ID, fee, event or change of the bridge's funds. The
// state root is the same as on a chain that makes only the withdrawals that the model keeps.
func TestTryRollsBackWithdrawals(t *testing.T) {
	const seeds, transactions, deposited = 5, 12, 300
	user, message := newEVMWallet(1), json.RawMessage(`{"type":"run"}`)
	start := func(steps *[]withdrawalStep) *bridgeTest {
		app := minter(chain.Handlers{
			chain.On("run", func(ctx *chain.Context, _ struct{}) error { return runWithdrawals(ctx, *steps) }),
		})
		b := newBridgeTest(t, bridgeGenesis(), app)
		b.attest(deposit(1, user.pub, ethsig.Address{}, deposited))
		return b
	}
	for seed := range uint64(seeds) {
		r := rand.New(rand.NewPCG(seed, 0))
		var steps, kept, all []withdrawalStep
		withTry, plain, left := start(&steps), start(&kept), uint64(deposited)
		for range transactions {
			steps = randomWithdrawals(r, 3)
			var err error
			kept, left, err = modelWithdrawals(steps, left)
			if refused := withTry.try(user, message); (refused == "") != (err == nil) {
				t.Fatalf("seed %d: the chain returned %q and the model %v", seed, refused, err)
			}
			if err == nil {
				plain.must(user, message)
			}
			if withTry.s.Root() != plain.s.Root() {
				t.Fatalf("seed %d: %v has another result than %v", seed, steps, kept)
			}
			all = slices.Concat(all, kept)
		}
		for i, s := range all {
			if w := withTry.withdrawal(uint64(i + 1)); w == nil || w.Amount != chain.NewAmount(s.amount-withdrawalFee) {
				t.Fatalf("seed %d: withdrawal %d is %+v, want %d minus the fee", seed, i+1, w, s.amount)
			}
		}
	}
}
