package submit

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// Config contains the settings and dependencies of a Tracker.
type Config struct {
	// ID is this node's name, Inc is its incarnation, and Boot is the boot number of the current run.
	ID   string
	Inc  core.Inc
	Boot uint64
	// MaxPending and MaxPendingBytes limit the transactions that are awaiting an outcome. When a limit is reached, the
	// client that occupies the most space loses transactions. They fail with 429, or with 504 if a leader may already
	// have received them.
	MaxPending      int
	MaxPendingBytes int
	// PendingTimeout is how long a transaction may stay pending before the Tracker gives up on it.
	PendingTimeout time.Duration
	// PollAfter is how long we wait for news about an accepted transaction before we ask the leader whether it still
	// holds it. The default is one second.
	PollAfter time.Duration
	// RequireGenesis makes this node refuse client transactions that do not include the genesis block's hash.
	RequireGenesis bool
	Logger         zerolog.Logger

	View     *pubsub.Value[replication.View] // replication status published by the owner loop
	Events   *pubsub.Topic[api.Event]        // receives an event for each failed transaction
	Executor *statemachine.Executor
	Election interface{ Status() core.Status } // implemented by *driver.Node
	Health   interface{ ReadOnly() bool }      // implemented by *fitness.Space
	// Recovery is implemented by *membership.KeyRotation.
	Recovery interface{ CheckRecovering() *api.Error }
	// Network is implemented by *cluster.LatencyMonitor. If it is nil, forwarding is not paced.
	Network  interface{ PipelineIntervalTo(id string) time.Duration }
	Peers    Peers
	Pool     Pool
	Chain    Chain
	Receipts Receipts
	Reader   Reader
	// Latency, if it is not nil, observes how long each pending transaction took to become final. A transaction that is
	// rejected or already final is not observed, so a client cannot use such transactions to distort the metric.
	Latency interface{ Observe(seconds float64) }
}

// Pool holds the transactions that are waiting for a block while this node is the leader. See [execution.Engine].
type Pool interface {
	Uptime() time.Duration
	Lead(term core.Term)
	Add(tx *statemachine.Tx, c execution.Attempt, now time.Duration) error
	Holds(node string, term core.Term, tx block.Hash) bool
	RejectRemoved()
}

// Chain provides read access to the final chain. See [execution.FinalChain].
type Chain interface {
	State() *statemachine.State
	HashAt(h block.Height) (block.Hash, error)
}

// Receipts looks up the receipts of final transactions; see [lookup.Finder]. LookupLocal is local, whereas
// ReceiptOfUsedNonce also queries other members.
type Receipts interface {
	LookupLocal(tx block.Hash) (r api.Receipt, found bool, base block.Height, err error)
	ReceiptOfUsedNonce(ctx context.Context, tx block.Hash, nonce statemachine.AccountNonce, unusedAt block.Height,
	) (r api.Receipt, found bool, err error)
}

// Reader reads the state and the events of final blocks, and converts read errors into API errors. See reads.Reader.
type Reader interface {
	ConsistentState(ctx context.Context) (*statemachine.State, error)
	ClientError(st *statemachine.State, err error) error
	ReceiptEvents(ctx context.Context, h block.Height) (*block.Events, error)
}

// Peers sends requests to other members. *peerapi.Client implements it.
type Peers interface {
	Forward(ctx context.Context, leader string, s peerapi.ForwardStamp, txs []peerapi.ForwardedTx) ([]byte, error)
	Held(ctx context.Context, leader string, term core.Term, hashes []block.Hash) ([]byte, error)
	SendRejection(to string, r peerapi.Rejection) error
}

// Tracker tracks the transactions submitted to this node until they are final or have failed. While this node is the
// leader, it also admits the transactions that other members forward. Create a Tracker with New. Its methods are safe
// for concurrent use.
type Tracker struct {
	cfg    Config
	wake   chan struct{}
	ctx    context.Context // parent context of all requests to other members
	cancel context.CancelFunc
	wg     sync.WaitGroup // tracks requests to other members; they start under the lock, never after Stop

	accepting     context.Context // canceled by Stop
	stopAccepting context.CancelFunc

	mu       sync.Mutex
	pending  map[block.Hash]*pendingTx
	nonces   map[statemachine.AccountNonce]int // the number of pending transactions with each nonce
	bytes    int64                             // total size of the pending transactions
	rejected map[block.Hash]*pendingTx         // transactions rejected on a block that is not final yet
	queue    []*pendingTx                      // transactions waiting to be forwarded to the leader
	unsorted bool                              // set if queue needs to be sorted by compareTags
	serial   uint64                            // serial number of the most recent pending record
	stopped  bool                              // set by Stop; no further transactions are accepted

	backlog   *fairshare.Backlog
	displaced []*pendingTx                      // transactions evicted by the running add call
	clients   map[fairshare.Client]*clientShare // clients that have pending transactions
	served    uint64                            // highest start tag forwarded so far; see clientShare

	sequencer    Sequencer
	forwards     int           // number of messages in flight to other members
	forwardBytes int           // total size of the messages in flight
	forwardedAt  time.Duration // uptime at which the latest message was sent
	paced        *time.Timer   // fires when pacing allows the next message; see hasForwardSlot

	polling   bool          // set while [Tracker.pollLeader] is running
	sweeping  bool          // set if the sweep timer is running or about to be started
	retrySoon bool          // schedule the next sweep after retry instead of sweepInterval
	retry     time.Duration // exponential backoff, reset when the leader changes
	session   leaderSession
	term      core.Term // current term of session.leader

	isLeader       core.Term               // term in which this node is the leader, or 0
	acked          bool                    // a majority has acknowledged this leader's takeover
	heldRejections []execution.Rejection   // held back until acked is set
	windows        map[string]*DedupWindow // keyed by the forwarding node's ID
}

// leaderSession represents the period during which one member is the leader. When the session ends, outstanding
// requests to that leader are canceled.
type leaderSession struct {
	leader string
	ctx    context.Context
	end    context.CancelFunc
}

// NoLeaderTimeout is how long a transaction waits for a leader to be elected, provided that no leader has received it
// yet.
const NoLeaderTimeout = 5 * time.Second

const (
	defaultPollAfter = time.Second
	// sweepInterval is how often pending transactions are checked for retries and timeouts. retryAfter is the initial
	// backoff after a failed attempt to forward a transaction.
	sweepInterval = 100 * time.Millisecond
	retryAfter    = 5 * time.Millisecond
)

// New returns a Tracker. Call Run once to start it, and Close when done.
func New(cfg Config) *Tracker {
	if cfg.PollAfter == 0 {
		cfg.PollAfter = defaultPollAfter
	}
	t := &Tracker{
		cfg: cfg, wake: make(chan struct{}, 1), sequencer: NewSequencer(cfg.Inc, cfg.Boot), retry: retryAfter,
		pending: map[block.Hash]*pendingTx{}, rejected: map[block.Hash]*pendingTx{}, windows: map[string]*DedupWindow{},
		nonces: map[statemachine.AccountNonce]int{}, backlog: fairshare.NewBacklog(cfg.MaxPending, cfg.MaxPendingBytes),
		clients: map[fairshare.Client]*clientShare{}, paced: time.NewTimer(time.Hour),
	}
	t.paced.Stop()
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.accepting, t.stopAccepting = context.WithCancel(context.Background())
	return t
}

// Drain waits until the transactions that are pending now have an outcome, or until ctx is done. They include
// transactions that were submitted with [api.WaitAccepted], for which no client is waiting.
func (t *Tracker) Drain(ctx context.Context) {
	t.mu.Lock()
	pending := slices.Collect(maps.Values(t.pending))
	t.mu.Unlock()
	for _, p := range pending {
		select {
		case <-p.done:
		case <-ctx.Done():
			return
		}
	}
}

// Stop fails all pending transactions, so that their clients get a response, and refuses new transactions.
func (t *Tracker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
	t.stopAccepting()
	for _, p := range t.pending {
		t.abandon(p, apierror.NoLeader(0))
	}
}

// Close stops the Tracker, cancels all requests to other members, and waits for their goroutines to exit. It always
// returns nil.
func (t *Tracker) Close() error {
	t.Stop()
	t.cancel()
	t.wg.Wait()
	return nil
}

// Load describes a Tracker's outstanding work.
type Load struct {
	Transactions int   // number of pending transactions
	Bytes        int64 // total size of the pending transactions
	Forwards     int   // number of messages in flight to the leader
}

// Load returns the Tracker's current load.
func (t *Tracker) Load() Load {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Load{Transactions: len(t.pending), Bytes: t.bytes, Forwards: t.forwards}
}

// OldestWait returns the age of the oldest pending transaction, or 0 if there is none.
func (t *Tracker) OldestWait() (oldest time.Duration) {
	now := t.cfg.Pool.Uptime()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.pending {
		oldest = max(oldest, now-p.since)
	}
	return oldest
}

// nextSweepDelay returns the delay to which the sweep timer should be reset, or 0 to leave it unchanged. A reset is
// needed if the timer was idle, or if an early retry has been requested.
func (t *Tracker) nextSweepDelay() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	soon := t.retrySoon
	t.retrySoon = false
	switch {
	case len(t.pending) == 0 || t.sweeping && !soon:
		return 0
	case t.sweeping && t.retry == sweepInterval:
		return 0 // the running timer fires sooner, and resetting it on each refusal would starve the sweep
	case soon:
		t.sweeping = true
		wait := t.retry
		t.retry = min(2*t.retry, sweepInterval)
		return wait
	}
	t.sweeping = true
	return sweepInterval
}

// sweep resends the transactions that the leader may have lost, and gives up on those that have timed out. It returns
// false if nothing is pending, in which case no further sweep is needed until the next signal.
func (t *Tracker) sweep() bool {
	t.applyDeferredRejections()
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Pool.Uptime()
	v := t.cfg.View.Load()
	var silent []pollEntry
	for _, p := range t.pending {
		age := now - p.since
		switch {
		case age > t.cfg.PendingTimeout, age > NoLeaderTimeout && v.Leader == "" && !p.mayBeProposed():
			t.abandon(p, apierror.NoLeader(0))
		case p.forwarding || p.rejection != nil || v.Leader == "":
		case p.term != v.Term:
			t.enqueue(p)
		case now-p.confirmed <= t.cfg.PollAfter:
		case p.held:
			silent = append(silent, pollEntry{p, p.number})
		default:
			t.enqueue(p)
		}
	}
	if len(silent) > 0 && !t.polling && !t.stopped {
		t.polling = true
		t.wg.Go(func() { t.pollLeader(v, silent) })
	}
	t.sweeping = len(t.pending) > 0
	return t.sweeping
}

// LeaderChanged requeues the pending transactions so that they are forwarded to the new leader. The owner loop calls
// it whenever the leader or the term changes.
func (t *Tracker) LeaderChanged(v *replication.View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v.Leader == "" {
		return
	}
	if t.session.leader != v.Leader {
		if t.session.end != nil {
			t.session.end() // cancel the requests in flight, so that their transactions go to the new leader
		}
		t.session, t.retry = leaderSession{leader: v.Leader}, retryAfter
		t.session.ctx, t.session.end = context.WithCancel(t.ctx)
	}
	t.term = v.Term
	for h, p := range t.pending {
		if p.term == v.Term && p.term != 0 {
			continue
		}
		// Discard any rejection from an earlier leader. The block that it was decided on may have been lost, and on an
		// idle chain no other block would ever reach that height to settle it.
		p.number, p.rejection = 0, nil
		delete(t.rejected, h)
		if !p.forwarding {
			t.enqueue(p)
		}
	}
	t.signal()
}

// SnapshotInstalled is called after this node has installed the state st, skipping the blocks below it. A pending
// transaction whose nonce is used in st is either in a skipped block or can never be included, so we ask other members
// which is the case. All other transactions stay pending. Those that were rejected on a skipped block are resent, so
// that the leader decides again.
func (t *Tracker) SnapshotInstalled(st *statemachine.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) == 0 {
		return
	}
	waiting := make([]*pendingTx, 0, len(t.pending))
	for _, p := range t.pending {
		waiting = append(waiting, p)
		if p.rejection != nil && p.rejection.DecidedOn.Height <= st.Height() {
			t.resubmit(p)
		}
	}
	t.signal()
	t.wg.Go(func() {
		for _, p := range waiting {
			if used, r, err := t.checkUsedNonce(t.ctx, p.tx, st, p.unusedAt); used && t.ctx.Err() == nil {
				t.mu.Lock()
				t.finish(p, r, err)
				t.mu.Unlock()
			}
		}
	})
}
