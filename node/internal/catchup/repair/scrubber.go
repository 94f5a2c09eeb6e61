package repair

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/wait"
)

// A block and a state node cost random reads and hashing, a block also a signature. They count as bytes, so that a pass
// over many small ones does not keep a processor busy.
const (
	blockCost = 8 << 10
	nodeCost  = 256

	spendAtOnce = 64 << 10
	maxSpend    = spendAtOnce + block.MaxBlockBytes + blockCost
)

// Scrubber reads all committed blocks and the newest stored state, slowly, and repairs damage. Make one with
// NewScrubber.
type Scrubber struct {
	cfg      settings.Scrub
	repairer *Repairer
	genesis  block.Hash

	passes, bytes atomic.Uint64
	failure       atomic.Pointer[error]

	rate   *rate.Limiter // of bytes
	unpaid int           // bytes that were read and not yet passed to rate; of Run alone
	unread error         // of the present pass
}

// NewScrubber returns a Scrubber of the store of r. genesis is the hash of block 0.
func NewScrubber(cfg settings.Scrub, r *Repairer, genesis block.Hash) *Scrubber {
	return &Scrubber{
		cfg: cfg, repairer: r, genesis: genesis,
		rate: rate.NewLimiter(rate.Limit(cfg.BytesPerSecond), maxSpend),
	}
}

// Passes returns the number of complete passes.
func (s *Scrubber) Passes() uint64 { return s.passes.Load() }

// Bytes returns about how much was read.
func (s *Scrubber) Bytes() uint64 { return s.bytes.Load() }

// Failure returns why the last pass could not read everything, or nil. Damage is left to [Repairer.Failure].
func (s *Scrubber) Failure() error { return *cmp.Or(s.failure.Load(), new(error)) }

// soon is the longest time before the first pass, so that a node that restarts every day has one, and before the pass
// after a failure.
const soon = time.Hour

// Run makes a pass every cfg.Interval until ctx ends.
func (s *Scrubber) Run(ctx context.Context) {
	if s.cfg.Interval == 0 {
		return
	}
	log := s.repairer.cfg.Logger
	for pause := soon; wait.Sleep(ctx, min(pause, s.cfg.Interval.Std())); {
		err := s.Pass(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			log.Error().Err(err).Msg("scrub: not everything could be checked or repaired")
		} else {
			log.Debug().Msg("scrub: everything that is stored is intact")
		}
		if pause = soon; s.unread == nil {
			pause = s.cfg.Interval.Std()
		}
		s.failure.Store(new(s.unread))
		s.unread = nil
		s.passes.Add(1)
	}
}

// Pass reads everything once. It repairs damaged blocks. Its error names the damage that is left. Not for use while Run
// runs, unless cfg.Interval is 0.
func (s *Scrubber) Pass(ctx context.Context) error {
	return errors.Join(s.scrubBlocks(ctx), s.scrubState(ctx))
}

// scrubBlocks goes down from the commit: each block names the hash of the one below.
func (s *Scrubber) scrubBlocks(ctx context.Context) error {
	store := s.repairer.cfg.Store
	commit := store.Committed()
	want, h := commit.Hash, commit.Height
	var failed error
	for {
		err := s.repairer.check(ctx, h, want)
		switch {
		case errors.Is(err, blockstore.ErrPruned):
			h, want = 0, s.genesis
			continue
		case err != nil:
			failed = err
			s.report(err) // the Repairer tries again long before the next pass
		}
		if h == 0 || ctx.Err() != nil {
			return errors.Join(failed, ctx.Err())
		}
		b, err := store.Block(h)
		size := blockCost
		if err == nil {
			want, size = b.Header.Parent, size+b.Size()
		} else if want, err = store.TrustedHash(h - 1); err != nil && !errors.Is(err, blockstore.ErrPruned) {
			return errors.Join(failed, err)
		}
		if h--; h > 0 && h < store.Base() {
			h, want = 0, s.genesis
		}
		if err := s.spend(ctx, size); err != nil {
			return errors.Join(failed, err)
		}
	}
}

// scrubState reads the newest stored state.
func (s *Scrubber) scrubState(ctx context.Context) error {
	defer s.repairer.chain.HoldStates()()
	store := s.repairer.cfg.Store
	cp, ok := store.Checkpoint()
	if !ok {
		return nil
	}
	err := merkle.Walk(store, cp.Root, cp.RootNode, func(merkle.NodeID, merkle.Hash) (bool, error) {
		return true, s.spend(ctx, nodeCost)
	})
	s.report(err)
	return err
}

// report passes damage to the Repairer, and notes other errors. Blocks may be gone because of a snapshot.
func (s *Scrubber) report(err error) {
	if err != nil && !s.repairer.Report(err) && !errors.Is(err, blockstore.ErrNotFound) {
		s.unread = err
	}
}

// spend counts bytes that were read. It waits until the rate allows them. State nodes are small, so it waits for many
// at once.
func (s *Scrubber) spend(ctx context.Context, bytes int) error {
	s.bytes.Add(uint64(bytes))
	if s.unpaid += bytes; s.unpaid < spendAtOnce {
		return ctx.Err()
	}
	bytes, s.unpaid = s.unpaid, 0
	return s.rate.WaitN(ctx, min(bytes, maxSpend))
}
