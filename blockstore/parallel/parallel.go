// Package parallel spreads independent pieces of one block's work, such as signature checks and Merkle tree updates,
// over the machine's cores. How the work is split never affects its result, so the nodes of a cluster may differ in it.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package parallel

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
)

// bytesPerUnit is the amount of payload in one unit of [Workers.MinPart].
const bytesPerUnit = 1 << 10

// Workers says how far a job may be split. The zero value keeps every job on the calling goroutine.
type Workers struct {
	// Count is the number of cores that one job should keep busy.
	Count int
	// MinPart is the smallest amount of work that is worth a goroutine, in units of 10 to 20 µs. One unit is a
	// signature, a KiB of payload, or two keys of the state. Tests lower it, so that small blocks are split too.
	MinPart int
}

// Default returns the settings for production, with GOMAXPROCS workers. In a batch of 16 signatures, each costs only a
// tenth more than in a batch of 64.
func Default() Workers { return Workers{Count: runtime.GOMAXPROCS(0), MinPart: 16} }

// For returns the number of goroutines, at least 1, for a job of the given size, in the units of [Workers.MinPart].
func (w Workers) For(units int) int { return max(1, min(w.Count, units/max(1, w.MinPart))) }

// ForKeys is like [Workers.For], for a job that reads or updates the given number of state keys.
func (w Workers) ForKeys(keys int) int { return w.For(keys / 2) }

// ForBytes is like [Workers.For], for a job that parses the given number of payload bytes.
func (w Workers) ForBytes(n int) int { return w.For(n / bytesPerUnit) }

// MinPartBytes returns [Workers.MinPart] as a number of payload bytes.
func (w Workers) MinPartBytes() int { return w.MinPart * bytesPerUnit }

// Run calls do(i) for i from 0 to n-1, on up to the given number of goroutines including the caller's. It starts the
// calls in ascending order, and returns when all have finished. A panic is raised again on the caller's goroutine,
// with its original stack trace, so that it has the same effect as without Run: for example, it fails a client's
// request instead of crashing the node. do must not call [runtime.Goexit].
func Run(n, goroutines int, do func(i int)) {
	var next atomic.Int64
	var panicked atomic.Value
	work := func() {
		finished := false
		defer func() {
			if !finished { // also after Goexit, because the caller would otherwise use an incomplete result
				panicked.CompareAndSwap(nil, fmt.Sprintf("%v\n\n%s", recover(), debug.Stack()))
			}
		}()
		for i := int(next.Add(1)) - 1; i < n; i = int(next.Add(1)) - 1 {
			do(i)
		}
		finished = true
	}
	var wg sync.WaitGroup
	for range min(goroutines, n) - 1 {
		wg.Go(work)
	}
	work()
	wg.Wait()
	if v := panicked.Load(); v != nil {
		panic(v)
	}
}
