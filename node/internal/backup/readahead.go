package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/archive"
)

// readAheadBytes is how much of a segment is fetched before its turn. With [concurrentReads], it limits the fetched
// data to 64 MiB. The rest of a larger segment is streamed while it is decoded.
const readAheadBytes = 2 << 20

// fetchedSegment is a segment whose file is open, unless err says why it could not be listed or opened.
type fetchedSegment struct {
	segment
	file *storedFile
	err  error
}

// listedGroup is the result of listing the group that contains the height from.
type listedGroup struct {
	from     block.Height
	segments []segment
	foreign  []string
	err      error
}

// fetchSegments lists the given groups, and yields their segments in order. An object store takes 100 ms or more per
// request, and a year of blocks consists of 650,000 files, so it lists and fetches ahead of the caller. A group that
// cannot be listed yields one nameless segment with the error. Each file is closed when the caller asks for the next.
func (s *Survey) fetchSegments(ctx context.Context, groups []block.Height,
	list func(context.Context, block.Height) listedGroup,
) iter.Seq[fetchedSegment] {
	listed := func(yield func(fetchedSegment) bool) {
		for g := range readAhead(ctx, slices.Values(groups), list, func(listedGroup) {}) {
			if g.err != nil {
				yield(fetchedSegment{segment: segment{HeightRange: block.HeightRange{From: g.from}}, err: g.err})
				return
			}
			s.recordForeignFiles(g.foreign)
			for _, segment := range g.segments {
				if !yield(fetchedSegment{segment: segment}) {
					return
				}
			}
		}
	}
	return readAhead(ctx, listed, s.fetchSegment, fetchedSegment.close)
}

func (s *Survey) fetchSegment(ctx context.Context, f fetchedSegment) fetchedSegment {
	if f.err != nil {
		f.err = unreadableError(f.err)
	} else if f.file, f.err = openFile(ctx, s.store, f.name); f.err == nil {
		f.file.buffer(readAheadBytes)
	}
	return f
}

func (f fetchedSegment) close() {
	if f.file != nil {
		_ = f.file.Close() // only read from
	}
}

// read calls each for every block in the segment, highest first. If the store fails, it returns [ErrUnreadable] with
// the name of the file.
func (f fetchedSegment) read(key Key, each func(block.Final) error) error {
	err := f.err
	if err == nil {
		var plain io.Reader
		if plain, err = decrypt(f.file, key.Identity); err == nil {
			err = archive.ReadHistory(plain, each)
		}
		err = f.file.wrapError(err)
	}
	if errors.Is(err, ErrUnreadable) && f.name != "" {
		return fmt.Errorf("%s: %w", f.name, err)
	}
	return err
}

// readAhead yields fetch(x) for each x in inputs, in order. It runs one fetch at first, and one more concurrently for
// each result that it has yielded, up to [concurrentReads], so a caller that stops early wastes few requests. Every
// result is passed to release, after its turn or when the iteration ends. No fetch outlives the iteration.
func readAhead[In, Out any](ctx context.Context, inputs iter.Seq[In], fetch func(context.Context, In) Out,
	release func(Out),
) iter.Seq[Out] {
	return func(yield func(Out) bool) {
		ctx, cancel := context.WithCancel(ctx)
		var running []chan Out
		defer func() {
			cancel()
			for _, result := range running {
				release(<-result)
			}
		}()
		yieldFirst := func() bool {
			out := <-running[0]
			running = running[1:]
			defer release(out)
			return yield(out)
		}
		window := 1
		for in := range inputs {
			result := make(chan Out, 1)
			go func() { result <- fetch(ctx, in) }()
			if running = append(running, result); len(running) == window {
				if !yieldFirst() {
					return
				}
				window = min(window+1, concurrentReads)
			}
		}
		for len(running) > 0 {
			if !yieldFirst() {
				return
			}
		}
	}
}
