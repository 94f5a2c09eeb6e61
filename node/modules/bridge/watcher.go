package bridge

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// TheftAlarm is the advice after a payment that the chain did not order.
const TheftAlarm = "the contract has made a payment that the chain did not order: unless the chain has lost blocks, " +
	"keys are stolen, so run `bridge direct pause` and `bridge direct stop` now"

// watcher reports what waits in the contract, and what has left it: a thief sends signed calls to the contract without
// the chain. It also lets new keys take effect on the chain when they are due.
type watcher struct {
	link  *Link
	chain Chain
	voter *Voter // nil on a submitter
	log   zerolog.Logger

	guard      atomic.Pointer[evm.GuardState]     // nil before the first answer
	pending    atomic.Pointer[ledger.PendingKeys] // those that wait on the chain, or nil
	keysDiffer atomic.Bool
	foreign    atomic.Int64 // counts the signed calls in waiting that the chain does not have

	waiting contract.Waiting
	readAt  time.Time // of waiting

	unordered atomic.Int64                       // counts the payments that the chain did not order
	surplus   atomic.Pointer[map[string]float64] // by asset, nil while it is unknown
	backlog   backlog
	countedAt time.Time // of surplus
	// unknown has the payments in the backlog without a withdrawal in this node's state. The first one has been the
	// first since unknownSince.
	unknown      []ledger.Event
	unknownSince time.Time
}

// rereadWaiting is how often a watcher reads the logs of waiting signed calls while the contract's guard state is
// unchanged.
const rereadWaiting = time.Minute

// pollsPerCount spares the provider: a count of the holdings takes a request for each asset.
const pollsPerCount = 5

// pollsBehind is how long a node may lack the withdrawal of a payment without an alarm: the node may be catching up.
const pollsBehind = 15

func (w *watcher) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error) {
	w.countUnordered(b) // needs no provider
	pending, err := st.PendingKeys()
	if err != nil {
		return pause{}, err
	}
	w.pending.Store(pending)
	now, err := w.link.External.GuardState(ctx)
	if err != nil {
		return pause{}, fmt.Errorf("ask for pauses and delays: %w", err)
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
	report(before.HeldUntil, now.HeldUntil, "the contract holds a payment above a limit: bridge stop returns it")
	report(before.KeysAt, now.KeysAt, "new keys wait in the contract: two groups can take them back")
	if now.HeldUntil != before.HeldUntil || now.KeysAt != before.KeysAt || now.Stops != before.Stops {
		w.readAt = time.Time{}
	}
	if time.Since(w.countedAt) >= pollsPerCount*w.link.Poll {
		err = w.compareHoldings(ctx, b, st)
	}
	err = errors.Join(err, w.compareOrders(ctx, b, st), w.compareKeys(ctx, b, st), w.activateKeys(ctx))
	return pause{poll: true}, err
}

// compareHoldings compares what the contract holds with what it owes. It reads the events that the chain has not
// executed, because hacked processors can keep a theft from the chain (PROTOCOL B24).
func (w *watcher) compareHoldings(ctx context.Context, b *ledger.Bridge, st *ledger.State) error {
	held, err := w.link.External.Holdings(ctx, tokensOf(&b.Config))
	if err != nil {
		return fmt.Errorf("read the contract's holdings: %w", err)
	}
	switch err := w.backlog.read(ctx, w.link.External, b.Events, b.History, b.Start, held); {
	case errors.Is(err, errChanged):
		w.surplus.Store(nil)
		return nil // a fork, a provider that is behind, or a divergence, which the disputers report
	case err != nil:
		return err
	}
	sums := books{}
	unordered, err := sums.addEvents(w.backlog, func(e *ledger.Event) (*ledger.Withdrawal, error) {
		return st.Withdrawal(b.Name, e.Withdrawal)
	})
	if err := errors.Join(err, eachWithdrawal(st, b.Name, 0, func(open *ledger.Withdrawal) bool {
		add(&sums.of(open.Token).open, open.Amount)
		return true
	})); err != nil {
		return err
	}
	surplus := map[string]float64{}
	for _, a := range b.Assets {
		supply, err := st.Supply(a.Asset)
		if err != nil {
			return err
		}
		add(&sums.of(a.Token).accounts, supply)
		surplus[a.Asset], _ = sums.of(a.Token).surplus(held.Amounts[a.Token]).Float64()
	}
	w.surplus.Store(&surplus)
	w.countedAt = time.Now()
	if len(unordered) == 0 || len(w.unknown) == 0 || w.unknown[0] != unordered[0] {
		w.unknownSince = w.countedAt
	}
	w.unknown = unordered
	w.countUnordered(b)
	return nil
}

// countUnordered raises the alarm for the unordered payments that the chain has executed, and for later ones.
func (w *watcher) countUnordered(b *ledger.Bridge) {
	n := int64(len(b.Unordered))
	for i := range w.unknown {
		if w.unknown[i].ID > b.Events && w.countedAt.Sub(w.unknownSince) >= pollsBehind*w.link.Poll {
			n++
		}
	}
	if n > w.unordered.Swap(n) {
		w.log.Error().Int64("payments", n).Msg(TheftAlarm)
	}
}

// compareOrders counts the waiting signed calls that the chain does not have. Otherwise a thief could hide behind an
// honest signed call, whose alarm the operators have seen already.
func (w *watcher) compareOrders(ctx context.Context, b *ledger.Bridge, st *ledger.State) error {
	if time.Since(w.readAt) > rereadWaiting {
		waiting, err := w.link.External.Waiting(ctx)
		if err != nil {
			return fmt.Errorf("read the signed calls that wait: %w", err)
		}
		w.waiting = waiting
		w.readAt = time.Now()
	}
	var foreign int64
	for _, h := range w.waiting.Payments {
		open, err := st.Withdrawal(b.Name, h.Withdrawal)
		if err != nil {
			return err
		}
		end, err := st.WithdrawalEnd(b.Name, h.Withdrawal) // since the logs were read
		if err != nil {
			return err
		}
		same := open != nil && !open.Void && open.Token == h.Token && open.To == h.To && open.Amount == h.Amount
		if end == nil && !same {
			foreign++
		}
	}
	for _, a := range w.waiting.Sets {
		before := *b
		before.Version = a.Version - 1
		order, err := st.ConfigureCall(&before)
		if err != nil {
			return err
		}
		if !a.Is(order) {
			foreign++
		}
	}
	if before := w.foreign.Swap(foreign); foreign > before {
		w.log.Warn().Int64("orders", foreign).
			Msg("signed calls wait in the contract that the chain does not have: bridge waiting lists them")
	}
	return nil
}

// compareKeys notes if the contract has keys or a version of them that the chain does not have. Then payments or the
// next rotation fail.
func (w *watcher) compareKeys(ctx context.Context, b *ledger.Bridge, st *ledger.State) error {
	sets := st.Sets(b)
	keys, err := w.link.External.Keys(ctx)
	if err != nil {
		return fmt.Errorf("read the contract's keys: %w", err)
	}
	pending := w.pending.Load()
	newest := st.KeysVersion()
	if pending != nil && pending.Keys.Call(&b.Config).Sets.Hash() == sets.Hash() {
		// For this contract, the change of another bridge is a signed call for the present keys, which does not wait.
		newest++
	}
	differ := keys.Version > newest || keys.Version >= st.KeysVersion() && keys.Hash != sets.Hash()
	if before := w.keysDiffer.Swap(differ); differ && !before {
		w.log.Warn().Uint64("contract", keys.Version).Uint64("chain", st.KeysVersion()).
			Msg("the contract has a version of the keys that the chain does not have: see BRIDGE.md if that lasts")
	}
	return nil
}

// activateKeys comes last in a step: hacked processors must not keep the watcher from the contract.
func (w *watcher) activateKeys(ctx context.Context) (err error) {
	pending := w.pending.Load()
	if pending != nil && w.voter != nil && w.chain.Ready() == nil && time.Now().After(pending.Due) {
		err = send(ctx, w.voter.Sender, ledger.ActivateKeysMessage{})
	}
	if err != nil && !redundant(err) {
		return fmt.Errorf("activate new keys: %w", err)
	}
	return nil
}

// collect reports the metrics of the contract.
func (w *watcher) collect(gauge func(name, help string, v float64, bridge string)) {
	gauge("bridge_unordered_payments", "Payments of the contract that the chain did not order, until a resolution.",
		float64(w.unordered.Load()), w.link.Name)
	g := w.guard.Load()
	if g == nil {
		return
	}
	left := func(until uint64) float64 { return float64(until - min(until, g.Now)) }
	waiting := func(until uint64) float64 {
		if until == 0 {
			return 0
		}
		return max(left(until), 1) // what is due can take effect at any time
	}
	gauge("bridge_paused_seconds", "How long the contract stays paused.", left(g.PausedUntil), w.link.Name)
	gauge("bridge_held_seconds",
		"How long the newest payment above a limit still waits, at least 1 until all are made or stopped.",
		waiting(g.HeldUntil), w.link.Name)
	keysAt := g.KeysAt
	if p := w.pending.Load(); p != nil && keysAt == 0 { // a thief can keep its vote from the contract
		keysAt = uint64(p.Due.Unix())
	}
	gauge("bridge_new_keys_seconds",
		"How long new keys still wait on either chain, at least 1 until they are installed.",
		waiting(keysAt), w.link.Name)
	gauge("bridge_foreign_orders", "Signed calls that wait in the contract, and that the chain does not have.",
		float64(w.foreign.Load()), w.link.Name)
	gauge("bridge_keys_differ", "1 while the contract has a version of the keys that the chain does not have.",
		oneIf(w.keysDiffer.Load()), w.link.Name)
}
