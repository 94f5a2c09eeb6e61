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
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// Checking a block or a state node requires random reads and hashing, and a block also requires a signature check.
// This overhead is charged to the rate limiter as a fixed number of bytes, so that scrubbing many small items does not
// saturate a CPU.
const (
	blockCost = 8 << 10
	nodeCost  = 512

	throttleBatchBytes = 256 << 10
)

// Verifying every signature and index entry of an old chain would take months. A pass therefore does so only for the
// latest recentBlocks blocks, and for one in sampleEvery of the older blocks, with a different sample in each pass. The
// other blocks get the sequential check of [blockstore.Store.ScanBlocks]. One Pebble checksum covers dozens of index
// entries, so the sample still reads nearly all of the indexes.
const (
	recentBlocks = 10_000
	sampleEvery  = 16
)

// saveInterval is how often a pass saves its position.
const saveInterval = 2 * time.Second

// Scrubber slowly reads the latest stored state and all committed blocks in order to detect corruption, which it hands
// to the Repairer. It resumes an unfinished pass after a restart. Create a Scrubber with NewScrubber.
type Scrubber struct {
	cfg      settings.Scrub
	repairer *Repairer
	store    *blockstore.Store
	genesis  block.Hash
	recent   block.Height // recentBlocks; tests lower it

	passes, bytes atomic.Uint64
	failure       atomic.Pointer[error]

	rate      *rate.Limiter // limits the bytes read per second
	uncharged int           // bytes read but not yet charged to rate; accessed only by Run
	unread    error         // last read error in the current pass, other than corruption

	position blockstore.ScrubPosition
	savedAt  time.Time
}

// NewScrubber returns a Scrubber for r's store. genesis is the hash of block 0.
func NewScrubber(cfg settings.Scrub, r *Repairer, genesis block.Hash) *Scrubber {
	return &Scrubber{
		cfg: cfg, repairer: r, store: r.cfg.Store, genesis: genesis, recent: recentBlocks,
		rate:     rate.NewLimiter(rate.Limit(cfg.BytesPerSecond), throttleBatchBytes),
		position: r.cfg.Store.ScrubPosition(),
	}
}

// Passes returns the number of completed scrub passes.
func (s *Scrubber) Passes() uint64 { return s.passes.Load() }

// BytesRead returns the approximate number of bytes read so far.
func (s *Scrubber) BytesRead() uint64 { return s.bytes.Load() }

// Failure returns the error that prevented the current or the last pass from reading all data, or nil. Corruption is
// reported by [Repairer.Failure] instead.
func (s *Scrubber) Failure() error { return *cmp.Or(s.failure.Load(), new(error)) }

// maxStartDelay is the maximum delay before the first pass, and before the next pass after a read failure. It ensures
// that a node that restarts daily is still scrubbed.
const maxStartDelay = time.Hour

// Run performs scrub passes, with a pause of cfg.Interval between them, until ctx is done. An interval of 0 disables
// scrubbing.
func (s *Scrubber) Run(ctx context.Context) {
	if s.cfg.Interval == 0 {
		return
	}
	log := s.repairer.cfg.Logger
	for pause := maxStartDelay; wait.Sleep(ctx, min(pause, s.cfg.Interval.Std())); {
		err := s.RunPass(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			log.Error().Err(err).Msg("scrub failed to check or repair some of the stored data")
		} else {
			log.Debug().Msg("scrub completed without finding corruption")
		}
		if pause = maxStartDelay; s.unread == nil {
			pause = s.cfg.Interval.Std()
		}
		s.failure.Store(new(s.unread))
		s.unread = nil
		s.passes.Add(1)
	}
}

// RunPass checks the latest state and then the committed blocks, each from where an interrupted pass stopped, and
// repairs corrupt blocks. The returned error describes any corruption that remains. RunPass must not be called while
// Run is running, unless cfg.Interval is 0.
func (s *Scrubber) RunPass(ctx context.Context) error {
	s.savedAt = time.Now()
	defer s.saveProgress()
	stateErr := s.scrubState(ctx)
	stateChecked := time.Now()

	// Check the blocks downwards, because each block supplies the expected hash of its parent.
	top := s.store.Committed().Height
	s.position.Height = min(cmp.Or(s.position.Height, top), top)
	var want block.Hash
	var blockErr error
	for ctx.Err() == nil && s.awaitNextBlock(ctx) {
		if parent, ok := s.scanToSample(ctx, top, want); ok {
			want = parent
			continue
		}
		parent, err := s.scrubBlock(ctx, s.position.Height, want)
		if ctx.Err() != nil {
			break
		}
		s.position.Height--
		want, blockErr = parent, cmp.Or(err, blockErr)
		// The blocks can take days, and the state should not go unchecked for that long.
		if time.Since(stateChecked) > max(s.cfg.Interval.Std(), maxStartDelay) {
			stateErr = s.scrubState(ctx)
			stateChecked = time.Now()
		}
	}
	if err := ctx.Err(); err != nil {
		return errors.Join(stateErr, blockErr, err)
	}
	s.position = blockstore.ScrubPosition{Pass: s.position.Pass + 1}
	_, err := s.scrubBlock(ctx, 0, s.genesis)
	return errors.Join(stateErr, blockErr, err)
}

// backfillTimeout is how long a pass waits for a backfill that makes no progress.
const backfillTimeout = 10 * time.Minute

// awaitNextBlock reports whether the pass has another block to check. If a snapshot install has detached the remaining
// blocks, it waits for the backfill, because a pass that started over after every install might never reach them. It
// gives up if the backfill stalls, so that a permanent gap does not keep the later blocks from being scrubbed.
func (s *Scrubber) awaitNextBlock(ctx context.Context) bool {
	h := s.position.Height
	for previous := block.Height(0); h > 0; {
		base := s.store.Base()
		if h >= base {
			return true
		}
		if detached := s.store.DetachedRanges(); base == previous || len(detached) == 0 || h < detached[0].From {
			return h >= s.store.Base() // the backfill may have just finished
		}
		previous = base
		if !wait.Sleep(ctx, min(backfillTimeout, s.cfg.Interval.Std())) {
			break
		}
	}
	return false
}

// scanToSample advances over the old blocks above this pass's next sample, and returns the hash of that sample. want is
// the hash of the current block. It returns false, without advancing, if the current block needs a full check.
func (s *Scrubber) scanToSample(ctx context.Context, top block.Height, want block.Hash) (block.Hash, bool) {
	h := s.position.Height
	count := min((h+block.Height(s.position.Pass))%sampleEvery, h)
	if count == 0 || top-h < s.recent || want.IsZero() {
		return block.Hash{}, false
	}
	parent, size, ok := s.store.ScanBlocks(h-count+1, h, want)
	if ok {
		s.position.Height -= count
	}
	s.throttle(ctx, size)
	return parent, ok
}

// scrubBlock fully checks block h, whose hash must be want, and returns the hash of its parent. Either hash is zero if
// it is unknown.
func (s *Scrubber) scrubBlock(ctx context.Context, h block.Height, want block.Hash) (parent block.Hash, err error) {
	if want.IsZero() {
		want, err = s.store.TrustedHash(h)
	}
	if err == nil {
		err = s.repairer.checkAndRepair(ctx, h, want)
	}
	if errors.Is(err, blockstore.ErrPruned) {
		return parent, nil
	}
	s.reportError(err) // queue the block, so that the Repairer retries long before the next pass
	size := blockCost
	if b, err := s.store.Block(h); err == nil && b.Hash() == want {
		events, _ := s.store.EventsOf(&b.Header) // corrupt events were reported above
		parent, size = b.Header.Parent, size+b.Size()+events.Size()
	}
	s.throttle(ctx, size)
	return parent, err
}

// scrubState checks the stored state. A sequential scan normally confirms that it is intact. A scan can neither
// identify a corrupt node nor resume after a restart, so in those cases the slower walk takes over.
func (s *Scrubber) scrubState(ctx context.Context) error {
	if cp, ok := s.store.Checkpoint(); ok && len(s.position.State) == 0 {
		s.position.State = []byte{0} // the first position below the root, which a walk always reads
		err := s.store.ScanState(cp, func(size int) error {
			s.throttle(ctx, size)
			return ctx.Err()
		})
		if err == nil {
			s.position.State = nil
			return nil
		}
		s.repairer.cfg.Logger.Debug().Err(err).Msg("state scan was inconclusive; the scrub will walk the tree")
	}
	return s.walkState(ctx)
}

// errPause interrupts a walk of the state when it is time to wait for the rate limiter.
var errPause = errors.New("pause")

// walkState reads every node of the stored state. After each pause it continues in whichever checkpoint is then the
// latest, so it never keeps old checkpoints from being pruned.
func (s *Scrubber) walkState(ctx context.Context) error {
	for ctx.Err() == nil {
		cp, ok := s.store.Checkpoint()
		if !ok {
			return nil
		}
		cost := 0
		err := s.store.WalkState(cp, s.position.State, func(pos []byte, size int) error {
			if s.position.State = pos; cost >= throttleBatchBytes {
				return errPause
			}
			cost += max(size, nodeCost)
			return nil
		})
		latest, _ := s.store.Checkpoint()
		s.throttle(ctx, cost)
		if errors.Is(err, errPause) || err != nil && latest != cp { // cp may have been pruned while we read it
			continue
		}
		s.position.State = nil
		if blockstore.IsStateUnusable(err) {
			s.repairer.ReportStateCorrupt(err)
		}
		s.reportError(err)
		return err
	}
	return nil
}

// reportError passes corruption errors to the Repairer and records other errors for Failure. It ignores ErrNotFound,
// because a snapshot install may raise the base during a pass.
func (s *Scrubber) reportError(err error) {
	if err != nil && !s.repairer.Report(err) && !errors.Is(err, blockstore.ErrNotFound) {
		s.unread = err
		s.failure.Store(new(err)) // the end of the pass may be days away
	}
}

// throttle charges the given number of bytes to the rate limiter, and waits if necessary or until ctx is done. Charges
// are accumulated until they reach throttleBatchBytes. It also saves the position when that is due.
func (s *Scrubber) throttle(ctx context.Context, bytes int) {
	s.bytes.Add(uint64(bytes))
	for s.uncharged += bytes; s.uncharged >= throttleBatchBytes; s.uncharged -= throttleBatchBytes {
		_ = s.rate.WaitN(ctx, throttleBatchBytes) // the callers check ctx
	}
	if time.Since(s.savedAt) >= saveInterval {
		s.saveProgress()
	}
}

func (s *Scrubber) saveProgress() {
	s.store.SaveScrubPosition(s.position)
	s.savedAt = time.Now()
}
