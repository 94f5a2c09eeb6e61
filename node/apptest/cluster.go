package apptest

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
)

// patience bounds every wait: the machine may be slow, and the race detector on.
const patience = 2 * time.Minute

// Cluster runs nodes with an application in this process, with directories and ports of their own. The first node has
// the index 0. The methods fail the test on each error that they do not return. It is for one goroutine.
type Cluster struct {
	t       testing.TB
	app     chain.App
	cfgs    []node.Config
	nodes   []*running // nil for a node that is down
	senders map[string]*client.Sender
	client  *client.Client
	http    *http.Client
	log     *testLog
	net     *simulated.Network // nil for the real one
	disk    *simulated.Disk
}

// testLog writes to the log of a test until the test ends. Connections of a stopped node may end later.
type testLog struct {
	mu sync.Mutex
	t  testing.TB // nil after the end
}

func (l *testLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.t != nil {
		l.t.Logf("%s", bytes.TrimSpace(line))
	}
	return len(line), nil
}

func (l *testLog) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.t = nil
}

type running struct {
	*node.Node
	stop context.CancelFunc
	done chan error
}

// NewCluster starts the nodes, and returns when one of them leads. They stop when the test ends.
func NewCluster(tb testing.TB, nodes int, app chain.App, o Options) *Cluster {
	tb.Helper()
	c := &Cluster{
		t: tb, app: app, nodes: make([]*running, nodes), senders: map[string]*client.Sender{},
		log: &testLog{t: tb},
	}
	dial := (&net.Dialer{Timeout: 2 * time.Second}).DialContext
	if o.Virtual {
		c.net, c.disk = simulated.NewNetwork(rand.New(rand.NewPCG(1, 1))),
			simulated.NewDisk(rand.New(rand.NewPCG(1, 2)))
		dial = c.Machine("127.0.1.1").Net.DialContext
	}
	c.http = client.NewHTTP(dial)
	if o.Start.IsZero() {
		o.Start = time.Now()
	}
	genesis := o.genesis(tb, app)
	c.configure(genesis, o.Node)
	if err := genesis.RecordBlockZero(c.cfgs[0].Apps...); err != nil { // o.Node may have replaced the App
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		c.checkAtEnd()
		for i := range c.nodes {
			c.end(i, (*running).kill) // in good order the last ones would wait for a majority
		}
		c.log.end()
		if o.Virtual {
			<-time.After(2 * time.Minute) // timers and idle connections, which a bubble waits for
		}
	})
	var urls []string
	for i := range len(c.cfgs) - o.later {
		c.Start(i)
		urls = append(urls, c.URL(i))
	}
	var err error
	c.client, err = client.New(urls, client.Options{HTTP: c.http, Signers: c.cfgs[0].Genesis.Signers()})
	if err != nil {
		tb.Fatal(err)
	}
	c.Leader()
	return c
}

// checkAtEnd fails the test if the version that runs on the nodes cannot read its maps.
func (c *Cluster) checkAtEnd() {
	c.t.Helper()
	i := slices.IndexFunc(c.nodes, func(n *running) bool { return n != nil })
	if i < 0 || c.t.Failed() {
		return
	}
	st := c.nodes[i].State()
	ex, err := chain.New(c.cfgs[i].Genesis, c.cfgs[i].Apps...)
	if err != nil || !ex.HasCode(st.AppVersion()) {
		return // the test is about a program without that code
	}
	if err := checkState(c.t.Context(), ex, st, st.AppVersion()); errors.Is(err, chain.ErrMapChanged) {
		c.t.Error(err)
	}
	if err := checkMigration(st); err != nil {
		c.t.Error(err)
	} else if p, _ := st.Postponed(); mapChanged(p.Reason) {
		c.t.Errorf("a scheduled message %s: %s", p.Type, p.Reason)
	}
}

// configure makes the configs of all nodes.
func (c *Cluster) configure(g *chain.Genesis, change func(*node.Config)) {
	c.t.Helper()
	addrs := c.addresses()
	var peers []peer.Peer
	var gossip []core.Peer
	for i, a := range addrs {
		id := fmt.Sprintf("node%d", i+1)
		peers = append(peers, peer.Peer{ID: id, Addr: a.peer.String(), PublicKey: Key(id).Public().(ed25519.PublicKey)})
		gossip = append(gossip, core.Peer{ID: core.NodeID(id), Addr: a.gossip.String()})
	}
	dir := c.t.TempDir()
	for i, p := range peers {
		cfg := node.DefaultConfig()
		cfg.ID, cfg.MetaDir, cfg.DataDir = p.ID, filepath.Join(dir, p.ID), filepath.Join(dir, p.ID, "data")
		cfg.Genesis, cfg.Apps, cfg.ProcessorKey = g, []chain.App{c.app}, Key(processor)
		cfg.AppKey = Key(Worker)
		cfg.Peer.ID, cfg.Peer.Listen, cfg.Peer.Key, cfg.Peer.Peers = p.ID, p.Addr, Key(p.ID), peers
		cfg.Raftify.ID, cfg.Raftify.BindAddr, cfg.Raftify.BindPort = core.NodeID(p.ID), addrs[i].gossip.Addr().String(),
			int(addrs[i].gossip.Port())
		cfg.Raftify.Peers = gossip
		cfg.Raftify.MaxNodes, cfg.Raftify.Expect, cfg.Raftify.Encrypt = len(peers), len(peers), make([]byte, 32)
		cfg.API.Listen = addrs[i].api.String()
		if c.net != nil {
			cfg.Machine = c.Machine(addrs[i].api.Addr().String())
		}
		cfg.Logger = zerolog.New(c.log).Level(zerolog.WarnLevel).With().Str("node", p.ID).Logger()
		if change != nil {
			change(&cfg)
		}
		// A fixture may have filled the directories with a chain.
		if err := cfg.PermitBootstrap(); err != nil && !errors.Is(err, node.ErrChainExists) {
			c.t.Fatal(err)
		}
		c.cfgs = append(c.cfgs, cfg)
	}
}

// Machine returns a machine on the network of a virtual cluster, for example for a replica. ip must not be in
// 127.0.0.0/24, where the nodes are. Machine is for the tests of baton itself, and may change in any release.
func (c *Cluster) Machine(ip string) node.Machine {
	return node.Machine{Net: c.net.NewHost(ip, netip.MustParseAddr(ip)), Disk: c.disk, Clock: simulated.NewClock(0)}
}

// HTTP returns a client for requests to the nodes.
func (c *Cluster) HTTP() *http.Client { return c.http }

// addresses are those of a node's ports.
type addresses struct{ peer, gossip, api netip.AddrPort }

func (c *Cluster) addresses() []addresses {
	c.t.Helper()
	out := make([]addresses, len(c.nodes))
	if c.net != nil {
		for i := range out {
			host := netip.AddrFrom4([4]byte{127, 0, 0, byte(i + 1)})
			out[i] = addresses{
				netip.AddrPortFrom(host, 7001), netip.AddrPortFrom(host, 7000),
				netip.AddrPortFrom(host, 7002),
			}
		}
		return out
	}
	// On an address of its own no other program takes a port while its node is down.
	host := "127.0.0.1"
	if runtime.GOOS == "linux" {
		host = fmt.Sprintf("127.%d.%d.%d", 10+rand.IntN(200), rand.IntN(250), 1+rand.IntN(250))
	}
	for i := range out {
		for _, a := range []*netip.AddrPort{&out[i].peer, &out[i].gossip, &out[i].api} {
			l, err := new(net.ListenConfig).Listen(c.t.Context(), "tcp", host+":0")
			if err != nil {
				c.t.Fatal(err)
			}
			defer l.Close() //nolint:errcheck // it has served
			*a = netip.MustParseAddrPort(l.Addr().String())
		}
	}
	return out
}

// Start starts a node that is down, with the data that it had, and returns when its API listens.
func (c *Cluster) Start(i int) {
	c.t.Helper()
	if c.nodes[i] != nil {
		c.t.Fatalf("node %d runs already", i)
	}
	n, err := node.New(c.cfgs[i])
	if err != nil {
		c.t.Fatalf("node %d: %v", i, err)
	}
	ctx, cancel := context.WithCancel(context.Background()) // it ends in the cleanup, after the test's own context
	r := &running{Node: n, stop: cancel, done: make(chan error, 1)}
	go func() { r.done <- n.Run(ctx) }()
	c.nodes[i] = r
	select {
	case <-n.Started():
	case err := <-r.done:
		c.t.Fatalf("node %d: %v", i, err)
	case <-time.After(patience):
		c.t.Fatalf("node %d does not start within %v", i, patience)
	}
}

// Install installs another program on a node that is down: one with these versions of the application, the first as the
// newest.
func (c *Cluster) Install(i int, apps ...chain.App) {
	c.t.Helper()
	if c.nodes[i] != nil {
		c.t.Fatalf("node %d is running", i)
	}
	c.cfgs[i].Apps = apps
}

// Propose proposes that the chain switches to another version of the application. The nodes switch when all of them
// have it.
func (c *Cluster) Propose(version string) {
	c.t.Helper()
	m, err := json.Marshal(chain.UpgradeMessage{Type: chain.ProposeUpgrade, Version: version})
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	if _, err := c.Sender(processor).Send(ctx, m); err != nil {
		c.t.Fatalf("propose version %s: %v", version, err)
	}
}

// AwaitVersion waits until a version of the application executes the blocks of all running nodes.
func (c *Cluster) AwaitVersion(version string) {
	c.t.Helper()
	c.until("the chain runs version "+version, func() bool {
		for _, n := range c.nodes {
			if n != nil && (n.State().ChainVersion() != version || n.State().SwitchFrom() != "") {
				return false
			}
		}
		return true
	})
}

// Kill ends a node as a crash does, without a transfer of the leadership.
func (c *Cluster) Kill(i int) {
	c.t.Helper()
	c.end(i, (*running).kill)
}

// Stop ends a node in good order: it transfers the leadership first.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	c.end(i, (*running).cancel)
}

func (r *running) cancel() { r.stop() }
func (r *running) kill()   { r.Kill() }

func (c *Cluster) end(i int, how func(*running)) {
	c.t.Helper()
	r := c.nodes[i]
	if r == nil {
		return
	}
	c.nodes[i] = nil
	how(r)
	defer r.stop()
	select {
	case err := <-r.done:
		if err != nil && !errors.Is(err, node.ErrKilled) {
			c.t.Errorf("node %d: %v", i, err)
		}
	case <-time.After(patience):
		c.t.Fatalf("node %d does not stop within %v", i, patience)
	}
}

// Leader waits until a node leads, and returns it.
func (c *Cluster) Leader() int {
	c.t.Helper()
	leader := -1
	c.until("a node leads", func() bool {
		for i, n := range c.nodes {
			if n != nil && n.Leading() {
				leader = i
			}
		}
		return leader >= 0
	})
	return leader
}

func (c *Cluster) until(what string, ok func() bool) {
	c.t.Helper()
	for deadline := time.Now().Add(patience); !ok(); {
		if time.Now().After(deadline) {
			c.t.Fatalf("waited %v in vain until %s", patience, what)
		}
		time.Sleep(2 * time.Millisecond) //nolint:forbidigo // polls a condition
	}
}

// URL returns the address of a node's API.
func (c *Cluster) URL(i int) string { return "http://" + c.cfgs[i].API.Listen }

// Client returns a client of all nodes.
func (c *Cluster) Client() *client.Client { return c.client }

// Sender returns the sender of an account.
func (c *Cluster) Sender(name string) *client.Sender {
	if c.senders[name] == nil {
		c.senders[name] = c.client.NewSender(Key(name))
	}
	return c.senders[name]
}

// Send sends messages of an account as one transaction, which must become final, whatever node leads. A message is a
// struct that one of the installed versions of the application takes, see [chain.EncodeMessage].
func (c *Cluster) Send(from string, messages ...any) api.Receipt {
	c.t.Helper()
	texts, err := encodeMessages(c.versions(), messages)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	r, err := c.Sender(from).Send(ctx, texts...)
	if err != nil {
		c.t.Fatalf("%s sends %+v: %v", from, messages, err)
	}
	return r
}

// versions returns the installed versions of the application. The one that executes the next block comes first.
func (c *Cluster) versions() []chain.App {
	var newest *chain.State
	var apps []chain.App
	for i, n := range c.nodes {
		apps = append(apps, c.cfgs[i].Apps...)
		if n != nil && (newest == nil || n.State().Height() > newest.Height()) {
			newest = n.State()
		}
	}
	if newest == nil {
		return apps
	}
	return runningFirst(apps, newest.ChainVersion())
}

// Same waits until all running nodes have the same final blocks, and fails the test if their states differ.
func (c *Cluster) Same() {
	c.t.Helper()
	var highest block.Height
	for _, n := range c.nodes {
		if n != nil {
			highest = max(highest, n.State().Height())
		}
	}
	c.until(fmt.Sprintf("all nodes have block %d", highest), func() bool {
		for _, n := range c.nodes {
			if n != nil && n.State().Height() < highest {
				return false
			}
		}
		return true
	})
	var first *api.Block
	for i, n := range c.nodes {
		if n == nil {
			continue
		}
		f, err := n.Final(c.t.Context(), highest)
		if err != nil {
			c.t.Fatalf("node %d: %v", i, err)
		}
		b := api.NewBlock(f, n.Signers())
		if first == nil {
			first = b
		}
		if b.Hash != first.Hash || b.StateRoot != first.StateRoot {
			c.t.Fatalf("node %d has another block %d: %+v, not %+v", i, highest, b, first)
		}
	}
}
