package roles

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// maxBatchSize is the maximum number of events or withdrawals in one message.
const maxBatchSize = 256

// listener votes on the chain for (attests) the contract's final events.
type listener struct {
	link    *Link
	voter   *Voter
	history historyChecker

	seen atomic.Uint64 // id of the latest final contract event read
}

func (l *listener) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (waitCondition, error) {
	if err := l.voter.checkMembership("listener", st.Sets(b).Listeners); err != nil {
		return waitCondition{}, err
	}
	// Wait until our provider has confirmed every executed event. Other listeners may simply be ahead of us.
	if confirmed, err := l.history.run(ctx, l.link, b, st); confirmed != b {
		return waitCondition{poll: true}, err
	}
	events, err := l.link.External.Events(ctx, b.Events, b.Start, maxBatchSize)
	if err != nil {
		return waitCondition{}, fmt.Errorf("read events: %w", err)
	}
	l.seen.Store(b.Events + uint64(len(events)))
	votes, err := st.Votes(b.Name, chain.EVMAccount(l.voter.Key.Address()))
	if err != nil {
		return waitCondition{}, err
	}
	next := waitCondition{poll: true}
	if len(events) == maxBatchSize {
		// Wake up as soon as this batch has been executed, so that we can attest the next one.
		next.events = events[maxBatchSize-1].ID
	}
	first := slices.IndexFunc(events, func(e ledger.Event) bool { return votes[e.ID] != e })
	if first < 0 {
		return next, nil
	}
	l.link.counts.attest.Add(1)
	err = submitMessage(ctx, l.voter.Sender, ledger.AttestMessage{Bridge: b.Name, Events: events[first:]})
	if isRedundant(err) {
		err = nil // the events were executed in the meantime
	}
	return next, err
}
