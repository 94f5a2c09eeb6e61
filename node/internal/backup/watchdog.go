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

// watchedStore resets a watchdog timer whenever a request to the store completes or transfers data.
type watchedStore struct {
	store    Store
	watchdog *time.Timer
}

type noProgressKey struct{}

// withoutProgress returns a context whose requests do not reset the watchdog.
func withoutProgress(ctx context.Context) context.Context {
	return context.WithValue(ctx, noProgressKey{}, true)
}

func (s watchedStore) progress(ctx context.Context) {
	if ctx.Value(noProgressKey{}) == nil {
		s.watchdog.Reset(stallTimeout)
	}
}

func (s watchedStore) List(ctx context.Context, dir string) ([]string, error) {
	defer s.progress(ctx)
	return s.store.List(ctx, dir)
}

func (s watchedStore) Put(ctx context.Context, name string, r io.Reader) error {
	defer s.progress(ctx)
	return s.store.Put(ctx, name, progressReader{io.NopCloser(r), func() { s.progress(ctx) }})
}

func (s watchedStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	file, err := s.store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	return progressReader{file, func() { s.progress(ctx) }}, nil
}

func (s watchedStore) Delete(ctx context.Context, name string) error {
	defer s.progress(ctx)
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
