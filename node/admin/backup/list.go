package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/raftify/core"
)

// listTimeout is how long a recovery waits for the backup store.
const listTimeout = 10 * time.Second

// ListStates returns the highest state of each prefix that belongs to a chain, for a recovery (PROTOCOL F9). location
// is the path or URL of the store, and source is the chain's [Key.Source]. If the store fails or hangs, ListStates
// returns the reason together with the states that it has found so far.
func ListStates(ctx context.Context, store Store, location string, source block.Hash) recovery.Backups {
	ctx, cancel := context.WithTimeoutCause(ctx, listTimeout, fmt.Errorf("no response within %v", listTimeout))
	defer cancel()
	l := &stateLister{store: store, location: strings.TrimSuffix(location, "/"), source: source}
	done := make(chan error, 1)
	go func() { done <- l.list(ctx) }() // a system call on a hung mount ignores ctx, so we may have to abandon it
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	found := recovery.Backups{States: slices.Clone(l.found)}
	if err != nil {
		found.Error = fmt.Sprintf("%s: %v", location, err)
	}
	return found
}

// stateLister collects the result of ListStates.
type stateLister struct {
	store    Store
	location string
	source   block.Hash

	mu    sync.Mutex
	found []recovery.SavedState
}

// list starts with the latest cluster, which matters most if time runs out.
func (l *stateLister) list(ctx context.Context) error {
	names, err := l.store.List(ctx, "")
	for _, prefix := range slices.Backward(slices.SortedFunc(slices.Values(names), comparePrefixes)) {
		if prefixPattern.MatchString(prefix) {
			err = errors.Join(err, l.addHighest(ctx, prefix))
		}
	}
	return err
}

func (l *stateLister) addHighest(ctx context.Context, prefix string) error {
	term, _, _ := strings.Cut(prefix, "-")
	formed, err := strconv.ParseUint(term, 10, 64)
	if err != nil {
		return fmt.Errorf("%s: %w", prefix, err)
	}
	states, _, err := listStates(ctx, l.store, prefix)
	if i := slices.IndexFunc(states, func(s stateFile) bool { return !l.ofOtherChain(ctx, s.name) }); i >= 0 {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.found = append(l.found, recovery.SavedState{
			Location: l.location + "/" + states[i].name, Formed: core.Term(formed), Height: states[i].height,
			Time: states[i].time,
		})
	}
	return err
}

// ofOtherChain reports whether a state names another genesis file. An unreadable state may belong to this chain.
func (l *stateLister) ofOtherChain(ctx context.Context, name string) bool {
	file, err := l.store.Open(ctx, name)
	if err != nil {
		return false
	}
	defer file.Close() //nolint:errcheck // only read from
	h, err := readHead(file)
	return err == nil && h.source != l.source
}
