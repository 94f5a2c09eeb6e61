package fastsync

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
)

// TestCloseWaitsForReaders verifies that it is safe to close the store once Server.Close has returned: Close waits for
// running requests, and later requests are refused.
func TestCloseWaitsForReaders(t *testing.T) {
	reading, read := make(chan struct{}), make(chan struct{})
	s := NewServer(ServerConfig{
		Store: storetest.Open(t, vfs.NewMem()), Logger: zerolog.Nop(),
		Chain: finalFunc(func(block.Height) (block.Final, error) {
			close(reading)
			<-read
			return block.Final{}, statusErrorf(http.StatusNotFound, "none")
		}),
	})
	get := func() int {
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, pathBlocks+"?from=1&to=1", nil))
		return w.Code
	}
	first, closed := make(chan int, 1), make(chan error, 1)
	go func() { first <- get() }()
	<-reading
	go func() { closed <- s.Close() }()
	for s.reading.TryRLock() { // spin until Close is waiting for the lock
		s.reading.RUnlock()
	}
	select {
	case err := <-closed:
		t.Fatalf("Close returns while a request reads the store: %v", err)
	default:
	}
	close(read)
	if err := <-closed; err != nil {
		t.Error(err)
	}
	if code := <-first; code != http.StatusNotFound {
		t.Errorf("the request that was running gets %d", code)
	}
	if code := get(); code != http.StatusServiceUnavailable {
		t.Errorf("a later request gets %d", code)
	}
}

type finalFunc func(block.Height) (block.Final, error)

func (f finalFunc) Final(h block.Height) (block.Final, error) { return f(h) }
func (finalFunc) HoldStates() func()                          { return func() {} }

func (finalFunc) RequestCheckpoint() error { return nil }
