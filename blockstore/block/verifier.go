package block

import (
	"crypto/ed25519"
	"runtime"
	"slices"
	"sync"

	"github.com/oasisprotocol/curve25519-voi/curve"
	voi "github.com/oasisprotocol/curve25519-voi/primitives/ed25519"
	"github.com/oasisprotocol/curve25519-voi/primitives/ed25519/extra/cache"
)

// MaxBatch is the number of signatures that a [Verifier] checks with one equation. Larger batches gain little more.
const MaxBatch = 64

// minBatch is the smallest batch that takes less time than single checks.
const minBatch = 3

// yieldingTurns is how many turns yield their core after a call had to wait. On a busy node other requests have arrived
// and wait for that core. On an idle node a yield would only add to the latency.
const yieldingTurns = 16

// Check is one Ed25519 signature of the payload of a transaction. Several checks may have the same payload.
type Check struct {
	Key       [ed25519.PublicKeySize]byte
	Payload   []byte // without the domain line
	Signature Signature
	// Valid is the result, which a [Verifier] sets. It never depends on the other checks of a call.
	Valid bool
}

// Verifier verifies the signatures of transactions, many at a time. A signature in a batch of [MaxBatch] takes less
// than half the time of a single one. The Verifier also remembers keys that have signed lately, whose signatures take a
// fifth less time. It is safe for concurrent use.
type Verifier struct {
	keys    *cache.Verifier
	batches sync.Pool // of empty *voi.BatchVerifier

	mu      sync.Mutex
	free    int       // number of further shared batches that may run now
	waiting []*waiter // oldest first; empty unless free is 0
	yields  int       // number of further turns that let other goroutines run first
}

// waiter is a call of VerifyShared that waits for its turn.
type waiter struct {
	checks []Check
	wake   chan struct{} // closed when the checks are done, or when turn is set
	turn   bool          // this call verifies the next batch
}

// NewVerifier returns a Verifier that remembers up to n keys, with about 1.6 KB for each.
func NewVerifier(n int) *Verifier {
	return &Verifier{
		keys:    cache.NewVerifier(newKeyCache(n)),
		batches: sync.Pool{New: func() any { return voi.NewBatchVerifierWithCapacity(MaxBatch) }},
		// Shared batches get half of the cores. The other half reads the requests that fill the next batch.
		free: max(1, runtime.GOMAXPROCS(0)/2),
	}
}

// keyCache holds keys in the form that verification uses. When it is full it drops a random key. The library's cache
// drops the least recently used one, and for that it allocates at every hit.
type keyCache struct {
	mu    sync.Mutex
	limit int
	keys  map[curve.CompressedEdwardsY]*voi.ExpandedPublicKey
}

func newKeyCache(limit int) *keyCache {
	return &keyCache{limit: limit, keys: map[curve.CompressedEdwardsY]*voi.ExpandedPublicKey{}}
}

// Get implements [cache.Cache].
func (c *keyCache) Get(key *curve.CompressedEdwardsY) *voi.ExpandedPublicKey {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.keys[*key]
}

// Put implements [cache.Cache].
func (c *keyCache) Put(key *curve.CompressedEdwardsY, expanded *voi.ExpandedPublicKey) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for other := range c.keys {
		if len(c.keys) < c.limit {
			break
		}
		delete(c.keys, other)
	}
	c.keys[*key] = expanded
}

// Verify sets Valid in all checks, on the calling goroutine. An invalid signature makes its batch about three times as
// slow, because the signatures of that batch are then verified one by one.
func (v *Verifier) Verify(checks []Check) {
	for batch := range slices.Chunk(checks, MaxBatch) {
		v.verifyTogether(batch)
	}
}

// VerifyShared is Verify for the few signatures of one client's request. Calls that arrive while others are verified,
// or that wait for a core, share a batch. No call waits for further requests to arrive.
func (v *Verifier) VerifyShared(checks []Check) {
	if len(checks) == 0 || len(checks) > MaxBatch/4 {
		v.Verify(checks) // sharing would gain little
		return
	}
	w, yield := v.enter(checks)
	if w != nil {
		if <-w.wake; !w.turn {
			return
		}
	}
	if yield {
		runtime.Gosched()
	}
	others := v.take(MaxBatch - len(checks))
	calls := append(make([][]Check, 0, 1+len(others)), checks)
	for _, other := range others {
		calls = append(calls, other.checks)
	}
	v.verifyTogether(calls...)
	for _, other := range others {
		close(other.wake)
	}
	v.leave()
}

// enter takes a turn and returns nil, or queues the checks. yield is true if the node seems to be busy.
func (v *Verifier) enter(checks []Check) (w *waiter, yield bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.free > 0 {
		v.free--
		yield = v.yields > 0
		v.yields = max(0, v.yields-1)
		return nil, yield
	}
	v.yields = yieldingTurns
	w = &waiter{checks: checks, wake: make(chan struct{})}
	v.waiting = append(v.waiting, w)
	return w, true
}

// take removes the oldest waiting calls that have at most room checks together.
func (v *Verifier) take(room int) []*waiter {
	v.mu.Lock()
	defer v.mu.Unlock()
	n := 0
	for n < len(v.waiting) && len(v.waiting[n].checks) <= room {
		room -= len(v.waiting[n].checks)
		n++
	}
	taken := slices.Clone(v.waiting[:n])
	v.waiting = slices.Delete(v.waiting, 0, n)
	return taken
}

// leave passes a turn to the oldest waiting call.
func (v *Verifier) leave() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.waiting) == 0 {
		v.free++
		return
	}
	next := v.waiting[0]
	v.waiting = slices.Delete(v.waiting, 0, 1)
	next.turn = true
	close(next.wake)
}

// verifyTogether verifies the checks of all calls as one batch.
func (v *Verifier) verifyTogether(calls ...[]Check) {
	n := 0
	for _, checks := range calls {
		n += len(checks)
	}
	var batch *voi.BatchVerifier
	if n >= minBatch {
		batch = v.batches.Get().(*voi.BatchVerifier)
	}
	var message []byte // the library hashes it at once
	for _, checks := range calls {
		for i := range checks {
			c := &checks[i]
			message = append(append(message[:0], txDomain...), c.Payload...)
			if batch == nil {
				c.Valid = v.keys.VerifyWithOptions(c.Key[:], message, c.Signature[:], verifyOptions)
			} else {
				v.keys.AddWithOptions(batch, c.Key[:], message, c.Signature[:], verifyOptions)
			}
		}
	}
	if batch == nil {
		return
	}
	_, valid := batch.Verify(nil) // nil: the coefficients come from crypto/rand
	v.batches.Put(batch.Reset())
	for _, checks := range calls {
		for i := range checks {
			checks[i].Valid = valid[i]
		}
		valid = valid[len(checks):]
	}
}
