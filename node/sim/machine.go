package sim

import (
	"bytes"
	"context"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/consensus/trace"
	"github.com/baton-ha/baton/node/sim/judge"
	"github.com/baton-ha/baton/node/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// machine has a disk, clocks, an address and at most one running node.
type machine struct {
	c       *cluster
	id      string
	addr    netip.Addr
	open    func(*process) (server, error)
	config  *node.Config   // nil for a replica
	history *judge.History // of the cluster that its next process belongs to
	// otherHistory is set while its directory has blocks that the cluster lacks.
	otherHistory atomic.Bool
	snapshots    []snapshot    // the oldest first
	backups      []machineCopy // the oldest first
	stolen       bool          // it is the thief's: its node may end with any error

	mu       sync.Mutex
	apps     []chain.App // the code versions of its program, the newest first
	disk     *simulated.Disk
	clock    *simulated.Clock
	run      *process // nil while no node runs
	random   uint64   // seed of the node's random numbers
	traces   map[*judge.History][]*bytes.Buffer
	starts   int
	restored bool // its data are a stale copy, and the node has to notice that
	restores []trace.Event
}

// server is a node or a replica.
type server interface {
	Run(ctx context.Context) error
	Close() error
	APIAddr() string
	Ready() error
	Latest(ctx context.Context) block.Height
	State() *chain.State
	ConsistentState(ctx context.Context) (*chain.State, error)
	Status() api.Status
}

// process is one run of a node.
type process struct {
	m      *machine
	number int // of the machine's runs, from 1
	apps   []chain.App
	host   *simulated.Host
	disk   *simulated.Disk
	clock  *simulated.Clock
	trace  *bytes.Buffer
	ctx    context.Context // ends when the process is stopped or killed
	cancel context.CancelFunc
	ended  chan struct{}                       // closed when Run has returned
	err    error                               // of Run
	halted atomic.Pointer[recovery.HaltedNode] // set while the node is halted

	mu     sync.Mutex
	server server // nil while the node opens its directory
	dead   bool   // killed, or about to stop; its errors do not count
	frozen bool
}

// start starts a node. It does nothing if one runs.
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
	m.traces[m.history] = append(m.traces[m.history], p.trace)
	m.c.logf("%s starts", m.id)
	go m.execute(ctx, p)
}

func (m *machine) newProcess() *process {
	return &process{
		m: m, number: m.starts, apps: m.apps, host: m.c.net.NewHost(m.id, m.addr), disk: m.disk, clock: m.clock,
		trace: &bytes.Buffer{}, ended: make(chan struct{}),
	}
}

// serve runs the node or replica of a process once.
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
	return n.Run(ctx)
}

// Write writes to the trace file. A dead process writes nothing.
func (p *process) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.dead {
		p.trace.Write(b)
	}
	return len(b), nil
}

// execute runs the node until ctx ends or the node fails. A node that fails is started again, as its supervisor does.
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
		m.c.logf("%s ends because of its disk: %v", m.id, err)
	} else {
		m.c.problem("%s ends: %v", m.id, err)
	}
	m.kill(false)
	if old {
		m.empty()
	}
	m.c.after(time.Second, m.start)
}

// empty removes the data directory, as an operator does when the disk was replaced or the directory is a stale copy.
func (m *machine) empty() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.c.logf("%s has an empty data directory", m.id)
	_ = m.disk.RemoveAll(dataDir) // cannot fail
	m.restored = false
}

// restore replaces directories by stale copies.
func (m *machine) restore(copies ...*simulated.Backup) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, b := range copies {
		m.disk.Restore(b)
	}
	m.restored = true
	m.restores = append(m.restores, trace.Event{At: m.c.traceTime(), Kind: trace.KindRestored, Node: core.NodeID(m.id)})
}

// freeze stops the node as SIGSTOP does. The returned function has it continue. It is nil if no node runs, or if it is
// frozen already.
func (m *machine) freeze() (thaw func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.run
	if p == nil || !p.freeze(true) {
		return nil
	}
	return func() { p.freeze(false) }
}

// freeze reports whether the state of the process has changed.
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

// kill ends the process as SIGKILL does, or as a power failure, after which data that was not synced may be lost. The
// old process still ends in an orderly way, but nobody sees it.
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
	p.cancel()
	m.c.logf("%s is killed, power lost: %t", m.id, powerLost)
}

// stop ends the process as SIGTERM does, and returns its error, unless its disk has failed meanwhile.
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

// node returns the running node, or nil if there is none that can serve clients. A replica is no node.
func (m *machine) node() *node.Node {
	n, _ := m.server().(*node.Node)
	return n
}

func (m *machine) apiAddr() string { return m.addr.String() + ":7002" }

func (m *machine) readersAddr() string { return m.addr.String() + ":7003" }
