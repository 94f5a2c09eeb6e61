package roles

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// ErrShortfall is returned while a contract holds less than it owes.
var ErrShortfall = errors.New(
	"the contract holds less than it owes: unless the cause is known, run `bridge direct pause` now")

// watcher monitors the contract for pauses, delayed calls and missing funds. It reads the contract directly, because
// an attacker with stolen keys can call it without involving the chain. It also compares the event histories of both
// chains, so that a divergence is detected even while the other roles are idle.
type watcher struct {
	link    *Link
	log     zerolog.Logger
	history historyChecker
	backlog eventBacklog

	guard     atomic.Pointer[evm.GuardState] // nil until first read
	audit     atomic.Pointer[Audit]          // nil while the surplus is unknown
	auditedAt time.Time
}

// pollsPerAudit is the number of poll intervals between audits. An audit costs one request per asset, so running it on
// every poll would put needless load on the provider.
const pollsPerAudit = 5

func (w *watcher) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (waitCondition, error) {
	_, diverged := w.history.run(ctx, w.link, b, st)
	return waitCondition{poll: true}, errors.Join(diverged, w.readGuard(ctx), w.maybeAudit(ctx, b, st))
}

// readGuard fetches the contract's guard state, and logs a warning for each new pause, held payment or announced key
// change.
func (w *watcher) readGuard(ctx context.Context) error {
	now, err := w.link.External.GuardState(ctx)
	if err != nil {
		return fmt.Errorf("read the contract's pause and delay state: %w", err)
	}
	before := w.guard.Swap(&now)
	if before == nil {
		before = &evm.GuardState{}
	}
	report := func(before, until uint64, text string) {
		if until > max(before, now.Now) {
			w.log.Warn().Time("until", time.Unix(int64(until), 0)).Msg(text)
		}
	}
	report(before.PausedUntil, now.PausedUntil, "the contract is paused")
	report(before.HeldUntil, now.HeldUntil, "contract is holding a payment above the limit; run `bridge waiting`")
	report(before.KeysAt, now.KeysAt, "new keys or settings are pending in the contract; run `bridge waiting`")
	return nil
}

// maybeAudit runs an audit if one is due. It returns [ErrShortfall] if the latest audit found that the contract
// holds less than it owes (PROTOCOL B22), and another error if a balance was unreadable.
func (w *watcher) maybeAudit(ctx context.Context, b *ledger.Bridge, st *ledger.State) error {
	if time.Since(w.auditedAt) >= pollsPerAudit*w.link.Poll {
		described, err := toAPIBridge(st, b)
		if err != nil {
			return err
		}
		a, err := w.backlog.audit(ctx, &described, w.link.External, func(id block.Hash) (api.Withdrawal, error) {
			record, err := st.Payout(b.Name, id)
			if err != nil {
				return api.Withdrawal{}, err
			}
			open, err := st.Withdrawal(b.Name, record.Withdrawal)
			if open == nil {
				return api.Withdrawal{}, err
			}
			return toAPIWithdrawal(open), nil
		})
		// Ignore errDiverged here. An audit reads blocks that are not final, so a shallow reorg or a lagging provider
		// also causes that error. Real divergences are reported by w.history, which compares final blocks.
		if err != nil && !errors.Is(err, errDiverged) {
			return err
		}
		w.audit.Store(a)
		w.auditedAt = time.Now()
	}
	if a := w.audit.Load(); a != nil {
		return a.Err()
	}
	return nil
}

// collectMetrics emits the metrics from the latest audit and guard state.
func (w *watcher) collectMetrics(gauge func(name, help string, v float64, bridge string, labels ...string)) {
	if a := w.audit.Load(); a != nil {
		for _, x := range a.Assets {
			if surplus, err := strconv.ParseFloat(x.Surplus, 64); err == nil { // an unreadable token has none
				gauge("bridge_surplus", "What the contract holds, minus what it owes.", surplus, w.link.Name,
					"asset", x.Asset)
			}
		}
	}
	g := w.guard.Load()
	if g == nil {
		return
	}
	left := func(until uint64) float64 { return float64(until - min(until, g.Now)) }
	gauge("bridge_paused_seconds", "How long the contract stays paused.", left(g.PausedUntil), w.link.Name)
	// The "due" label makes each new delayed call fire a separate alert. Otherwise an attacker's call could hide
	// behind a legitimate one whose alert the operators have already seen.
	waiting := func(name, help string, until uint64) {
		if until != 0 {
			gauge(name, help, max(left(until), 1), w.link.Name, "due", strconv.FormatUint(until, 10))
		}
	}
	waiting("bridge_held_seconds",
		"Remaining delay of the latest held payment; at least 1 until all held payments are made or stopped.",
		g.HeldUntil)
	waiting("bridge_new_keys_seconds",
		"Remaining delay of the latest announced keys or settings; at least 1 until installed or canceled.",
		g.KeysAt)
}
