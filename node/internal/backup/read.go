package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
)

// ErrUnreadable is returned when the store fails to list or deliver a file. It says nothing about the file's contents,
// so it must never lead to the advice to delete the file or to restore an older state.
var ErrUnreadable = errors.New("the backup store could not be read")

func unreadableError(err error) error { return fmt.Errorf("%w: %w", ErrUnreadable, err) }

// storedFile is an open backup file that remembers the first read error from the store. The decoders report any failed
// read as corruption, so this is how we tell a failing store from a corrupt file.
type storedFile struct {
	io.ReadCloser
	ahead   []byte                // read from the store, but not yet by the caller
	failure atomic.Pointer[error] // a decoder may read ahead in another goroutine
}

// openFile opens a file in the backup store. It returns ErrUnreadable if that fails.
func openFile(ctx context.Context, store Store, name string) (*storedFile, error) {
	r, err := store.Open(ctx, name)
	if err != nil {
		return nil, unreadableError(err)
	}
	return &storedFile{ReadCloser: r}, nil
}

// buffer reads the first limit bytes of the file into memory. If that fails, Read returns the error after those bytes.
func (f *storedFile) buffer(limit int64) {
	f.ahead, _ = io.ReadAll(io.LimitReader(f, limit))
}

func (f *storedFile) Read(p []byte) (int, error) {
	if len(f.ahead) > 0 {
		n := copy(p, f.ahead)
		f.ahead = f.ahead[n:]
		return n, nil
	}
	if failure := f.failure.Load(); failure != nil {
		return 0, *failure
	}
	n, err := f.ReadCloser.Read(p)
	if err != nil && err != io.EOF { // only a bare io.EOF marks the end of the file
		f.failure.CompareAndSwap(nil, &err)
	}
	return n, err
}

// wrapError replaces a decoder's error with ErrUnreadable if a read from the store has failed. It returns nil for nil.
func (f *storedFile) wrapError(err error) error {
	if failure := f.failure.Load(); err != nil && failure != nil {
		return unreadableError(*failure)
	}
	return err
}

// concurrentReads is the maximum number of concurrent reads from the store, and of concurrent listings.
const concurrentReads = 32

// readConcurrently calls read(i) concurrently for each i in [0, n), and returns the results and errors indexed by i.
func readConcurrently[T any](ctx context.Context, n int, read func(i int) (T, error)) ([]T, []error) {
	results, errs := make([]T, n), make([]error, n)
	var next atomic.Int64
	var readers sync.WaitGroup
	for range min(n, concurrentReads) {
		readers.Go(func() {
			for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
				if errs[i] = ctx.Err(); errs[i] == nil {
					results[i], errs[i] = read(i)
				}
			}
		})
	}
	readers.Wait()
	return results, errs
}
