package protocol

import (
	"cmp"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/raftifytest"
)

const (
	ms = time.Millisecond
	// tail is the probability that a duration is several times as long as its mean.
	tail = 1.0 / 16
)

// sim is a simulated cluster whose nodes replicate a chain.
type sim struct {
	*raftifytest.Cluster // nil before boot

	seed       uint64
	opt        Options
	set        settings
	tm         core.Timing
	rng        *raftifytest.Rand
	nodes      []*node
	byID       map[core.NodeID]*node
	led        *ledger
	chk        *Checker
	clients    []*client
	acked      int           // number of acknowledged transactions
	faultyNode *node         // the only node whose executor may be damaged
	switchAt   time.Duration // true time from which the chain switches to the second version; 0 means never
	serving    []*node       // nodes that receive client requests; nil means all
}

func newSim(seed uint64, opt Options) *sim {
	return &sim{
		seed: seed, opt: opt, tm: core.DefaultTiming(1), rng: raftifytest.NewRand(^seed),
		byID: map[core.NodeID]*node{}, led: newLedger(),
	}
}

// boot creates and starts the cluster that s.set describes.
func (s *sim) boot() {
	set := &s.set
	s.Cluster = raftifytest.NewCluster(raftifytest.Config{
		Seed: s.seed, Nodes: set.nodes, FirstID: 'a', Stopped: true, Voters: set.voters, Membership: set.members,
		Timing: s.tm, Disk: diskRates(set.fsync), Trace: s.opt.Trace,
		Net: raftifytest.NetRates{
			Loss: set.loss, Dup: set.dup, MinDelay: set.delay / 2, MaxDelay: 3 * set.delay / 2, Tail: tail,
			Slow: set.spike, MaxSlow: time.Duration(set.late) * s.tm.MinElection,
		},
	})
	s.Net.Filter = s
	s.chk = NewChecker(s.led.blocks[s.led.zero.Hash])
	s.chk.election = s.Checker
	s.chk.Valid = s.led.execute
	for i, machine := range s.Nodes() {
		n := &node{Node: machine, s: s, i: i, program: cmp.Or(set.program, bothPrograms)}
		n.App = n
		if s.opt.Recording != nil {
			n.recorder = &recorder{Recording: s.opt.Recording, n: n}
			n.Observer = n.recorder
		}
		n.Erase()
		if !set.drift {
			n.Clock.SetRates(0, 1, 1)
		}
		s.nodes = append(s.nodes, n)
		s.byID[n.ID] = n
	}
	for _, n := range s.nodes {
		n.start()
	}
	for i := range s.set.clients {
		c := &client{s: s, account: uint8(i)}
		s.clients = append(s.clients, c)
		c.loop()
		c.readLoop()
	}
	if s.opt.Rejections {
		for a := firstRival; a < maxAccounts; a++ {
			(&rivalClient{s: s, account: uint8(a), open: map[ledgerTx]uint64{}}).loop()
		}
	}
}

// diskRates returns the rates of a disk with the given mean duration of an fsync.
func diskRates(mean time.Duration) raftifytest.DiskRates {
	return raftifytest.DiskRates{Min: mean / 2, Max: 3 * mean / 2, Tail: tail}
}

// jitter returns a random duration, usually near mean and sometimes several times as long.
func (s *sim) jitter(mean time.Duration) time.Duration {
	return s.rng.Stretch(s.rng.Between(mean/2, 3*mean/2), tail)
}

// reached counts that the run has reached the named situation. Tests use the counts to verify the simulation's
// coverage.
func (s *sim) reached(branch string) { s.Count[branch]++ }

func (s *sim) violate(format string, args ...any) { s.chk.fail(format, args...) }

// violation returns the first violation, or "".
func (s *sim) violation() string {
	if s.Err() == nil {
		return ""
	}
	return s.chk.Violations()[0]
}

// dump traces the state of all nodes and clients.
func (s *sim) dump() {
	for _, n := range s.nodes {
		s.Tracef("%v; durable (%d, %v), %d writes queued, building=%v, pool %v, state %v",
			n, n.disk.synced, n.disk.tip(), len(n.Disk.Queued()), n.building, n.pool[:s.set.clients],
			n.committed().next)
	}
	for _, c := range s.clients {
		s.Tracef("client %d: %d sent, %d done", c.account, c.next, c.done)
	}
}

// run advances the simulation by d of true time, stopping early if there is a violation.
func (s *sim) run(d time.Duration) {
	defer s.catchPanic()
	_ = s.Run(d) // the checker keeps the error
}

// until runs events until cond holds, for at most d. It returns false if cond did not hold in time.
func (s *sim) until(d time.Duration, cond func() bool) bool {
	defer s.catchPanic()
	return s.RunUntil(d, cond)
}

// catchPanic turns a panic into a violation. It must be deferred.
func (s *sim) catchPanic() {
	if s.opt.Panic {
		return
	}
	if r := recover(); r != nil {
		s.violate("panic: %v", r)
	}
}

// held reports whether a disk contains ref, or contained it before the block was pruned.
func (n *node) held(im *diskImage, ref replication.Ref) bool {
	if ref.Height >= im.base() || ref.Height == 0 {
		return im.holds(ref)
	}
	at, ok := n.s.led.at(im.tip(), ref.Height)
	return ok && at == ref
}

// holders returns the number of nodes that have ref on disk. A node still counts if its copy became corrupt after it
// acknowledged the block.
func (s *sim) holders(ref replication.Ref) int {
	k := 0
	for _, n := range s.nodes {
		im := &n.disk
		if n.afterCrash != nil {
			im = n.afterCrash
		}
		held := n.held(im, ref)
		if c := im.promised; c != nil && !held {
			r, ok := s.led.at(c.Tip, ref.Height)
			held = ok && r == ref
		}
		if held {
			k++
		}
	}
	return k
}

// leader returns the leader of the highest term, or nil.
func (s *sim) leader() *node {
	var best *node
	for _, n := range s.nodes {
		if n.Up() && n.ch.Leading() && (best == nil || n.Status.Term > best.Status.Term) {
			best = n
		}
	}
	return best
}

func (s *sim) decided() block.Height { return s.chk.Decided() }
