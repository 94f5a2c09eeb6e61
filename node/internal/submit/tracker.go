package submit

import (
	"context"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// Config has the settings and dependencies of a Tracker.
type Config struct {
	// ID is this node. Inc and Boot are its incarnation and the boot number of this run.
	ID   string
	Inc  core.Inc
	Boot uint64
	// MaxPending and MaxPendingBytes bound the transactions that wait for their answer. Above them the client that
	// holds the most gives way: 429, or 504 for a transaction that a leader may have.
	MaxPending      int
	MaxPendingBytes int
	// PendingFor is how long a transaction may wait for its answer.
	PendingFor time.Duration
	// AskAfter is how long the leader may be silent about a transaction before it is asked whether it still has it. The
	// default is one second.
	AskAfter time.Duration
	// RequireGenesis refuses transactions of this node's clients that do not name the genesis block.
	RequireGenesis bool
	Logger         zerolog.Logger

	View     *pubsub.Value[replication.View] // of the owner loop
	Events   *pubsub.Topic[api.Event]        // receives the transactions that are answered with an error
	Executor *chain.Executor
	Election interface{ Status() core.Status }            // *driver.Node
	Health   interface{ NoSpace() bool }                  // *cluster.Health
	Network  interface{ PaceTo(id string) time.Duration } // *cluster.Speed; nil if all members are near
	Peers    Peers
	Pool     Pool
	Chain    Chain
	History  History
	Reader   Reader
}

// Pool holds the transactions that wait for a block while this node leads, see [execution.Engine].
type Pool interface {
	Uptime() time.Duration
	Lead(term core.Term)
	Add(tx *chain.Tx, c execution.Attempt, now time.Duration) error
	Holds(node string, term core.Term, tx block.Hash) bool
	RejectRemoved()
}

// Chain is the final chain, see [execution.FinalChain].
type Chain interface {
	State() *chain.State
	HashAt(h block.Height) (block.Hash, error)
}

// History finds final transactions, see [repair.History]. Only Receipt asks other members.
type History interface {
	LookUp(tx block.Hash) (r api.Receipt, found bool, base block.Height, err error)
	Receipt(ctx context.Context, tx block.Hash) (r api.Receipt, found bool, err error)
}

// Reader reads the newest state, and turns the error of a read into the answer for a client, see reads.Reader.
type Reader interface {
	ConsistentState(ctx context.Context) (*chain.State, error)
	ClientError(st *chain.State, err error) error
}

// Peers sends to other members. *peerapi.Client implements it.
type Peers interface {
	Forward(ctx context.Context, leader string, s peerapi.Stamp, txs []peerapi.Forwarded) ([]byte, error)
	Held(ctx context.Context, leader string, term core.Term, hashes []block.Hash) ([]byte, error)
	SendRejection(to string, r peerapi.Rejection) error
}

// Tracker follows the transactions of this node's clients until they are final or impossible. While this node leads, it
// also takes the forwarded transactions that other members send. Make one with New. Its methods are safe for concurrent
// use.
type Tracker struct {
	cfg    Config
	wake   chan struct{}
	ctx    context.Context // of all requests to other members
	cancel context.CancelFunc
	wg     sync.WaitGroup // of those requests; they begin under the lock, and not after stopped is set

	accepting     context.Context // ends with Stop
	stopAccepting context.CancelFunc

	mu       sync.Mutex
	pending  map[block.Hash]*pending
	nonces   map[accountNonce]int    // the number of pending transactions with each nonce
	bytes    int64                   // of all in pending
	rejected map[block.Hash]*pending // rejected on a state that is not final yet
	queue    []*pending              // to be sent to a leader
	unsorted bool                    // queue is not in the order of compareTags
	serial   uint64                  // of the newest pending record
	stopped  bool                    // nothing is pending any more, and nothing new is taken

	room      *fairshare.Backlog
	displaced []*pending                  // during add, those that have given way
	clients   map[fairshare.Client]*share // with pending transactions
	served    uint64                      // the highest start tag that was forwarded

	sender       Sender
	forwards     int           // messages that another member has not answered
	forwardBytes int           // their size
	forwardedAt  time.Duration // of the newest one
	paced        *time.Timer   // see mayForward

	asking    bool          // the leader is being asked what it still has
	sweeping  bool          // the timer of the sweeps runs, or is about to
	retrySoon bool          // the next sweep comes after retry, not after sweepEvery
	retry     time.Duration // doubles until there is another leader
	session   session
	term      core.Term // of the session's leader

	leads          core.Term             // the leadership whose forwarded transactions are taken, 0 for none
	acked          bool                  // a majority has acknowledged its takeover
	heldRejections []execution.Rejection // sent when acked is set
	windows        map[string]*Window    // by origin
}

// session is the time for which one member leads. Requests to it end with it.
type session struct {
	leader string
	ctx    context.Context
	end    context.CancelFunc
}

// NoLeaderAfter is how long a transaction that no leader has seen waits for one.
const NoLeaderAfter = 5 * time.Second

const (
	defaultAskAfter = time.Second
	// sweepEvery is how often pending transactions are checked, and retryAfter the first delay after a leader did not
	// take one.
	sweepEvery = 100 * time.Millisecond
	retryAfter = 5 * time.Millisecond
)

// New returns a Tracker. Run it once, and Close it in the end.
func New(cfg Config) *Tracker {
	if cfg.AskAfter == 0 {
		cfg.AskAfter = defaultAskAfter
	}
	t := &Tracker{
		cfg: cfg, wake: make(chan struct{}, 1), sender: NewSender(cfg.Inc, cfg.Boot), retry: retryAfter,
		pending: map[block.Hash]*pending{}, rejected: map[block.Hash]*pending{}, windows: map[string]*Window{},
		nonces: map[accountNonce]int{}, room: fairshare.NewBacklog(cfg.MaxPending, cfg.MaxPendingBytes),
		clients: map[fairshare.Client]*share{}, paced: time.NewTimer(time.Hour),
	}
	t.paced.Stop()
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.accepting, t.stopAccepting = context.WithCancel(context.Background())
	return t
}

// Stop answers all clients and takes no more transactions.
func (t *Tracker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.stopped = true
	t.stopAccepting()
	for _, p := range t.pending {
		t.giveUp(p, api.NoLeader(0))
	}
}

// Close stops the Tracker, ends all requests to other members, and returns when their goroutines have ended. It never
// fails.
func (t *Tracker) Close() error {
	t.Stop()
	t.cancel()
	t.wg.Wait()
	return nil
}

// Load is how much a Tracker has to do.
type Load struct {
	Transactions int   // without an answer
	Bytes        int64 // of these
	Forwards     int   // messages that the leader has not answered
}

// Load returns the present load.
func (t *Tracker) Load() Load {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Load{Transactions: len(t.pending), Bytes: t.bytes, Forwards: t.forwards}
}

// OldestWait returns how long the oldest transaction without an answer has been waiting, 0 if there is none.
func (t *Tracker) OldestWait() (oldest time.Duration) {
	now := t.cfg.Pool.Uptime()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range t.pending {
		oldest = max(oldest, now-p.since)
	}
	return oldest
}

// nextSweep returns when the next sweep is due if that has changed: the sweeps had ended, or one is wanted soon. 0
// means no change.
func (t *Tracker) nextSweep() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	soon := t.retrySoon
	t.retrySoon = false
	switch {
	case len(t.pending) == 0 || t.sweeping && !soon:
		return 0
	case t.sweeping && t.retry == sweepEvery:
		return 0 // the running timer ends sooner, and each further refusal would postpone it
	case soon:
		t.sweeping = true
		wait := t.retry
		t.retry = min(2*t.retry, sweepEvery)
		return wait
	}
	t.sweeping = true
	return sweepEvery
}

// sweep sends again what a leader may have lost, and gives up what took too long. It returns false if nothing is
// pending: then no sweep is needed before the next signal.
func (t *Tracker) sweep() bool {
	t.settleDeferred()
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.cfg.Pool.Uptime()
	v := t.cfg.View.Load()
	var silent []question
	for _, p := range t.pending {
		age := now - p.since
		switch {
		case age > t.cfg.PendingFor, age > NoLeaderAfter && v.Leader == "" && !p.mayBeProposed():
			t.giveUp(p, api.NoLeader(0))
		case p.forwarding || p.rejection != nil || v.Leader == "":
		case p.term != v.Term:
			t.enqueue(p)
		case now-p.confirmed <= t.cfg.AskAfter:
		case p.held:
			silent = append(silent, question{p, p.number})
		default:
			t.enqueue(p)
		}
	}
	if len(silent) > 0 && !t.asking && !t.stopped {
		t.asking = true
		t.wg.Go(func() { t.ask(v, silent) })
	}
	t.sweeping = len(t.pending) > 0
	return t.sweeping
}

// LeaderChanged sends what the old leader had to the new one. The owner loop calls it with each new leader or term.
func (t *Tracker) LeaderChanged(v *replication.View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v.Leader == "" {
		return
	}
	if t.session.leader != v.Leader {
		if t.session.end != nil {
			t.session.end() // the forwarded transactions in unanswered requests go to the new leader
		}
		t.session, t.retry = session{leader: v.Leader}, retryAfter
		t.session.ctx, t.session.end = context.WithCancel(t.ctx)
	}
	t.term = v.Term
	for h, p := range t.pending {
		if p.term == v.Term && p.term != 0 {
			continue
		}
		// A rejection by an earlier leader does not count any more. The block that it was decided on may be lost, and
		// on an idle chain no other block would ever reach its height.
		p.number, p.rejection = 0, nil
		delete(t.rejected, h)
		if !p.forwarding {
			t.enqueue(p)
		}
	}
	t.signal()
}

// SnapshotInstalled is called when this node has continued with the state st and lacks the blocks below it. A pending
// transaction whose nonce st has used is in one of them, or never will be in a block: other members know which. The
// others wait on, and the leader judges again what it rejected on a block that this node lacks.
func (t *Tracker) SnapshotInstalled(st *chain.State) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.pending) == 0 {
		return
	}
	waiting := make([]*pending, 0, len(t.pending))
	for _, p := range t.pending {
		waiting = append(waiting, p)
		if p.rejection != nil && p.rejection.DecidedOn.Height <= st.Height() {
			t.resubmit(p)
		}
	}
	t.signal()
	t.wg.Go(func() {
		for _, p := range waiting {
			if used, r, err := t.usedNonce(t.ctx, p.tx, st); used && t.ctx.Err() == nil {
				t.mu.Lock()
				t.finish(p, r, err)
				t.mu.Unlock()
			}
		}
	})
}
