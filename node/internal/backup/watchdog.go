package backup

import (
	"context"
	"fmt"
	"io"
	"time"
)

// stallTimeout is how long a run may go without progress. A hung run must end, because the timer does not start the
// next run until then. The timeout leaves room for the fsync of a large state on a network volume.
const stallTimeout = 30 * time.Minute

var errStalled = fmt.Errorf("backup stalled: no data transferred between the node and the backup store for %v",
	stallTimeout)

// watchdogStore resets a watchdog timer whenever a request to the store completes or transfers data.
type watchdogStore struct {
	store    Store
	watchdog *time.Timer
}

type noProgressKey struct{}

// withoutProgress returns a context whose requests do not reset the watchdog.
func withoutProgress(ctx context.Context) context.Context {
	return context.WithValue(ctx, noProgressKey{}, true)
}

func (s watchdogStore) resetWatchdog(ctx context.Context) {
	if ctx.Value(noProgressKey{}) == nil {
		s.watchdog.Reset(stallTimeout)
	}
}

func (s watchdogStore) List(ctx context.Context, dir string) ([]string, error) {
	defer s.resetWatchdog(ctx)
	return s.store.List(ctx, dir)
}

func (s watchdogStore) Put(ctx context.Context, name string, r io.Reader) error {
	defer s.resetWatchdog(ctx)
	return s.store.Put(ctx, name, progressReader{io.NopCloser(r), func() { s.resetWatchdog(ctx) }})
}

func (s watchdogStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	file, err := s.store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	return progressReader{file, func() { s.resetWatchdog(ctx) }}, nil
}

func (s watchdogStore) Delete(ctx context.Context, name string) error {
	defer s.resetWatchdog(ctx)
	return s.store.Delete(ctx, name)
}

// progressReader calls progress after every read.
type progressReader struct {
	io.ReadCloser
	progress func()
}

func (r progressReader) Read(p []byte) (int, error) {
	defer r.progress()
	return r.ReadCloser.Read(p)
}
