// Package repair brings back what a node has lost of its chain, and answers for the old blocks and receipts that only
// other nodes still have.
//
//	Repairer   repairs damaged blocks of the committed chain (PROTOCOL R25)
//	Scrubber   reads all that is stored, slowly, to find damage before somebody needs the block
//	History    looks up blocks and receipts: here, then on the other members
//
// A damaged block is written again from its own other records, or from a peer. Only the block that the chain above it
// names is accepted. A damaged signature comes from a member; if all have lost it, the leader signs the block again.
// Damaged state is not repaired here: the node stops, and executes its blocks again when it starts.
package repair

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// repairTimeout is how long RepairNow tries. Work that needs the block waits for it.
	repairTimeout = 30 * time.Second
	repairRetry   = 200 * time.Millisecond
	// laterRetry is the pause between attempts for which nobody waits.
	laterRetry   = 5 * time.Second
	fetchTimeout = 5 * time.Second
	// maxWanted bounds the heights that wait for a repair. The scrubber finds the others.
	maxWanted = 1 << 16
)

// Config has the settings and dependencies of a Repairer.
type Config struct {
	Store *blockstore.Store
	// Signers is the list of keys of the genesis file.
	Signers block.Signers
	// Genesis makes block 0: *base.Base.
	Genesis interface{ MakeGenesis() (*block.Block, error) }
	Logger  zerolog.Logger
}

// Chain is the final chain of this node, see execution.FinalChain.
type Chain interface {
	Height() block.Height
	Stored() block.Height
	Signers() block.Signers
	Final(h block.Height) (block.Final, error)
	Receipt(tx block.Hash) (api.Receipt, bool, error)
	Events(h block.Height) (*block.Events, error)
	HoldStates() (release func())
}

// Blocks fetches final blocks from peers and verifies their signatures, see statesync.Client.
type Blocks interface {
	// Block keeps the limits for all who catch up: any client can cause such requests.
	Block(ctx context.Context, h block.Height) (block.Final, error)
	// UrgentBlock is as fast as possible: work waits for it.
	UrgentBlock(ctx context.Context, h block.Height) (block.Final, error)
}

// Members provide the parts of a committed block one by one. So a missing signature does not keep a block from being
// repaired, nor the reverse.
type Members interface {
	// Block returns the block with a hash, signed or not, nil if no member gives it.
	Block(ctx context.Context, h block.Height, hash block.Hash) *block.Block
	// Signature returns its verified signature, from a member or from the leader, which may be this node.
	Signature(ctx context.Context, h block.Height, hash block.Hash, signers block.Signers) (block.Signature, error)
}

// errUnsigned is returned by a repair that leaves a final block intact, but without its signature.
var errUnsigned = errors.New("its signature is missing")

// Repairer repairs damaged blocks of the committed chain. It leaves blocks above the commit to the replication
// protocol. Make one with New. Its methods are safe for concurrent use.
type Repairer struct {
	cfg     Config
	chain   Chain
	blocks  Blocks
	members Members       // nil on a replica
	signal  chan struct{} // wanted has a new height

	damaged, repaired atomic.Uint64

	writing sync.Mutex // one repair is written at a time

	stateOnce   sync.Once
	stateDamage chan error
	stateLost   chan error

	mu     sync.Mutex
	wanted map[block.Height]struct{}
	failed error // see Failure
}

// New returns a Repairer. RepairNow works after Connect, everything else while Run runs.
func New(cfg Config) *Repairer {
	return &Repairer{
		cfg: cfg, stateDamage: make(chan error, 1),
		signal: make(chan struct{}, 1), stateLost: make(chan error, 1), wanted: map[block.Height]struct{}{},
	}
}

// Connect sets the final chain and the source of blocks. It must not be called concurrently with other methods. chain
// is nil for repairs before the chain is restored.
func (r *Repairer) Connect(chain Chain, blocks Blocks) {
	r.chain = chain
	r.blocks = blocks
}

// SetMembers sets the other members of a processor. It must not be called concurrently with other methods.
func (r *Repairer) SetMembers(m Members) { r.members = m }

// StateLost receives the cause, once, when stored state cannot be used any more. The store has recorded that.
func (r *Repairer) StateLost() <-chan error { return r.stateLost }

// Damaged returns how many blocks and states were found damaged.
func (r *Repairer) Damaged() uint64 { return r.damaged.Load() }

// Repaired returns how many blocks were repaired.
func (r *Repairer) Repaired() uint64 { return r.repaired.Load() }

// Failure returns why the last repair failed, nil if none has failed since the last success.
func (r *Repairer) Failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failed
}

func (r *Repairer) setFailure(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failed = err
}

// Report reports whether err is about damage. If so, Run repairs the block, or stops the node if the damage is in the
// state.
func (r *Repairer) Report(err error) bool {
	if blockstore.IsStateDamage(err) {
		r.StateDamaged(err)
		return true
	}
	damage, ok := errors.AsType[*blockstore.CorruptionError](err)
	if !ok {
		return false
	}
	if damage.Height > r.cfg.Store.Committed().Height {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// Only a new height wakes Run: two nodes with the same damage would wake each other with their requests.
	if _, known := r.wanted[damage.Height]; !known && len(r.wanted) < maxWanted {
		r.wanted[damage.Height] = struct{}{}
		wait.Wake(r.signal)
	}
	return true
}

// StateDamaged reports that stored state cannot be used. Run stops the node. Only the first call counts.
func (r *Repairer) StateDamaged(cause error) {
	r.stateOnce.Do(func() {
		r.damaged.Add(1)
		r.stateDamage <- cause
	})
}

// Run repairs the blocks that are reported, until ctx ends.
func (r *Repairer) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { r.awaitStateLost(ctx) })
	retry := time.NewTimer(time.Nanosecond) // timers of 0 crash the race detector in testing/synctest (Go 1.26)
	defer retry.Stop()
	for {
		select {
		case <-r.signal:
		case <-retry.C:
		case <-ctx.Done():
			return
		}
		if !r.repairWanted(ctx) {
			retry.Reset(laterRetry)
		}
	}
}

// awaitStateLost waits for StateDamaged. It has its own goroutine: a repair may wait for peers, and the reporting
// goroutine may be one that the store's writer waits for.
func (r *Repairer) awaitStateLost(ctx context.Context) {
	select {
	case cause := <-r.stateDamage:
		if ctx.Err() != nil {
			return // the node stops already; the next run finds the damage again
		}
		r.cfg.Logger.Error().Err(cause).Msg(
			"stored state is damaged: this node stops, and executes its blocks again when it starts")
		r.stateLost <- errors.Join(cause, r.cfg.Store.MarkStateDamaged())
	case <-ctx.Done():
	}
}

// repairWanted repairs all reported blocks. It returns false if some are left.
func (r *Repairer) repairWanted(ctx context.Context) bool {
	r.mu.Lock()
	heights := slices.Sorted(maps.Keys(r.wanted))
	r.mu.Unlock()
	complete := true
	for _, h := range slices.Backward(heights) { // a block proves the hash of the one below
		if ctx.Err() != nil {
			return false // there may be thousands
		}
		if err := r.repair(ctx, h); err != nil {
			complete = false
			continue
		}
		r.mu.Lock()
		delete(r.wanted, h)
		r.mu.Unlock()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.wanted) == 0 {
		r.failed = nil // the block was repaired, or retention has removed it
	}
	return complete
}

// repair checks a committed block and repairs it. If its hash is not known because blocks above it are damaged, these
// are repaired first.
func (r *Repairer) repair(ctx context.Context, h block.Height) error {
	store := r.cfg.Store
	top := h
	want, err := store.TrustedHash(top)
	for top < store.Committed().Height && blockstore.IsDamage(err) {
		top++
		want, err = store.TrustedHash(top)
	}
	for ; err == nil; top-- {
		if err = r.check(ctx, top, want); err != nil && !errors.Is(err, errUnsigned) || top == h {
			break
		}
		want, err = store.TrustedHash(top - 1)
	}
	if errors.Is(err, blockstore.ErrPruned) {
		return nil
	}
	return err
}

// check reads the block with the hash want, and repairs it if it is damaged.
func (r *Repairer) check(ctx context.Context, h block.Height, want block.Hash) error {
	b, damage := r.findDamage(h, want)
	if !blockstore.IsDamage(damage) {
		return damage
	}
	r.damaged.Add(1)
	f, from, err := r.intact(ctx, h, want, b)
	// A block is written without its signature, too, unless the signature is all that it lacks.
	if err == nil || errors.Is(err, errUnsigned) && !errors.Is(damage, errUnsigned) {
		written, writeErr := r.write(f, want)
		if writeErr != nil || !written {
			return writeErr
		}
	}
	if err != nil {
		err = fmt.Errorf("block %d is damaged here, and %w (%w)", h, err, damage)
		r.setFailure(err)
		if ctx.Err() == nil {
			r.cfg.Logger.Error().Err(err).Msg("damage cannot be repaired now; the repair is tried again")
		}
		return err
	}
	r.repaired.Add(1)
	r.setFailure(nil)
	r.cfg.Logger.Warn().Err(damage).Uint64("height", uint64(h)).Stringer("hash", want).Str("from", from).
		Msg("damaged block repaired")
	return nil
}

// write writes a block, unless another goroutine has repaired it during the fetch.
func (r *Repairer) write(f block.Final, want block.Hash) (written bool, err error) {
	r.writing.Lock()
	defer r.writing.Unlock()
	if _, err := r.findDamage(f.Block.Header.Height, want); !blockstore.IsDamage(err) {
		return false, err
	}
	return true, r.cfg.Store.RepairBlock(f, want)
}

// findDamage returns a *blockstore.CorruptionError if any record of the block is damaged, and the block if it can be
// read.
func (r *Repairer) findDamage(h block.Height, want block.Hash) (*block.Block, error) {
	store, signers := r.cfg.Store, r.signers(h)
	b, err := store.CheckBlock(h, want, signers)
	if err != nil || h == 0 || r.chain == nil || h > r.chain.Stored() {
		return b, err
	}
	if _, err := store.Signature(h); !errors.Is(err, blockstore.ErrNotFound) {
		return b, nil
	}
	if _, err := store.CheckBlock(h, want, signers); errors.Is(err, blockstore.ErrPruned) {
		return nil, err // the signature was removed with the block
	}
	return b, &blockstore.CorruptionError{Op: "check signature", Height: h, Err: errUnsigned}
}

// signers returns the keys up to a committed height, nil if damage hides them.
func (r *Repairer) signers(h block.Height) *block.Signers {
	if r.chain != nil && h <= r.chain.Height() {
		return new(r.chain.Signers())
	}
	signers, err := archive.StoredSigners(r.cfg.Store, r.cfg.Signers, h)
	if err != nil {
		return nil
	}
	return &signers
}

// intact returns the block without damage and where it comes from: b, if that could be read, the genesis file or a
// peer. With errUnsigned the result is valid, but has no signature.
func (r *Repairer) intact(ctx context.Context, h block.Height, want block.Hash, b *block.Block) (f block.Final,
	from string, err error,
) {
	switch {
	case b != nil && h == 0:
		return block.Final{Block: b}, "its own other records", nil
	case h == 0:
		if b, err = r.cfg.Genesis.MakeGenesis(); err != nil {
			return f, "", fmt.Errorf("the genesis file does not give it: %w", err)
		}
		return block.Final{Block: b}, "the genesis file", nil
	case b != nil:
		if f, from, err = r.addSignature(ctx, b); err == nil {
			return f, from, nil
		}
	}
	fetched, fetchErr := r.fetch(ctx, h, want)
	if fetchErr == nil {
		return fetched, "a peer", nil
	}
	if b != nil {
		return f, "", err
	}
	if r.members != nil {
		limited, cancel := context.WithTimeout(ctx, fetchTimeout)
		defer cancel()
		b = r.members.Block(limited, h, want)
	}
	if b == nil {
		return f, "", fmt.Errorf("no peer gave it: %w", fetchErr)
	}
	f, _, err = r.addSignature(ctx, b)
	return f, "a peer", err
}

// addSignature returns a block with the stored signature if that is valid, otherwise with one from the members.
func (r *Repairer) addSignature(ctx context.Context, b *block.Block) (f block.Final, from string, err error) {
	h, f := b.Header.Height, block.Final{Block: b}
	own, _ := r.cfg.Store.Signature(h) // zero after an error
	signers := r.signers(h)
	switch {
	case signers == nil: // other damage hides the keys; a later check verifies the signature
		return block.Final{Block: b, Signature: own}, "", errUnsigned
	case signers.Verify(h, b.Hash(), own):
		return block.Final{Block: b, Signature: own}, "its own other records", nil
	case r.members == nil:
		return f, "", errUnsigned
	}
	if f.Signature, err = r.members.Signature(ctx, h, b.Hash(), *signers); err != nil {
		return f, "", fmt.Errorf("%w: %w", errUnsigned, err)
	}
	return f, "a member", nil
}

// fetch returns the block with the hash want from a peer.
func (r *Repairer) fetch(ctx context.Context, h block.Height, want block.Hash) (block.Final, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	f, err := r.blocks.UrgentBlock(ctx, h)
	if err != nil {
		return block.Final{}, err
	}
	if have := f.Block.Hash(); have != want {
		r.cfg.Logger.Error().Uint64("height", uint64(h)).Stringer("hash", have).Stringer("want", want).
			Msg("a peer has another signed block of this height")
		return block.Final{}, fmt.Errorf("a peer has block %v at height %d, this chain has %v", have, h, want)
	}
	return f, nil
}

// RepairNow repairs the block that err is about, for work that cannot go on without it. It blocks until the block is
// back, and returns false if that fails or if err is not about a committed block.
func (r *Repairer) RepairNow(ctx context.Context, err error) bool {
	damage, ok := errors.AsType[*blockstore.CorruptionError](err)
	if !ok || blockstore.IsStateDamage(err) || damage.Height > r.cfg.Store.Committed().Height {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	for {
		switch left := r.repair(ctx, damage.Height); {
		case left == nil:
			return true
		case errors.Is(left, errUnsigned): // the work needs only the block; Run repairs the rest
			return r.Report(err)
		case !wait.Sleep(ctx, repairRetry):
			return false
		}
	}
}

// Final returns a final block for a client. If the block is damaged here, it comes from a peer.
func (r *Repairer) Final(ctx context.Context, h block.Height) (block.Final, error) {
	f, err := r.chain.Final(h)
	if !r.Report(err) {
		return f, err
	}
	if want, err := r.cfg.Store.TrustedHash(h); err == nil {
		if f, err := r.fetch(ctx, h, want); err == nil {
			wait.Wake(r.signal) // the repair will succeed now, too
			return f, nil
		}
	}
	return block.Final{}, errDamaged()
}

// ClientError replaces an error of this package, or about damage, by the answer for a client. It starts the repair.
func (r *Repairer) ClientError(err error) error {
	switch {
	case r.Report(err):
		return errDamaged()
	case errors.Is(err, ErrHistoryUnavailable):
		return unavailable(
			"this needs an old part of the chain that is not on this node yet, and the nodes that have it do not " +
				"answer: try again, or ask another node")
	}
	return err
}

func errDamaged() error {
	return unavailable("what this needs is damaged on this node and is being repaired: try again, or ask another node")
}

func unavailable(message string) error {
	return &api.Error{Status: 503, Code: api.CodeUnavailable, RetryAfter: time.Second, Message: message}
}
