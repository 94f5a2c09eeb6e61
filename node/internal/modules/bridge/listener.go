package bridge

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// batch is the maximum number of events or withdrawals in one message.
const batch = 256

// listener votes on the chain for (attests) the contract's final events.
type listener struct {
	link    *Link
	voter   *Voter
	history comparison

	seen atomic.Uint64 // id of the latest final contract event read
}

func (l *listener) step(ctx context.Context, b *ledger.Bridge, st *ledger.State) (pause, error) {
	if err := l.voter.check("listener", st.Sets(b).Listeners); err != nil {
		return pause{}, err
	}
	// Wait until our provider has confirmed every executed event. Other listeners may simply be ahead of us.
	if confirmed, err := l.history.run(ctx, l.link, b, st); confirmed != b {
		return pause{poll: true}, err
	}
	events, err := l.link.External.Events(ctx, b.Events, b.Start, batch)
	if err != nil {
		return pause{}, fmt.Errorf("read events: %w", err)
	}
	l.seen.Store(b.Events + uint64(len(events)))
	votes, err := st.Votes(b.Name, chain.EVMAccount(l.voter.Key.Address()))
	if err != nil {
		return pause{}, err
	}
	next := pause{poll: true}
	if len(events) == batch {
		// Wake up as soon as this batch has been executed, so that we can attest the next one.
		next.events = events[batch-1].ID
	}
	first := slices.IndexFunc(events, func(e ledger.Event) bool { return votes[e.ID] != e })
	if first < 0 {
		return next, nil
	}
	l.link.counts.attest.Add(1)
	err = send(ctx, l.voter.Sender, ledger.AttestMessage{Bridge: b.Name, Events: events[first:]})
	if redundant(err) {
		err = nil // the events were executed in the meantime
	}
	return next, err
}
