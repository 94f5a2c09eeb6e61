package replication

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/core"
)

var (
	// ErrNotLeading is returned by Propose when this node does not lead or has not completed its takeover.
	ErrNotLeading = errors.New("not leading")
	// ErrStaleParent is returned by Propose for a block that does not extend the tip.
	ErrStaleParent = errors.New("block does not extend the tip")
	// ErrWindowFull is returned by Propose while too many blocks are uncommitted.
	ErrWindowFull = errors.New("too many uncommitted blocks")
)

// Reader reads hashes of the stored chain. New reads all heights above the commit. Later the chain reads only committed
// heights, and treats an unreadable one as unknown. So a damaged block does not prevent a cut or a commit.
type Reader interface {
	HashAt(h block.Height) (block.Hash, bool)
}

// Options configure a Chain.
type Options struct {
	ID     core.NodeID
	Inc    core.Inc
	Reader Reader
	// The durable state at startup.
	Synced core.Term
	Tip    Ref
	Commit CommitRecord
	Nacked core.Term
	// PromisedPosition is set if the node lacks blocks that it has acknowledged. It is then above (Synced, Tip).
	// BlocksAboveTip are the blocks above Tip that are still readable.
	PromisedPosition *Position
	BlocksAboveTip   []*block.Block
	// CodeAfter returns which code the block after an executed block needs, and the zero value for other blocks. Nil:
	// this node has all code.
	CodeAfter func(block.Hash) NextCode
	// MinElection is the cluster's shortest election timeout. All time limits of this layer are derived from it.
	MinElection time.Duration
	// MaxInflight bounds the number of uncommitted blocks.
	MaxInflight int
	// KeepEntries is the number of durable, committed blocks that stay in memory for slow followers. 0 means 512.
	KeepEntries int
	// KeepBytes bounds the size of these blocks; 0 means 64 MiB. The newest block is always kept.
	KeepBytes int
	Now       core.Instant
}

// entry is a block of the own chain that is kept in memory.
type entry struct {
	hash block.Hash
	blk  *block.Block // nil if only the hash was read
}

func (e entry) size() int {
	if e.blk == nil {
		return 0
	}
	return e.blk.Size()
}

type pendingWrite struct {
	seq      uint64
	position Position     // own position once this write is durable
	fork     block.Height // until then the durable chain may differ above this height
	nack     *Ref
	at       core.Instant
}

type followerProgress struct {
	inc    core.Inc
	match  Ref
	next   block.Height
	at     core.Instant // last acknowledgement or probe
	synced bool
	noCode bool // it has no code for the block after match
	// The newest repetition of the blocks above match: when it was sent, and how long it may take to arrive.
	resentAt  core.Instant
	resentFor time.Duration
}

// Limits of memory and time.
const (
	keepEntries    = 512 // default of Options.KeepEntries
	keepBytes      = 64 << 20
	maxBodies      = 2048
	maxBodyBytes   = 64 << 20
	maxCerts       = 128
	caughtUpWithin = 64               // number of blocks that a caught up learner may lack (PROTOCOL R17)
	maxBackoff     = 30 * time.Second // of delays that double after each failure
	sendWindow     = 64
	sendWindowLen  = 16 << 20
)

// Chain is the replication protocol of one node. It is a plain value without locks, like core.Core, whose Hook it
// implements. One caller steps both.
type Chain struct {
	opt Options

	status core.Status // last status of the election core

	// The own chain with all queued writes. recent holds the blocks of (base, tip].
	base block.Height
	// height of the last installed snapshot: the chain has no blocks below it, except for genesis
	snapshotHeight block.Height
	recent         []entry
	bytes          int // size of the blocks in recent
	tip            Ref
	synced         core.Term
	commit         Ref
	// commitTerm is the term of commit's certificate, 0 for none.
	commitTerm core.Term
	nacked     core.Term // last term in which this node sent a Nack; it acknowledges nothing more in that term
	// The durable part of the chain.
	durable  Position
	promised *Position // votes report it while the durable chain is below it (R25)
	seq      uint64
	writes   []pendingWrite

	out           Ready
	cmds          []core.Command
	acked         Position // last acknowledged position, so that each is sent once
	ackAt         core.Instant
	ackDue        bool // repeat the last acknowledgement
	resendAskedAt core.Instant
	// The durable Nack: its block, whether it must be sent, and when it was last sent.
	nackRef Ref
	nackDue bool
	nackAt  core.Instant

	// State of the current term's leader.
	takeoverBlock   *Ref
	leaderTip       block.Height
	leaderCommit    block.Height
	leaderCommitRef Ref // newest commit that the leader announced; it is in the leader's chain
	// leaderProgressAt is the time of the last heartbeat with a new commit or without uncommitted blocks.
	leaderProgressAt    core.Instant
	lastProposalAt      core.Instant // time of the leader's last proposal
	lastNotReproducible Ref          // last block that could not be reproduced, so that the alarm is raised once

	// Blocks that are not in the own chain, by hash.
	bodies          map[block.Hash]*block.Block
	bodyBytes       int
	executed        map[block.Hash]bool         // the executor reproduced the state root
	notReproducible map[block.Hash]core.Instant // the executor could not, and when it reported that
	// executionRequested holds the blocks that the executor has not answered yet: true if the leader is still the same
	// one, so that a failure counts.
	executionRequested map[block.Hash]bool
	executing          []*block.Block // proposals under execution, in order; the first extends the tip
	certs              []certificate  // certificates of blocks that the own chain lacks
	// The time of the last certificate whose block could not be reproduced.
	certFailed   bool
	certFailedAt core.Instant
	// The same for a missing block of the own chain.
	repairFailed        bool
	repairFailedAt      core.Instant
	job                 *syncJob
	fetchID             uint64
	fetching            uint64                       // id of the running fetch, 0 for none
	fetchPeer           core.NodeID                  // its peer
	fetchFailures       map[core.NodeID]core.Instant // peers whose last answer was useless, and when it came
	fetchAt             core.Instant                 // time of the last failure
	fetchWait           bool
	snapshotPending     bool         // a snapshot is being fetched
	lastHeartbeatAt     core.Instant // time of the last heartbeat, or of the startup
	certificatesAskedAt core.Instant // last time that this node asked for certificates
	subscribers         map[core.NodeID]*subscriber

	// Leader only.
	leading        bool // the takeover is complete
	takeover       *takeover
	best           Position // greatest position of the votes that count
	sources        []core.NodeID
	votes          []receivedVote // votes for this node in this term
	termCommit     Ref            // newest commit counted in this term
	takeoverAcked  bool           // a majority has acknowledged the takeover block
	transferring   bool
	peers          map[core.NodeID]*followerProgress
	nacks          map[core.NodeID]Ref
	lastCommit     core.Instant // time of the last commit, or of the first uncommitted block after it
	highestTipSeen block.Height // highest tip that any node has announced, for R4
	now            core.Instant
}

// receivedVote is a vote for this node.
type receivedVote struct {
	from       core.NodeID
	position   Position
	incomplete bool // the voter lacks some of its blocks
}

type takeover struct {
	term             core.Term
	notReproducible  map[Ref]bool // tips with a block that cannot be reproduced here
	unfetchable      map[Ref]bool // tips whose blocks do not arrive
	progressAt       core.Instant // time of the last choice or of the last received blocks
	awaitingVotes    bool         // the usable votes are no majority: more votes are requested
	incomplete       bool         // no voter is known to have all blocks of the best position
	awaitingSince    core.Instant // start of awaitingVotes
	writeSeq         uint64       // sequence number of the SYNC write, 0 before it
	chainDurable     bool         // the SYNC write is durable
	hardStateDurable bool         // the hard state of the election is durable
}

// New returns a chain with the given durable state.
func New(opt Options) (*Chain, error) {
	if opt.Reader == nil || opt.MinElection <= 0 || opt.MaxInflight < 1 {
		return nil, errors.New("replication needs a reader, an election timeout and room for one block")
	}
	if opt.Commit.Ref.Height > opt.Tip.Height {
		return nil, fmt.Errorf("commit %v is above the tip %v", opt.Commit.Ref, opt.Tip)
	}
	if opt.KeepEntries <= 0 {
		opt.KeepEntries = keepEntries
	}
	if opt.KeepBytes <= 0 {
		opt.KeepBytes = keepBytes
	}
	if opt.PromisedPosition != nil && !(Position{opt.Synced, opt.Tip}).Less(*opt.PromisedPosition) {
		return nil, fmt.Errorf("the promised position (%d, %v) is not above the chain (%d, %v)",
			opt.PromisedPosition.SyncedTerm, opt.PromisedPosition.Tip, opt.Synced, opt.Tip)
	}
	c := &Chain{
		opt: opt, base: opt.Commit.Ref.Height, tip: opt.Tip, synced: opt.Synced, commit: opt.Commit.Ref,
		nacked:  opt.Nacked,
		durable: Position{opt.Synced, opt.Tip},
		bodies:  map[block.Hash]*block.Block{}, executed: map[block.Hash]bool{},
		notReproducible: map[block.Hash]core.Instant{}, executionRequested: map[block.Hash]bool{},
		fetchFailures: map[core.NodeID]core.Instant{}, subscribers: map[core.NodeID]*subscriber{},
		now: opt.Now, lastHeartbeatAt: opt.Now, certificatesAskedAt: opt.Now,
	}
	if opt.Commit.From <= opt.Commit.Ref.Height {
		c.commitTerm = opt.Commit.CTerm
	}
	for h := c.base + 1; h < opt.Tip.Height; h++ {
		hash, ok := opt.Reader.HashAt(h)
		if !ok {
			return nil, fmt.Errorf("the hash of block %d, below the tip %v, cannot be read", h, opt.Tip)
		}
		c.recent = append(c.recent, entry{hash: hash})
	}
	if opt.Tip.Height > c.base {
		c.recent = append(c.recent, entry{hash: opt.Tip.Hash})
	}
	if opt.PromisedPosition != nil {
		promised := *opt.PromisedPosition
		c.promised = &promised
		c.alarm(
			"R25: blocks up to %v, acknowledged in term %d, are damaged or missing here: they are fetched from "+
				"others, and this node does not campaign",
			promised.Tip, promised.SyncedTerm)
		for _, b := range opt.BlocksAboveTip {
			c.keepBody(b)
		}
	}
	return c, nil
}

// PromisedPosition returns the position that votes report while this node lacks some of its blocks, otherwise nil
// (R25).
func (c *Chain) PromisedPosition() *Position {
	if c.promised == nil {
		return nil
	}
	r := *c.promised
	return &r
}

// clearPromised removes the promised position when the durable chain has reached it: the missing blocks are back, or a
// later leader's chain has replaced them.
func (c *Chain) clearPromised() {
	if c.promised == nil || c.durable.Less(*c.promised) {
		return
	}
	if c.durable.SyncedTerm == c.promised.SyncedTerm && c.durable.Tip.Height == c.promised.Tip.Height &&
		c.durable.Tip.Hash != c.promised.Tip.Hash {
		c.alarm("I6: %v has replaced the acknowledged %v, both of term %d", c.durable.Tip, c.promised.Tip,
			c.promised.SyncedTerm)
	}
	c.promised = nil
	c.event(Event{Kind: EventRepaired, Ref: c.durable.Tip, CTerm: c.durable.SyncedTerm})
}

// Tip returns the newest block of the own chain, durable or not.
func (c *Chain) Tip() Ref { return c.tip }

// Commit returns the newest commit in the own chain.
func (c *Chain) Commit() Ref { return c.commit }

// Leading reports whether this node leads and has completed its takeover.
func (c *Chain) Leading() bool { return c.leading }

// LeaderHeight returns the leader's newest committed height that this node knows.
func (c *Chain) LeaderHeight() block.Height {
	if c.leading {
		return c.commit.Height
	}
	return max(c.leaderCommit, c.commit.Height)
}

// ReadHeight returns the height that a linearizable read must wait for (PROTOCOL R20): the commit, and at least the
// takeover block. It returns false unless this node leads.
func (c *Chain) ReadHeight() (block.Height, bool) {
	if !c.leading {
		return 0, false
	}
	return max(c.commit.Height, c.takeoverBlock.Height), true
}

// hashAt returns the hash of the own chain at h. It returns false above the tip, and below the first block after a
// snapshot install. The latter decides nothing: all these heights are committed, so every chain with blocks there has
// the same ones (I8).
func (c *Chain) hashAt(h block.Height) (block.Hash, bool) {
	switch {
	case h > c.tip.Height:
		return block.Hash{}, false
	case h == c.tip.Height:
		return c.tip.Hash, true
	case h > c.base:
		return c.recent[h-c.base-1].hash, true
	case h == c.commit.Height:
		return c.commit.Hash, true
	case h < c.snapshotHeight && h > 0:
		return block.Hash{}, false
	}
	return c.opt.Reader.HashAt(h)
}

// has reports whether the own chain contains r.
func (c *Chain) has(r Ref) bool {
	h, ok := c.hashAt(r.Height)
	return ok && h == r.Hash
}

func (c *Chain) alarm(format string, args ...any) {
	c.out.Events = append(c.out.Events, Event{Kind: EventAlarm, Detail: fmt.Sprintf(format, args...)})
}

func (c *Chain) event(e Event) { c.out.Events = append(c.out.Events, e) }

// write queues an atomic change and applies it to the chain in memory at once.
func (c *Chain) write(w Write) uint64 {
	c.seq++
	w.Seq = c.seq
	if w.Cut != nil {
		c.cutTo(*w.Cut)
	}
	fork := c.tip.Height
	for _, b := range w.Append {
		invariant(b.Header.Height == c.tip.Height+1 && b.Header.Parent == c.tip.Hash,
			"R8: block %d does not extend the tip %v", b.Header.Height, c.tip)
		c.recent = append(c.recent, entry{b.Hash(), b})
		c.bytes += b.Size()
		c.tip = Ref{b.Header.Height, b.Hash()}
		c.forgetBody(b.Hash())
	}
	if w.Synced != nil {
		invariant(*w.Synced >= c.synced, "I4: synced would fall from %d to %d", c.synced, *w.Synced)
		c.synced = *w.Synced
	}
	if w.Nacked != nil {
		c.nacked = *w.Nacked
	}
	f := pendingWrite{seq: c.seq, position: Position{c.synced, c.tip}, fork: fork, at: c.now}
	c.writes = append(c.writes, f)
	c.out.Writes = append(c.out.Writes, w)
	return c.seq
}

func (c *Chain) cutTo(h block.Height) {
	if h >= c.tip.Height {
		return
	}
	invariant(h >= c.commit.Height, "I12: cut to %d below the commit %v", h, c.commit)
	hash, ok := c.hashAt(h)
	invariant(ok, "own chain has no block %d", h)
	for len(c.recent) > 0 && c.base+block.Height(len(c.recent)) > h {
		e := c.recent[len(c.recent)-1]
		c.recent = c.recent[:len(c.recent)-1]
		c.bytes -= e.size()
		if e.blk != nil {
			c.keepBody(e.blk)
		}
	}
	c.base = min(c.base, h)
	c.tip = Ref{h, hash}
	c.executing = nil
	c.event(Event{Kind: EventCut, Ref: c.tip})
}

// durableCommon returns the height up to which the stored chain equals the own chain. The store may still have other
// blocks above it.
func (c *Chain) durableCommon() block.Height {
	h := c.durable.Tip.Height
	for _, w := range c.writes {
		h = min(h, w.fork)
	}
	return h
}

// trim drops the oldest blocks from memory if they are durable and committed, while the rest exceeds the limits.
func (c *Chain) trim() {
	limit := min(c.commit.Height, c.durableCommon())
	n, size := 0, 0
	for len(c.recent)-n > 1 && (len(c.recent)-n > c.opt.KeepEntries || c.bytes-size > c.opt.KeepBytes) &&
		c.base+block.Height(n)+1 <= limit {
		size += c.recent[n].size()
		n++
	}
	if n > c.opt.KeepEntries/8 || size > c.opt.KeepBytes/8 { // not on every call, because the rest is copied
		c.recent = slices.Clone(c.recent[n:])
		c.base += block.Height(n)
		c.bytes -= size
	}
}

func (c *Chain) keepBody(b *block.Block) {
	if b.Header.Height <= c.commit.Height {
		return
	}
	if _, ok := c.bodies[b.Hash()]; ok {
		return
	}
	if len(c.bodies) >= maxBodies || c.bodyBytes+b.Size() > maxBodyBytes {
		clear(c.bodies)
		c.bodyBytes = 0
	}
	c.bodies[b.Hash()] = b
	c.bodyBytes += b.Size()
}

func (c *Chain) forgetBody(h block.Hash) {
	if b, ok := c.bodies[h]; ok {
		c.bodyBytes -= b.Size()
		delete(c.bodies, h)
	}
}

// requestExecution returns the executor's result for b, if it is known. Otherwise it requests the execution once. A
// failure is forgotten after a while, and then requested again.
func (c *Chain) requestExecution(b *block.Block) (reproduced, known bool) {
	if c.executed[b.Hash()] {
		return true, true
	}
	if c.lacksCode(b) {
		return false, true
	}
	if at, bad := c.notReproducible[b.Hash()]; bad {
		if c.now.SinceMin(at) < 2*c.opt.MinElection {
			return false, true
		}
		// The fault may have been temporary.
		delete(c.notReproducible, b.Hash())
	}
	if _, requested := c.executionRequested[b.Hash()]; !requested {
		c.executionRequested[b.Hash()] = true
		c.out.Execs = append(c.out.Execs, Exec{Block: b})
	}
	return false, false
}

// Ready returns the pending actions and clears them.
func (c *Chain) Ready() Ready {
	r := c.out
	c.out = Ready{}
	return r
}

// HasReady reports whether Ready would return anything.
func (c *Chain) HasReady() bool {
	o := &c.out
	return len(o.Writes)+len(o.Messages)+len(o.Execs)+len(o.Fetches)+len(o.Events) > 0
}

// Commands implements core.Hook.
func (c *Chain) Commands() []core.Command {
	r := c.cmds
	c.cmds = nil
	return r
}

func (c *Chain) command(k core.CommandKind, term core.Term) {
	c.cmds = append(c.cmds, core.Command{Kind: k, Term: term})
}

func (c *Chain) send(to core.NodeID, m Message) { c.sendInTerm(to, c.status.Term, m) }

// sendInTerm queues a message. Address fills in the rest of its header.
func (c *Chain) sendInTerm(to core.NodeID, term core.Term, m Message) {
	m.Header = core.Header{To: to, Term: term}
	c.out.Messages = append(c.out.Messages, m)
}

func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf("node/consensus/replication: invariant broken: "+format, args...))
	}
}
