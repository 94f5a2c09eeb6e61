package sim

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/parallel"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/test/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// machine is a simulated computer with a disk, clocks and a network address. It runs at most one node at a time.
type machine struct {
	c       *cluster
	id      string
	addr    netip.Addr
	workers parallel.Workers
	open    func(*process) (server, error)
	config  *processor.Config // nil for a replica
	history *checker.Era      // history of the cluster that the next process will belong to
	// startedIn is the history of the cluster that the latest process belongs to.
	startedIn atomic.Pointer[checker.Era]
	// otherHistory is set while the machine's data directory contains blocks that the cluster lacks.
	otherHistory atomic.Bool
	// replayTime is the least time that [slowApp] takes for a block that is final elsewhere, in nanoseconds.
	replayTime atomic.Int64
	// diverges and slowExecution are the faults of [process.diverge] and [slowApp]. They require Plan.Diverges.
	diverges, slowExecution atomic.Bool
	snapshots               []snapshot    // oldest first
	backups                 []machineCopy // oldest first
	stolen                  bool          // belongs to the attacker, so its node may exit with any error
	blocks                  blockChecker

	mu       sync.Mutex
	apps     []chain.App // application versions in its binary, latest first
	disk     *simulated.Disk
	clock    *simulated.Clock
	run      *process // nil while no node runs
	random   uint64   // seed for the node's random source
	traces   map[*checker.Era][]*bytes.Buffer
	starts   int
	restored bool // the data directory is a stale copy, which the node must detect
	restores []trace.Event
}

// server is a node or a replica.
type server interface {
	Run(ctx context.Context) error
	Close() error
	APIAddr() string
	Ready() error
	Latest(ctx context.Context) block.Height
	State() *statemachine.State
	ConsistentState(ctx context.Context) (*statemachine.State, error)
	Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error)
	Status() api.Status
	FinalChain() *execution.FinalChain
	Export(ctx context.Context, w io.Writer, from, to block.Height, state bool) error
}

// process is one run of a node.
type process struct {
	m      *machine
	number int // counts the machine's processes, starting at 1
	apps   []chain.App
	host   *simulated.Host
	disk   *simulated.Disk
	clock  *simulated.Clock
	trace  *bytes.Buffer
	ctx    context.Context // canceled when the process is stopped or killed
	cancel context.CancelFunc
	ended  chan struct{}                       // closed when Run has returned
	err    error                               // the error returned by Run
	halted atomic.Pointer[recovery.HaltedNode] // set while the node is halted

	mu     sync.Mutex
	server server // nil while the node opens its directory
	dead   bool   // killed or about to stop, so its errors are ignored
	frozen bool
}

// start starts a node on the machine, unless one is already running.
func (m *machine) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.run != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	m.starts++
	p := m.newProcess()
	p.ctx = ctx
	p.cancel = cancel
	m.run = p
	m.startedIn.Store(m.history)
	m.traces[m.history] = append(m.traces[m.history], p.trace)
	m.c.logf("%s starts with the workers %+v", m.id, m.workers)
	go m.execute(ctx, p)
}

func (m *machine) newProcess() *process {
	return &process{
		m: m, number: m.starts, apps: m.apps, host: m.c.net.NewHost(m.id, m.addr), disk: m.disk, clock: m.clock,
		trace: &bytes.Buffer{}, ended: make(chan struct{}),
	}
}

// serve opens the process's node or replica and runs it until it exits.
func (m *machine) serve(ctx context.Context, p *process) error {
	n, err := m.open(p)
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.server = n
	dead := p.dead
	p.mu.Unlock()
	if dead {
		return n.Close()
	}
	defer m.blocks.watch(p)() //nolint:contextcheck // it runs until the process has ended
	return n.Run(ctx)
}

func (p *process) isDead() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.dead
}

// Write appends to the process's trace. Writes from a killed process are discarded.
func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.dead {
		p.trace.Write(b)
	}
	return len(b), nil
}

// execute runs the node until ctx is canceled or the node fails. It restarts a failed node, as a real supervisor
// would.
func (m *machine) execute(ctx context.Context, p *process) {
	defer close(p.ended)
	err := m.serveOrHalt(ctx, p)
	p.err = err
	failed := err != nil && p.disk.Failed()
	if failed {
		m.c.keepsNodes.Store(true)
	}
	p.mu.Lock()
	unexpected := err != nil && !p.dead
	p.mu.Unlock()
	refused := errors.Is(err, recovery.ErrForeignImport)
	if !unexpected || m.stolen || refused && m.otherHistory.Load() {
		return
	}
	old := errors.Is(err, driver.ErrStaleDir)
	if failed || old && m.isRestored() {
		m.c.logf("%s exited because of its disk: %v", m.id, err)
	} else {
		m.c.reportProblem("%s exited unexpectedly: %v", m.id, err)
	}
	m.kill(false)
	if old {
		m.removeDataDir()
	}
	m.c.after(time.Second, m.start)
}

// removeDataDir removes the data directory, as an operator does when the disk was replaced or the directory is a stale
// copy.
func (m *machine) removeDataDir() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.c.logf("%s has an empty data directory", m.id)
	_ = m.disk.RemoveAll(dataDir) // cannot fail
	m.disk.SyncEntry(dataDir)     // a power failure does not bring back a replaced disk
	m.restored = false
	m.blocks.reset()
}

// restore overwrites the machine's directories with stale copies, and records that in the trace.
func (m *machine) restore(copies ...*simulated.Backup) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, b := range copies {
		m.disk.Restore(b)
	}
	m.restored = true
	m.restores = append(m.restores, trace.Event{At: m.c.traceTime(), Kind: trace.KindRestored, Node: core.NodeID(m.id)})
}

// freeze pauses the node, like SIGSTOP, and returns a function that resumes it. It returns nil if no node is running
// or the node is already frozen.
func (m *machine) freeze() (thaw func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.run
	if p == nil || !p.freeze(true) {
		return nil
	}
	return func() { p.freeze(false) }
}

// freeze pauses or resumes the process, and reports whether that changed its state.
func (p *process) freeze(on bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.frozen == on {
		return false
	}
	p.frozen = on
	p.host.Freeze(on)
	p.clock.Freeze(on)
	return true
}

// kill terminates the process like SIGKILL or, if powerLost is set, like a power failure, which may also lose unsynced
// data. The node's goroutines still shut down gracefully, but they are detached from the machine's disk and network,
// so this has no visible effect.
func (m *machine) kill(powerLost bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.run
	if p == nil {
		return
	}
	p.mu.Lock()
	p.dead = true
	p.mu.Unlock()
	m.run = nil
	p.freeze(false)
	p.host.Kill(powerLost)
	if powerLost {
		m.disk = m.disk.Crashed()
		m.clock = m.clock.Rebooted()
	} else {
		m.disk = m.disk.Killed()
	}
	m.blocks.detach(p)
	p.cancel()
	m.c.logf("%s is killed, power lost: %t", m.id, powerLost)
}

// stop shuts the process down gracefully, like SIGTERM, and returns its exit error. The error is ignored if the disk
// has failed.
func (m *machine) stop() error {
	m.mu.Lock()
	p := m.run
	m.mu.Unlock()
	if p == nil {
		return nil
	}
	m.c.logf("%s stops", m.id)
	p.cancel()
	<-p.ended
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.run == p {
		m.run = nil
		p.host.Kill(false)
	}
	if p.disk.Failed() {
		return nil
	}
	return p.err
}

// server returns the running node or replica, or nil if there is none that can serve clients.
func (m *machine) server() server {
	m.mu.Lock()
	p := m.run
	m.mu.Unlock()
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server == nil || p.frozen || p.server.APIAddr() == "" {
		return nil
	}
	return p.server
}

// node returns the running node, or nil if there is none that can serve clients. It always returns nil on a replica's
// machine.
func (m *machine) node() *processor.Node {
	n, _ := m.server().(*processor.Node)
	return n
}

func (m *machine) apiAddr() string { return m.addr.String() + ":7002" }

func (m *machine) peerAddr() string { return m.addr.String() + ":7000" }

func (m *machine) readersAddr() string { return m.addr.String() + ":7003" }
