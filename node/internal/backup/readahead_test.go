package backup

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// distantStore takes a second of virtual time to open a segment, and records how many segments are open at once.
type distantStore struct {
	Store
	mu         sync.Mutex
	open, peak int
}

func (s *distantStore) count(change int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open += change
	s.peak = max(s.peak, s.open)
}

func (s *distantStore) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	file, err := s.Store.Open(ctx, name)
	if err != nil || !strings.Contains(name, "/blocks/") {
		return file, err
	}
	s.count(1)
	time.Sleep(time.Second)
	return countedFile{file, s}, nil
}

type countedFile struct {
	io.ReadCloser
	store *distantStore
}

func (f countedFile) Close() error {
	f.store.count(-1)
	return f.ReadCloser.Close()
}

func TestSegmentsAreFetchedConcurrently(t *testing.T) {
	const segments = 3 * concurrentReads
	c := newTestChain(t)
	c.saveBlocks(1, 1)
	c.saveState()
	c.saveMore(segments)
	for name, read := range map[string]func(*testChain, Store) error{
		"replay": func(c *testChain, store Store) error {
			_, err := c.restoreFrom(store, RestoreOptions{}, io.Discard)
			return err
		},
		"replay that stops early": func(c *testChain, store Store) error {
			_, err := c.restoreFrom(store, toHeight(segments/2), io.Discard)
			return err
		},
		"history": func(c *testChain, store Store) error {
			return EmptySurvey(store).WriteHistory(c.t.Context(), io.Discard, c.prefix(), c.key)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(blockTime(segments + 1))) // virtual time starts before the chain does
			inBubble, store := *c, &distantStore{Store: c.store}
			inBubble.t = t
			must(t, read(&inBubble, store))
			if store.peak != concurrentReads || store.open != 0 {
				t.Errorf("%s: up to %d segments were open, want %d, and %d remain open", name, store.peak,
					concurrentReads, store.open)
			}
		})
	}
}

// endlessStore delivers files of zeros that never end.
type endlessStore struct {
	Store
	delivered atomic.Int64
}

func (s *endlessStore) Open(context.Context, string) (io.ReadCloser, error) {
	return io.NopCloser(s), nil
}

func (s *endlessStore) Read(p []byte) (int, error) {
	clear(p)
	s.delivered.Add(int64(len(p)))
	return len(p), nil
}

func TestLargeSegmentIsNotFetchedWhole(t *testing.T) {
	store := &endlessStore{}
	f := EmptySurvey(store).fetchSegment(t.Context(), fetchedSegment{})
	if got := store.delivered.Load(); got != readAheadBytes {
		t.Errorf("fetched %d bytes ahead, want %d", got, readAheadBytes)
	}
	if _, err := io.CopyN(io.Discard, f.file, 2*readAheadBytes); err != nil {
		t.Errorf("the rest cannot be read: %v", err)
	}
}

// A failure while a file is fetched ahead must not look like a truncated file, even if the store then recovers.
func TestFailedFetchIsReportedAfterItsData(t *testing.T) {
	f := &storedFile{ReadCloser: io.NopCloser(iotest.TimeoutReader(strings.NewReader("start")))}
	f.buffer(readAheadBytes)
	if data, err := io.ReadAll(f); string(data) != "start" || !errors.Is(err, iotest.ErrTimeout) {
		t.Errorf("got %q, %v, want the data and then the timeout", data, err)
	}
}
