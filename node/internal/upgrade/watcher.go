package upgrade

import (
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// Watcher derives upgrade events by comparing each final state with the previous state. Only the goroutine that
// finalizes blocks may use it.
type Watcher struct {
	last *statemachine.State
	at   time.Time // when last became final
}

// NewWatcher returns a Watcher for a chain whose latest final state was st when the node started.
func NewWatcher(st *statemachine.State, started time.Time) *Watcher {
	return &Watcher{last: st, at: started}
}

// Advance returns the upgrade events caused by the block that produced st. If that block is the first of a new version,
// pause is the time since the previous block. Otherwise pause is 0.
func (w *Watcher) Advance(st *statemachine.State) (events []api.UpgradeEvent, pause time.Duration) {
	last := w.last
	at := w.at
	now := time.Now()
	w.last, w.at = st, now
	add := func(change, version string) {
		events = append(events, api.UpgradeEvent{Change: change, Version: version, Height: st.Height()})
	}
	before, after := last.Proposal(), st.Proposal()
	switch {
	case after != nil && (before == nil || before.Height != after.Height):
		add("proposed", after.Version)
	case after != nil && len(after.Confirmed) > len(before.Confirmed):
		add("confirmed", after.Version)
	case after == nil && before != nil && st.ChainVersion() == last.ChainVersion():
		add("canceled", before.Version)
	}
	if st.OutgoingVersion() != "" {
		add("initiated", st.ChainVersion())
		// a snapshot may have skipped the switch
	} else if last.OutgoingVersion() != "" || last.ChainVersion() != st.ChainVersion() {
		add("activated", st.ChainVersion())
		if st.Height() == last.Height()+1 {
			pause = now.Sub(at)
		}
	}
	return events, pause
}
