package sim

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/archive"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/node/sim/simulated"
)

// recoveries are stories of a cluster whose leader a and followers b and c have made three blocks. Each reports a
// problem that begins with broken if its rule is switched off.
var recoveries = []struct {
	name, rule, broken string
	tell               func(p *payer, a, b, c *machine)
}{
	{"the old cluster lives", "F1-ask-nobody", "F1:", oldClusterLives},
	{"a block is durable and not final", "F2-final-only", "I16:", durableBlock},
	{"archives of different lengths", "F3-own-chain", "I8:", differentArchives},
	{"an empty node joins", "F3-no-cert", "I14:", emptyNodeJoins},
	{"the old machines return", "F4-no-halt", "I10:", oldMachinesReturn},
	{"an import has lost blocks", "F5-any-import", "I8:", importWithLostBlocks},
}

// problemsOf runs a story with some rules switched off.
//
//nolint:unparam,nolintlint // only the mutation tests give breaks
func problemsOf(t *testing.T, tell func(p *payer, a, b, c *machine), breaks ...string) (problems string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		p := newPayer(t, 3, breaks...)
		order := []*machine{p.leader()}
		for _, m := range p.machines {
			if m != order[0] {
				order = append(order, m)
			}
		}
		p.pay(order[0], 3)
		p.await("all have the blocks", p.settled())
		tell(p, order[0], order[1], order[2])
		for _, m := range p.machines {
			p.halt(m)
		}
		<-time.After(2 * time.Minute) // timers that nobody stops
		problems = strings.Join(p.problems, "\n")
	})
	return problems
}

func TestRecovery(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	for _, r := range slices.Concat(recoveries, restores, meetings) {
		t.Run(r.name, func(t *testing.T) {
			if problems := problemsOf(t, r.tell); problems != "" {
				t.Error(problems)
			}
		})
	}
}

// order stops a node, runs `recover start` with some archives, and starts the node.
func (p *payer) order(m *machine, initialMembers []*machine, archives ...[]byte) {
	p.t.Helper()
	p.halt(m)
	var o recovery.Options
	for _, f := range initialMembers {
		o.Nodes = append(o.Nodes, f.id)
	}
	for _, file := range archives {
		o.Sources = append(o.Sources, recovery.Source{Archive: bytes.NewReader(file)})
	}
	if _, err := m.recoverStart(o); err != nil {
		p.t.Fatal(err)
	}
	m.start()
}

// recoverAlone makes m the only voter of a new cluster.
func (p *payer) recoverAlone(m *machine, archives ...[]byte) {
	p.t.Helper()
	p.order(m, []*machine{m}, archives...)
	p.await("the initial member leads", func() bool { return allReady([]*machine{m}) })
}

// add runs `member add` with the key of a machine.
func (p *payer) add(m *machine) {
	p.t.Helper()
	p.await("the leader admits "+m.id, func() bool { return p.changeMember(m.addRequest()) == nil })
}

func (p *payer) export(m *machine, state bool) []byte {
	p.t.Helper()
	p.await("all signatures are stored", p.settled())
	var file bytes.Buffer
	if err := m.node().Export(p.t.Context(), &file, 0, 0, state); err != nil {
		p.t.Fatal(err)
	}
	return file.Bytes()
}

func lose(machines ...*machine) {
	for _, m := range machines {
		m.kill(true)
		m.empty()
	}
}

func oldClusterLives(p *payer, a, b, c *machine) {
	refused := func(why string, initialMembers ...string) {
		_, err := c.recoverStart(recovery.Options{Nodes: initialMembers})
		if !errors.Is(err, recovery.ErrRefused) || !strings.Contains(err.Error(), why) || c.show().Intent != nil {
			p.problem("F1: want a refusal with %q, got %v", why, err)
		}
	}
	p.halt(c)
	refused("has a leader", a.id, b.id, c.id)
	a.kill(true)
	refused(b.id+" answers", c.id)
	defer b.freeze()()
	refused("a paused node", c.id)
}

// loseLeaderAfterReceipt lets the leader a acknowledge a payment, and loses it before b learns of the commit. c is
// lost, too. It returns the hash of that block.
func (p *payer) loseLeaderAfterReceipt(a, b, c *machine) block.Hash {
	lose(c)
	p.net.Change(b.id, a.id, func(r *simulated.Route) { r.Delay = 50 * time.Millisecond })
	time.AfterFunc(25*time.Millisecond, func() { p.net.Change(a.id, b.id, func(r *simulated.Route) { r.Cut = true }) })
	p.pay(a, 1)
	acknowledged := a.node().Status().TipHash
	lose(a)
	b.kill(true)
	p.heal()
	return acknowledged
}

func durableBlock(p *payer, a, b, c *machine) {
	acknowledged := p.loseLeaderAfterReceipt(a, b, c)
	if o := b.show(); o.FinalHeight != 3 || o.DurableHeight != 4 || !o.Trusted || o.Running {
		p.t.Errorf("the survivor shows %+v", o)
	}
	for _, m := range []*machine{a, c} {
		p.order(m, p.machines)
	}
	p.await("the initial members say what they wait for", func() bool {
		return strings.HasSuffix(a.waiting(), fmt.Sprintf("waiting for %s (no answer)", b.id))
	})
	p.order(b, p.machines)
	p.await("the cluster is formed", p.settled())
	if p.lacks(4, acknowledged) {
		p.problem("I16: block 4 is lost")
	}
}

// The initial member with the longest archive is cut off right after the formation.
func differentArchives(p *payer, a, _, _ *machine) {
	shorter := p.export(a, false)
	p.pay(a, 2)
	longer := p.export(a, false)
	want := a.node().Status().TipHash
	lose(p.machines...)
	first, others := p.machines[0], p.machines[1:]
	p.order(first, p.machines, longer)
	for _, m := range others {
		p.order(m, p.machines, shorter)
	}
	p.await("a majority has started", func() bool { return others[0].node() != nil && others[1].node() != nil })
	first.kill(true)
	p.await("the others have a leader", func() bool { return allReady(others) })
	if p.lacks(5, want) {
		p.problem("I8: the cluster goes on below block 5, which %s has as final", first.id)
	}
}

// The node wants a state that the old cluster has committed.
func emptyNodeJoins(p *payer, a, b, _ *machine) {
	p.pay(a, 45)
	file := p.export(a, true)
	lose(p.machines...)
	p.recoverAlone(a, file)
	p.pay(a, 1)
	b.config.Sync.Mode = "from:47"
	p.add(b)
	b.start()
	if !p.until(5*time.Second, func() bool { return b.height() == 50 }) {
		p.problem("I14: the empty node is at block %d", b.height())
	}
}

func oldMachinesReturn(p *payer, a, b, c *machine) {
	p.halt(c)
	p.pay(a, 2)
	p.halt(b)
	p.halt(a)
	p.recoverAlone(c)
	p.nonce -= 2
	a.start()
	halts := func(m *machine) bool {
		return p.cluster.await("I10: "+m.id+" halts", func() bool {
			return strings.Contains(m.waiting(), "two histories")
		})
	}
	if !halts(a) {
		return
	}
	p.pay(c, 1)
	b.start()
	for _, m := range p.machines {
		halts(m)
	}
	p.isolate(c, true) // the halt is durable
	p.restart(c)
	halts(c)
	p.isolate(c, false)
	if f := c.show().Forks; len(f) != 1 || f[0].Common != 3 || len(f[0].Own.Transactions) != 2 || // with the rotation
		len(f[0].Other.Transactions) != 2 {
		p.t.Errorf("the histories are %+v", f)
	}
	if err := b.keep(); err != nil {
		p.t.Fatal(err)
	}
	p.await("the old cluster goes on", func() bool { return allReady([]*machine{a, b}) })
	halts(c)
	p.nonce++
	p.pay(a, 1)
}

// The lost blocks have a term that the initial member has never seen.
func importWithLostBlocks(p *payer, a, b, _ *machine) {
	shorter := p.export(a, false)
	for range 2 {
		p.restart(p.leader())
		p.await("another node leads", p.settled())
	}
	p.pay(a, 2)
	longer := p.export(a, false)
	lose(p.machines...)
	p.recoverAlone(a, shorter)
	store, err := blockstore.Open(blockstore.Options{Dir: dataDir, FS: b.disk})
	if err != nil {
		p.t.Fatal(err)
	}
	im, err := archive.NewImporter(p.t.Context(), store, a.recoveryConfig(a.run).Executor, settings.Default())
	if err == nil {
		err = im.Read(p.t.Context(), bytes.NewReader(longer))
	}
	if err == nil {
		_, err = im.Finish()
	}
	if err := errors.Join(err, store.Close()); err != nil {
		p.t.Fatal(err)
	}
	b.otherHistory.Store(true)
	b.start()
	select {
	case <-b.run.ended:
		if !errors.Is(b.run.err, recovery.ErrForeignImport) {
			p.t.Error(b.run.err)
		}
	case <-time.After(5 * time.Second):
		p.problem("I8: %s serves block %d, and its cluster ends with block %d", b.id, b.height(), a.height())
	}
	b.kill(false)
}

// A second recovery takes nothing of the history that the first one has ended, and is the later one although its
// initial member knows nothing of the first.
func TestSecondRecovery(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	problems := problemsOf(t, func(p *payer, a, b, c *machine) {
		early := p.export(a, false)
		p.halt(c)
		p.pay(a, 45)
		p.machines = []*machine{a, b}
		lost := [][]byte{p.export(a, false), p.export(a, true)}
		p.machines = []*machine{a, b, c}
		lose(a)
		p.halt(b)
		p.recoverAlone(c)
		p.await("the new cluster has its key", func() bool { return c.height() == 4 })
		p.halt(c)
		for _, file := range lost {
			o := recovery.Options{Nodes: []string{c.id}, Sources: []recovery.Source{{Archive: bytes.NewReader(file)}}}
			if _, err := c.recoverStart(o); !errors.Is(err, archive.ErrRefused) || c.show().FinalHeight != 4 {
				p.problem("an archive with lost blocks: %v", err)
			}
		}
		for _, m := range []*machine{b, c} {
			p.order(m, []*machine{b, c})
		}
		p.await("the old node is no source", func() bool { return strings.Contains(c.waiting(), "earlier recovery") })
		lose(b)
		p.order(b, []*machine{b, c})
		p.await("the two go on", func() bool { return allReady([]*machine{b, c}) })

		lose(b)
		p.halt(c)
		p.recoverAlone(a, early)
		c.start()
		p.await("the earlier cluster is refused", func() bool { return strings.Contains(c.waiting(), "refused") })
		p.nonce = 3
		p.pay(a, 1)
	})
	if problems != "" {
		t.Error(problems)
	}
}

// A node that has moved is found by gossip, although only its own config has changed.
func TestMovedNode(t *testing.T) {
	problems := problemsOf(t, func(p *payer, a, b, c *machine) {
		p.halt(c)
		i := slices.Index(p.machines, c)
		c.addr = netip.MustParseAddr("10.0.0.99")
		cfg := c.config
		cfg.Peer.Peers = slices.Clone(cfg.Peer.Peers)
		cfg.Raftify.Peers = slices.Clone(cfg.Raftify.Peers)
		cfg.Raftify.BindAddr = "10.0.0.99"
		cfg.Raftify.Peers[i].Addr = "10.0.0.99:7000"
		cfg.Peer.Listen = "10.0.0.99:7001"
		cfg.Peer.Peers[i].Addr = cfg.Peer.Listen
		cfg.API.Listen = c.apiAddr()
		cfg.Sync.Listen = c.readersAddr()
		c.start()
		for range 2 { // a restart forgets the address
			p.await("the others reach its peer port", func() bool {
				return !slices.ContainsFunc([]*machine{a, b}, func(m *machine) bool {
					n := m.node()
					return n == nil || n.Cluster().Members[i].API != "http://"+c.apiAddr()
				})
			})
			p.halt(b)
			p.pay(a, 1)
			b.start()
		}
	})
	if problems != "" {
		t.Error(problems)
	}
}
