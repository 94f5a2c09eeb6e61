// Package repair detects and repairs corruption in a node's stored chain.
//
//	Repairer   repairs corrupt blocks in the committed chain (PROTOCOL R25)
//	Scrubber   slowly reads all stored data, to find corruption before the data is needed
//
// A corrupt block is rewritten from its remaining intact records or from a peer's copy. A replacement is accepted only
// if its hash matches the parent hash recorded in the block above it. Corrupt events are replaced from a peer's copy of
// the block. A corrupt signature is fetched from another member, and if every member has lost it, the leader signs the
// block again.
//
// This package does not repair corrupt state. Instead, the node stops and rebuilds the state by re-executing its
// blocks on the next start.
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
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// repairTimeout is how long RepairNow keeps retrying while its caller waits for the block.
	repairTimeout    = 30 * time.Second
	repairRetryDelay = 200 * time.Millisecond
	// backgroundRetryDelay is the delay between attempts of a background repair.
	backgroundRetryDelay = 5 * time.Second
	fetchTimeout         = 5 * time.Second
	// maxQueued limits the number of heights queued for repair. The scrubber will rediscover any that are dropped.
	maxQueued = 1 << 16
)

// Config holds the settings and dependencies of a Repairer.
type Config struct {
	Store *blockstore.Store
	// Signers contains the block-signing keys listed in the genesis file.
	Signers block.Signers
	// Genesis rebuilds block 0 from the genesis file. It is implemented by *fullnode.Node.
	Genesis interface{ MakeGenesis() (*block.Block, error) }
	Logger  zerolog.Logger
}

// Chain provides access to this node's final blocks and state. See execution.FinalChain.
type Chain interface {
	Height() block.Height
	StoredHeight() block.Height
	Signers() block.Signers
	Final(h block.Height) (block.Final, error)
}

// BlockFetcher fetches final blocks from peers and verifies their signatures. See fastsync.Client.
type BlockFetcher interface {
	// FetchBlockHedged fetches a block as quickly as possible, for callers that cannot proceed without it.
	FetchBlockHedged(ctx context.Context, h block.Height) (block.Final, error)
}

// Members fetches a committed block and its signature separately from the other members, so that either can be
// repaired even if the other is unavailable.
type Members interface {
	// Block returns the block with the given hash, whether or not it is signed. It returns nil if no member supplies
	// the block.
	Block(ctx context.Context, h block.Height, hash block.Hash) *block.Block
	// Signature returns a verified signature for the block, obtained from a member or from the leader, which may be
	// this node.
	Signature(ctx context.Context, h block.Height, hash block.Hash, signers block.Signers) (block.Signature, error)
}

var (
	// errUnsigned is returned when a repair leaves a final block intact but its signature is still missing.
	errUnsigned = errors.New("block signature is missing")
	// errEventsLost is returned when a repair leaves a block intact but its events are still corrupt.
	errEventsLost = errors.New("no peer supplied the block's events")
)

// isIncomplete reports whether a repair obtained the block itself, but not its signature or its events.
func isIncomplete(err error) bool {
	return errors.Is(err, errUnsigned) || errors.Is(err, errEventsLost)
}

func isEventsCorruption(err error) bool {
	corruption, ok := errors.AsType[*blockstore.CorruptionError](err)
	return ok && corruption.Op == blockstore.OpReadEvents
}

// Repairer repairs corrupt blocks in the committed chain. Uncommitted blocks are left to the replication protocol.
// Create a Repairer with New. Its methods are safe for concurrent use.
type Repairer struct {
	cfg     Config
	chain   Chain
	blocks  BlockFetcher
	members Members       // nil on a replica
	signal  chan struct{} // wakes Run when a height is added to wanted

	corruptions, repaired atomic.Uint64

	writing sync.Mutex // serializes the writes of repaired blocks

	stateOnce       sync.Once
	stateCorruption chan error
	stateLost       chan error

	mu     sync.Mutex
	queued map[block.Height]struct{}
	failed error // value returned by Failure
}

// New returns a Repairer. RepairNow can be used once Connect has been called. All other repairs happen only while Run
// is running.
func New(cfg Config) *Repairer {
	return &Repairer{
		cfg: cfg, stateCorruption: make(chan error, 1),
		signal: make(chan struct{}, 1), stateLost: make(chan error, 1), queued: map[block.Height]struct{}{},
	}
}

// Connect sets the final chain and the source of replacement blocks. chain may be nil for repairs made before the
// chain has been restored. Connect must not be called concurrently with other methods.
func (r *Repairer) Connect(chain Chain, blocks BlockFetcher) {
	r.chain = chain
	r.blocks = blocks
}

// SetMembers lets a processor fetch blocks and signatures from the other members. It must not be called concurrently
// with other methods.
func (r *Repairer) SetMembers(m Members) { r.members = m }

// StateLost returns a channel that receives a single error if the stored state becomes unusable. By then the state has
// been marked as corrupt in the store.
func (r *Repairer) StateLost() <-chan error { return r.stateLost }

// CorruptionCount returns the number of times that a block or the state was found to be corrupt.
func (r *Repairer) CorruptionCount() uint64 { return r.corruptions.Load() }

// RepairCount returns the number of blocks that have been repaired.
func (r *Repairer) RepairCount() uint64 { return r.repaired.Load() }

// Failure returns the error from the last failed repair, or nil if no repair has failed since the last success.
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

// Report returns true if err indicates corrupt data. In that case Run repairs the affected block if it is committed,
// or stops the node if the state is corrupt.
func (r *Repairer) Report(err error) bool {
	if blockstore.IsStateCorruption(err) {
		r.ReportStateCorrupt(err)
		return true
	}
	corruption, ok := errors.AsType[*blockstore.CorruptionError](err)
	if !ok {
		return false
	}
	if corruption.Height > r.cfg.Store.Committed().Height {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// Wake Run only for a new height. Otherwise two nodes with the same corrupt block would keep waking each other
	// with their repair requests.
	if _, known := r.queued[corruption.Height]; !known && len(r.queued) < maxQueued {
		r.queued[corruption.Height] = struct{}{}
		wait.Wake(r.signal)
	}
	return true
}

// ReportStateCorrupt notifies the Repairer that the stored state is unusable, which makes Run stop the node. Calls
// after the first have no effect.
func (r *Repairer) ReportStateCorrupt(cause error) {
	r.stateOnce.Do(func() {
		r.corruptions.Add(1)
		r.stateCorruption <- cause
	})
}

// Run repairs the blocks reported as corrupt until ctx is done.
func (r *Repairer) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { r.awaitStateLost(ctx) })
	retry := time.NewTimer(0)
	defer retry.Stop()
	for {
		select {
		case <-r.signal:
		case <-retry.C:
		case <-ctx.Done():
			return
		}
		if !r.repairQueued(ctx) {
			retry.Reset(backgroundRetryDelay)
		}
	}
}

// awaitStateLost waits for a call to ReportStateCorrupt, marks the state as corrupt and notifies StateLost. It needs a
// goroutine of its own: Run may be waiting for peers, and the caller of ReportStateCorrupt cannot write to the store
// because the store's writer may be waiting for that caller.
func (r *Repairer) awaitStateLost(ctx context.Context) {
	select {
	case cause := <-r.stateCorruption:
		if ctx.Err() != nil {
			return // the node is already stopping, and will detect the corruption again after a restart
		}
		r.cfg.Logger.Error().Err(cause).Msg(
			"stored state is corrupt; stopping the node, which will rebuild the state from its blocks on restart")
		if blockstore.IsTableCorrupt(cause) {
			r.cfg.Logger.Error().Msg(blockstore.CorruptTableHint)
		}
		r.stateLost <- errors.Join(cause, r.cfg.Store.MarkStateCorrupt())
	case <-ctx.Done():
	}
}

// repairQueued tries to repair every queued block, and returns false if any remain unrepaired.
func (r *Repairer) repairQueued(ctx context.Context) bool {
	r.mu.Lock()
	heights := slices.Sorted(maps.Keys(r.queued))
	r.mu.Unlock()
	complete := true
	for _, h := range slices.Backward(heights) { // top down, because each block contains its parent's hash
		if ctx.Err() != nil {
			return false // do not delay shutdown, as thousands of heights may be queued
		}
		if err := r.repair(ctx, h); err != nil {
			complete = false
			continue
		}
		r.mu.Lock()
		delete(r.queued, h)
		r.mu.Unlock()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.queued) == 0 {
		r.failed = nil // the block has been repaired or pruned
	}
	return complete
}

// repair checks the committed block at height h and repairs it if necessary. If its expected hash is unknown because
// the blocks above it are also corrupt, those blocks are repaired first.
func (r *Repairer) repair(ctx context.Context, h block.Height) error {
	store := r.cfg.Store
	top := h
	want, err := store.TrustedHash(top)
	for top < store.Committed().Height && blockstore.IsCorruption(err) {
		top++
		want, err = store.TrustedHash(top)
	}
	for ; err == nil; top-- {
		if err = r.checkAndRepair(ctx, top, want); err != nil && !isIncomplete(err) || top == h {
			break
		}
		want, err = store.TrustedHash(top - 1)
	}
	if errors.Is(err, blockstore.ErrPruned) {
		return nil
	}
	return err
}

// repairError explains why a repair failed. It also wraps the corruption, so that callers queue the block again.
type repairError struct {
	height            block.Height
	cause, corruption error
}

func (e *repairError) Error() string {
	return fmt.Sprintf("block %d is corrupt and could not be repaired: %v", e.height, e.cause)
}

func (e *repairError) Unwrap() []error { return []error{e.cause, e.corruption} }

// checkAndRepair reads the block at height h, whose hash must be want, and repairs it if it is corrupt.
func (r *Repairer) checkAndRepair(ctx context.Context, h block.Height, want block.Hash) error {
	b, corruption := r.findCorruption(h, want)
	if !blockstore.IsCorruption(corruption) {
		return corruption
	}
	r.corruptions.Add(1)
	f, from, err := r.findIntactCopy(ctx, h, want, b)
	// Write an incomplete copy too, unless it lacks the very part that was found to be corrupt.
	useless := errors.Is(err, errUnsigned) && errors.Is(corruption, errUnsigned) ||
		errors.Is(err, errEventsLost) && isEventsCorruption(corruption)
	if err == nil || isIncomplete(err) && !useless {
		written, writeErr := r.storeRepairedBlock(f, want)
		if writeErr != nil || !written {
			return writeErr
		}
	}
	if err != nil {
		err = &repairError{height: h, cause: err, corruption: corruption}
		r.setFailure(err)
		if ctx.Err() == nil {
			r.cfg.Logger.Error().Err(err).AnErr("corruption", corruption).
				Msg("failed to repair corrupt block; will retry")
		}
		return err
	}
	r.repaired.Add(1)
	r.setFailure(nil)
	r.cfg.Logger.Warn().Err(corruption).Uint64("height", uint64(h)).Stringer("hash", want).Str("from", from).
		Msg("repaired corrupt block")
	return nil
}

// storeRepairedBlock stores the repaired block, unless another goroutine repaired it while we were fetching it.
func (r *Repairer) storeRepairedBlock(f block.Final, want block.Hash) (written bool, err error) {
	r.writing.Lock()
	defer r.writing.Unlock()
	if _, err := r.findCorruption(f.Block.Header.Height, want); !blockstore.IsCorruption(err) {
		return false, err
	}
	return true, r.cfg.Store.RepairBlock(f, want)
}

// findCorruption returns a *blockstore.CorruptionError if any of the block's records is corrupt or its signature is
// missing. It also returns the block if the block itself is readable.
func (r *Repairer) findCorruption(h block.Height, want block.Hash) (*block.Block, error) {
	store, signers := r.cfg.Store, r.signers(h)
	b, err := store.CheckBlock(h, want, signers)
	if err != nil || h == 0 || r.chain == nil || h > r.chain.StoredHeight() {
		return b, err
	}
	if _, err := store.Signature(h); !errors.Is(err, blockstore.ErrNotFound) {
		return b, nil
	}
	if _, err := store.CheckBlock(h, want, signers); errors.Is(err, blockstore.ErrPruned) {
		return nil, err // the block and its signature were pruned in the meantime
	}
	return b, &blockstore.CorruptionError{Op: "check signature", Height: h, Err: errUnsigned}
}

// signers returns the signing keys up to the committed height h, or nil if corruption prevents reading them.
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

// findIntactCopy returns an uncorrupted copy of the block, and a description of its source for the log. It uses the
// local block b if that was readable, and otherwise the genesis file or a peer. If the error satisfies
// [isIncomplete], the returned block is valid but lacks a verified signature or its events.
func (r *Repairer) findIntactCopy(ctx context.Context, h block.Height, want block.Hash, b *block.Block) (f block.Final,
	from string, err error,
) {
	switch {
	case b != nil && h == 0:
		return block.Final{Block: b}, "local records", nil
	case h == 0:
		if b, err = r.cfg.Genesis.MakeGenesis(); err != nil {
			return f, "", fmt.Errorf("rebuild block 0 from the genesis file: %w", err)
		}
		return block.Final{Block: b}, "the genesis file", nil
	case b != nil:
		if f, from, err = r.complete(ctx, b); err == nil {
			return f, from, nil
		}
	}
	fetched, fetchErr := r.fetchBlock(ctx, h, want)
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
		return f, "", fmt.Errorf("no peer supplied a copy: %w", fetchErr)
	}
	f, _, err = r.complete(ctx, b)
	return f, "a peer", err
}

// complete adds the signature and the locally stored events to b.
func (r *Repairer) complete(ctx context.Context, b *block.Block) (f block.Final, from string, err error) {
	f, from, err = r.addSignature(ctx, b)
	var eventsErr error
	if f.Events, eventsErr = r.cfg.Store.EventsOf(&b.Header); eventsErr != nil {
		if err != nil {
			return f, "", fmt.Errorf("%w, and %w", err, errEventsLost)
		}
		return f, "", errEventsLost
	}
	return f, from, err
}

// addSignature pairs b with its stored signature if that is valid, and otherwise with a signature obtained from the
// members.
func (r *Repairer) addSignature(ctx context.Context, b *block.Block) (f block.Final, from string, err error) {
	h, f := b.Header.Height, block.Final{Block: b}
	local, _ := r.cfg.Store.Signature(h) // on error, the zero signature fails verification below
	signers := r.signers(h)
	switch {
	case signers == nil: // the keys are unreadable too; a later check will verify the signature
		return block.Final{Block: b, Signature: local}, "", errUnsigned
	case signers.Verify(h, b.Hash(), local):
		return block.Final{Block: b, Signature: local}, "local records", nil
	case r.members == nil:
		return f, "", errUnsigned
	}
	if f.Signature, err = r.members.Signature(ctx, h, b.Hash(), *signers); err != nil {
		return f, "", fmt.Errorf("%w: %w", errUnsigned, err)
	}
	return f, "a member", nil
}

// fetchBlock requests the block at height h from the peers and verifies that its hash is want.
func (r *Repairer) fetchBlock(ctx context.Context, h block.Height, want block.Hash) (block.Final, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	f, err := r.blocks.FetchBlockHedged(ctx, h)
	if err != nil {
		return block.Final{}, err
	}
	if have := f.Block.Hash(); have != want {
		r.cfg.Logger.Error().Uint64("height", uint64(h)).Stringer("hash", have).Stringer("want", want).
			Msg("peer sent a conflicting signed block at the same height")
		return block.Final{}, fmt.Errorf("peer sent block %v at height %d, but the local chain has %v", have, h, want)
	}
	return f, nil
}

// RepairNow synchronously repairs the corrupt block that err refers to, for callers that cannot proceed without it. It
// returns false if the repair does not succeed within repairTimeout, or if err does not refer to a corrupt committed
// block.
func (r *Repairer) RepairNow(ctx context.Context, err error) bool {
	corruption, ok := errors.AsType[*blockstore.CorruptionError](err)
	if !ok || blockstore.IsStateCorruption(err) || corruption.Height > r.cfg.Store.Committed().Height {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	for {
		switch left := r.repair(ctx, corruption.Height); {
		case left == nil:
			return true
		case isIncomplete(left): // the caller needs only the block; Run repairs the signature and the events later
			return r.Report(err)
		case !wait.Sleep(ctx, repairRetryDelay):
			return false
		}
	}
}

// Final returns the final block at height h for a client request. If the local copy is corrupt, Final schedules a
// repair and fetches the block from a peer.
func (r *Repairer) Final(ctx context.Context, h block.Height) (block.Final, error) {
	f, err := r.chain.Final(h)
	if !r.Report(err) {
		return f, err
	}
	if want, err := r.cfg.Store.TrustedHash(h); err == nil {
		if f, err := r.fetchBlock(ctx, h, want); err == nil {
			wait.Wake(r.signal) // a peer has the block, so retry the repair now
			return f, nil
		}
	}
	return block.Final{}, corruptDataError()
}

// ClientError converts a corruption error into a 503 error for the client, and schedules the repair. It returns other
// errors unchanged.
func (r *Repairer) ClientError(err error) error {
	if r.Report(err) {
		return corruptDataError()
	}
	return err
}

func corruptDataError() error {
	return apierror.Unavailable(
		"the requested data is corrupt on this node and is being repaired; retry on another node")
}
