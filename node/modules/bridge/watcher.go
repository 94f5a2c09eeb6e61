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

// watcher reports what waits in the contract: a delay helps only if somebody notices it, and a thief sends signed calls
// to the contract without the chain. It also lets new keys take effect on the chain when they are due.
type watcher struct {
	link  *Link
	chain Chain
	voter *Voter // nil on a submitter
	log   zerolog.Logger

	guard      atomic.Pointer[evm.GuardState] // nil before the first answer
	keysDiffer atomic.Bool
	foreign    atomic.Int64 // counts the signed calls in waiting that the chain does not have

	waiting contract.Waiting
	readAt  time.Time // of waiting
}

// rereadWaiting is how often a watcher reads the logs of waiting signed calls while the contract's guard state is
// unchanged.
const rereadWaiting = time.Minute

func (w *watcher) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error) {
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
	if w.chain.Ready() == nil { // an old state lacks honest signed calls and keys
		err = errors.Join(w.compareOrders(ctx, b, st), w.compareKeys(ctx, b, st), w.activateKeys(ctx, st))
	}
	return pause{poll: true}, err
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
		closed := open == nil && h.Withdrawal > 0 && h.Withdrawal < b.NextWithdrawal // since the logs were read
		same := open != nil && !open.Void && open.Token == h.Token && open.To == h.To && open.Amount == h.Amount
		if !closed && !same {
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

// compareKeys notes if the contract has keys, a version of them or a successor that the chain does not have, or if
// only the chain has moved. Then payments or the next rotation fail.
func (w *watcher) compareKeys(ctx context.Context, b *ledger.Bridge, st *ledger.State) error {
	sets := st.Sets(b)
	keys, err := w.link.External.Keys(ctx)
	if err != nil {
		return fmt.Errorf("read the contract's keys: %w", err)
	}
	pending, err := st.PendingKeys()
	if err != nil {
		return err
	}
	newest := st.KeysVersion()
	if pending != nil && pending.Keys.Change != nil && pending.Keys.Change.Bridge != w.link.Name {
		// For this contract, the change of another bridge is a signed call for the present keys, which does not wait.
		newest++
	}
	otherKeys := keys.Version > newest || keys.Version >= st.KeysVersion() && keys.Hash != sets.Hash()
	onlyContractMoved := !keys.Successor.IsZero() && keys.Successor != b.ContractAt(keys.Version)
	onlyChainMoved := !w.link.contract.IsZero() && w.link.contract != b.Contract
	differ := otherKeys || onlyContractMoved || onlyChainMoved
	if before := w.keysDiffer.Swap(differ); differ && !before {
		w.log.Warn().Uint64("contract", keys.Version).Uint64("chain", st.KeysVersion()).
			Msg("the contract has a version of the keys that the chain does not have: see BRIDGE.md if that lasts")
	}
	return nil
}

// activateKeys comes last in a step: hacked processors must not keep the watcher from the contract.
func (w *watcher) activateKeys(ctx context.Context, st *ledger.State) error {
	pending, err := st.PendingKeys()
	if err == nil && pending != nil && w.voter != nil && time.Now().After(pending.Due) {
		err = send(ctx, w.voter.Sender, ledger.ActivateKeysMessage{})
	}
	if err != nil && !redundant(err) {
		return fmt.Errorf("activate new keys: %w", err)
	}
	return nil
}

// collect reports the metrics of the contract.
func (w *watcher) collect(gauge func(name, help string, v float64, bridge string)) {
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
	gauge("bridge_new_keys_seconds", "How long announced keys still wait, at least 1 until they are installed.",
		waiting(g.KeysAt), w.link.Name)
	gauge("bridge_foreign_orders", "Signed calls that wait in the contract, and that the chain does not have.",
		float64(w.foreign.Load()), w.link.Name)
	gauge("bridge_keys_differ", "1 while the contract has a version of the keys that the chain does not have.",
		oneIf(w.keysDiffer.Load()), w.link.Name)
}
