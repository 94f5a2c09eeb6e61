package driver

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	mrand "math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

var (
	// ErrClosed is returned when the node was closed, or has stopped because its store failed.
	ErrClosed = errors.New("the node is closed")
	// ErrStarted is returned by Start when it was called before.
	ErrStarted = errors.New("the node was already started")
	// ErrNotLeader is returned when the operation needs a leader whose takeover is done.
	ErrNotLeader = core.ErrNotLeader
	// ErrStaleDir is returned by New, and passed to Options.Fatal, when the data directory is a stale copy: this node
	// has shown more than the directory has (R3).
	ErrStaleDir = core.ErrStaleDir
)

// Options are the parameters of a Node. Config and Store are required.
type Options struct {
	Config Config
	// Store keeps the hard state. The caller closes it after the node.
	Store Store
	// Hook is the replicated part of an application. It is called in the owner loop. May be nil.
	Hook core.Hook
	// Logger is also called in the owner loop, so it should not block. Nil: slog.Default().
	Logger *slog.Logger
	// AfterStep is called in the owner loop after each input: after the hard state was passed to Store.Save, and
	// before messages leave. The application queues its own writes and messages in it, so that they keep that order.
	// It may use the core and must not block. May be nil.
	AfterStep func(now core.Instant, c *core.Core)
	// OnReady is called in the owner loop with the work of the core before any of it is done, for traces. It must not
	// block and must not change anything. May be nil.
	OnReady func(core.Ready)
	// OnEvent is called in the owner loop and must not block. May be nil.
	OnEvent func(core.Event)
	// Fatal is called once when a write has failed (R24) or the directory turned out to be a stale copy (R3). The
	// process should exit then. Fatal runs in a goroutine of the node after the loop has ended, and may call Close.
	// Nil: the node only stops.
	Fatal func(error)
	// NodeKey is this node's own key. It authenticates all messages for their sender and receiver (R3), so neither
	// another node nor a holder of the gossip key can send in this node's name. It also signs statements. Either all
	// nodes of a cluster have one, or none.
	//
	// Nil: the gossip key authenticates, and any holder of it can send in the name of any node. That includes the
	// evidence with which a node gives its directory up as a stale copy.
	NodeKey ed25519.PrivateKey
	// PeerKey returns the public key of another node, or nil. With a NodeKey, messages of a node without a public key
	// are refused at once. The key verifies exit notices and statements (R23, R3). Any goroutine may call PeerKey, and
	// it must not block. It may be nil only without a NodeKey. Exit notices are then ignored, and statements count
	// without a signature, so any sender of election messages can have a node ignored.
	PeerKey func(core.NodeID) ed25519.PublicKey
	// AwaitPermission is core.Options.AwaitPermission.
	AwaitPermission bool
	// MinTerm is core.Options.MinTerm. With UnixNano / TokensPerTerm, tokens also grow across bootstraps.
	MinTerm core.Term
	// PeerInfo is core.Options.PeerInfo. The map must not change. May be nil.
	PeerInfo map[core.NodeID]string
	// OnJoinAnswer is called in the owner loop with the configuration in the answer to this node's Join. The node may
	// have to learn the keys of its members before it can reach them. The node does not adopt the configuration at
	// this point. May be nil.
	OnJoinAnswer func(core.Configuration)
	// LastAddrs has addresses of peers from an earlier run. A node without a configuration also sends there, because
	// the addresses of Config.Peers may all be old. The map must not change. May be nil.
	LastAddrs map[core.NodeID]string
	// ChangeRegister changes the register, a small value that each later leader begins with (Node.UpdateRegister). All
	// nodes must have the same function. Nil: the program does not use the register.
	ChangeRegister core.ChangeRegister
	// Clock replaces the clocks of the machine. May be nil.
	Clock Clock
	// Rand replaces the source of random election timeouts. It returns a number in [0, n). May be nil.
	Rand func(n int64) int64
	// Net replaces the network of the machine. May be nil.
	Net Network
	// Transport replaces the default transport. Any goroutine may call deliver, which never blocks. May be nil.
	Transport func(deliver func(core.Message)) (Transport, error)
}

// Node is one member of the election. All methods are safe for concurrent use. Close, Shutdown and methods that wait
// must not be called from the owner loop (Hook, AfterStep, OnEvent, posted functions).
type Node struct {
	opt         Options
	cfg         Config
	timing      core.Timing
	log         *slog.Logger
	clock       Clock
	inbox       *inbox
	counters    counters
	peers       atomic.Pointer[map[core.NodeID]string] // the operator's addresses; the map is never modified
	exitNotice  core.ExitNotice                        // of this run, for the supervisor
	exitNotices exitNoticeVerifier
	repeater    *heartbeatRepeater

	register    registerCalls
	leaderships atomic.Uint64 // how many this run has begun

	// Only the owner loop uses these, once the node is started.
	core          *core.Core
	transport     Transport
	lastTick      core.Instant
	lastPublished statusKey
	rounds        readRounds
	alarms        *limiter

	status    atomic.Pointer[core.Status]
	shown     atomic.Pointer[core.HighWaterMark]
	failed    atomic.Bool // a write has failed: nothing may be sent any more
	subs      subscribers
	lastHeard lastHeard
	stop      chan struct{} // closed by Close
	stopped   chan struct{} // closed when the owner loop has ended

	mu       sync.Mutex
	changed  chan struct{} // closed and replaced when something in statusKey changes
	started  bool
	closing  bool
	fatalErr error
	closed   chan struct{} // closed when Close is done
	closeErr error
}

// New loads the hard state, makes a new boot number durable and returns a node that is not started yet. It sends and
// receives nothing, but functions can be posted. New waits for one write of the store.
func New(opt Options) (*Node, error) {
	cfg := opt.Config
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("config: %w", err)
	}
	if opt.Store == nil {
		return nil, errors.New("options need a store")
	}
	if opt.NodeKey != nil && (len(opt.NodeKey) != ed25519.PrivateKeySize || opt.PeerKey == nil) {
		return nil, errors.New("a node key must be complete, and needs PeerKey")
	}
	if opt.Clock == nil {
		opt.Clock = SystemClock()
	}
	if opt.Rand == nil {
		opt.Rand = mrand.Int64N
	}
	level, err := parseLevel(cfg.LogLevel)
	if err != nil {
		return nil, err
	}
	hs, err := loadState(opt.Store, cfg.ID)
	if err != nil {
		return nil, err
	}
	if err := cfg.checkMembers(hs.Cfg); err != nil {
		return nil, err
	}
	n := &Node{
		opt: opt, cfg: cfg, timing: cfg.Timings(), clock: opt.Clock, inbox: newInbox(),
		log:    withLevel(opt.Logger, level),
		alarms: newLimiter(10 * time.Second),
		stop:   make(chan struct{}), stopped: make(chan struct{}), closed: make(chan struct{}),
		changed: make(chan struct{}),
	}
	n.exitNotices.key = n.publicKeyOf
	n.peers.Store(addresses(cfg.peers()))
	now := n.clock.Now()
	n.core, err = core.New(core.Options{
		State: hs, Session: randomUint64(), Addr: cfg.addr(), Peers: cfg.peers(), Expect: cfg.Expect,
		NeverBootstrap: cfg.NeverBootstrap, PeerInfo: opt.PeerInfo, AwaitPermission: opt.AwaitPermission,
		Membership: &core.Membership{DemoteAfter: cfg.DemoteAfter, MaxVoters: cfg.maxVoters(hs.Cfg)},
		Timing:     n.timing, Hook: opt.Hook, Rand: opt.Rand, Now: now,
		Sign: signer(opt.NodeKey), ChangeRegister: opt.ChangeRegister, MinTerm: opt.MinTerm,
	})
	if err != nil {
		return nil, fmt.Errorf("election core: %w", err)
	}
	n.lastTick, n.exitNotice = now, n.core.ExitNotice()
	n.repeater = &heartbeatRepeater{
		clock: n.clock, after: n.timing.Heartbeat + n.timing.Heartbeat/4, maxLoopLag: n.timing.MinElection / 2,
		stopped: n.failed.Load, send: n.transmit, count: func() { n.counters.repeated.Add(1) },
	}
	n.publish()
	n.shown.Store(&core.HighWaterMark{})
	n.publishHighWaterMark()
	return n, nil
}

// randomUint64 returns a number that no other machine can guess.
func randomUint64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // cannot fail
	return binary.BigEndian.Uint64(b[:])
}

// Start opens the transport and takes part in the election. It returns at once. WaitLeader waits for a leader.
func (n *Node) Start() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.closing:
		return ErrClosed
	case n.started:
		return ErrStarted
	}
	t, err := n.open()
	if err != nil {
		return err
	}
	n.transport = t
	n.started = true
	n.repeater.start()
	go n.runLoop()
	return nil
}

func (n *Node) open() (Transport, error) {
	switch {
	case n.opt.Transport != nil:
		t, err := n.opt.Transport(n.deliver)
		if err != nil {
			return nil, fmt.Errorf("open transport: %w", err)
		}
		return t, nil
	case n.cfg.needsGossip():
		t, err := openGossip(&n.cfg, nodeKeys{n.opt.NodeKey, n.opt.PeerKey}, n.opt.Net, n.deliver, &n.counters, n.log)
		if err != nil {
			return nil, fmt.Errorf("open gossip on %s: %w", n.cfg.bindAddrPort(), err)
		}
		return t, nil
	}
	return noTransport{}, nil
}

// noTransport is the transport of a single node.
type noTransport struct{}

func (noTransport) Send(core.NodeID, string, core.Message) {}
func (noTransport) Close() error                           { return nil }

func (n *Node) deliver(m core.Message) {
	n.counters.received.Add(1)
	if m.ExitNotice != nil && !n.exitNotices.verify(n.status.Load().Cfg, *m.ExitNotice) {
		n.counters.unproven.Add(1)
		if m.Type == core.MsgExitNotice {
			return // anybody can send one, so it must not displace a message in the inbox
		}
		m.ExitNotice = nil // the rest of the request still counts
	}
	if m.Statement != nil {
		m.Statement = n.verifiedStatement(m.Statement)
	}
	if n.inbox.deliver(m) {
		n.counters.overflow.Add(1)
	}
	n.inbox.signal()
}

// Post queues fn for the owner loop, after all functions that this goroutine posted before. It returns at once, or
// after a few milliseconds if very many functions are waiting. fn must not block. If Post returns false, the node is
// closed and fn will not be called. Otherwise fn is called, unless the node is closed first.
func (n *Node) Post(fn func(now core.Instant, c *core.Core)) bool {
	return n.inbox.post(input{fn: fn})
}

// call runs fn in the owner loop, and returns when its effects are published and sent.
func (n *Node) call(ctx context.Context, fn func(now core.Instant, c *core.Core)) error {
	done := make(chan struct{})
	if !n.inbox.post(input{fn: fn, after: func() { close(done) }}) {
		return ErrClosed
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-n.stopped:
		return ErrClosed
	}
}

// AwaitLoop returns when the owner loop has handled an input that was posted after the call. It returns ErrClosed if
// the loop has ended.
func (n *Node) AwaitLoop(ctx context.Context) error {
	return n.call(ctx, func(core.Instant, *core.Core) {})
}

// Suspect reports that the host of id refused a connection just now (R23). If id leads and sends no other heartbeat,
// this node stops being sticky as soon as every lease has ended (Timing.Lease), and campaigns.
func (n *Node) Suspect(id core.NodeID) bool {
	return n.Post(func(now core.Instant, c *core.Core) { c.Suspect(now, id) })
}

// SetFitness sets how fit this node is to lead, for reasons that the election cannot know. An unfit leader transfers
// leadership to a fit voter that answers, if there is one, and otherwise goes on leading. See core.Fitness. It
// returns false if the node is closed.
func (n *Node) SetFitness(f core.Fitness) bool {
	return n.Post(func(now core.Instant, c *core.Core) { c.SetFitness(now, f) })
}

// Shutdown transfers leadership if this node leads others, for a limited time, and then closes the node. If ctx ends
// first, it returns, and the rest continues in the background.
func (n *Node) Shutdown(ctx context.Context) error {
	if s := n.Status(); s.Role == core.RoleLeader && !s.TakingOver && len(s.Cfg.Voters()) > 1 {
		limit, cancel := context.WithTimeout(ctx, 4*n.timing.MinElection+time.Second)
		err := n.Transfer(limit, "")
		if errors.Is(err, core.ErrTransferring) {
			err = n.awaitTransfer(limit, s.Term, "")
		}
		if err != nil && !errors.Is(err, ErrNotLeader) {
			n.log.Warn("shutting down without a leadership transfer", "error", err)
		}
		cancel()
	}
	done := make(chan error, 1)
	go func() { done <- n.Close() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("shut down: %w", ctx.Err())
	}
}

// Close stops the node at once, without a leadership transfer, and waits for the loop and the transport. The node
// stays a member of the cluster. Later calls wait for the first one and return the same error.
func (n *Node) Close() error {
	n.mu.Lock()
	first, started := !n.closing, n.started
	n.closing = true
	n.mu.Unlock()
	if !first {
		<-n.closed
		return n.closeErr
	}
	close(n.stop)
	if started {
		<-n.stopped
		n.repeater.end()
		n.closeErr = n.transport.Close()
	} else {
		n.cleanUp()
	}
	close(n.closed)
	return n.closeErr
}

// Stopped returns a channel that is closed when the owner loop has ended, after Close or a failed write.
func (n *Node) Stopped() <-chan struct{} { return n.stopped }

// Err returns the failure that has stopped the node, or nil. See Options.Fatal.
func (n *Node) Err() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.fatalErr
}
