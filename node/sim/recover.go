package sim

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/recovery"
	membership "github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/sim/judge"
	"github.com/baton-ha/baton/node/sim/simulated"
)

// fate is what a disaster does to the machine of a processor.
type fate int

const (
	survives    fate = iota // an initial member with its own directory
	restored                // an initial member with a stale copy of its directory
	fromArchive             // an initial member with an empty directory and an old archive
	fromReplica             // an initial member with the directory of a replica
	replaced                // an initial member with an empty directory
	joinsLater              // no initial member: it starts with an empty directory after the recovery
	returns                 // no initial member: it starts with its old directory after the recovery
	cutOff                  // no initial member: it runs all the time, behind a cut network
)

// disaster is the course of one recovery.
type disaster struct {
	*cluster
	rng      *rand.Rand
	fates    map[*machine]fate
	copies   map[*machine]*simulated.Backup
	archives map[*machine]*bytes.Buffer
	left     block.Height // the greatest final height that the initial members or their sources have certainly
}

func (c *cluster) newDisaster(f *Fault) *disaster {
	return &disaster{
		cluster: c, rng: f.random(), fates: map[*machine]fate{},
		copies: map[*machine]*simulated.Backup{}, archives: map[*machine]*bytes.Buffer{},
	}
}

// with returns the machines with one of some fates.
func (d *disaster) with(fates ...fate) []*machine {
	return slices.DeleteFunc(slices.Clone(d.machines), func(m *machine) bool {
		return !slices.Contains(fates, d.fates[m])
	})
}

func (d *disaster) initialMembers() []*machine {
	return d.with(survives, restored, fromArchive, fromReplica, replaced)
}

// loseMachines draws a fate for each machine, and recovers. The initial member m has blocks in any case.
func (c *cluster) loseMachines(f *Fault, m, _ *machine) {
	d := c.newDisaster(f)
	for _, other := range c.machines {
		d.fates[other] = oneOf(d.rng, survives, restored, fromArchive, fromReplica, replaced, joinsLater, returns)
	}
	d.fates[c.processor(m)] = oneOf(d.rng, survives, survives, survives, restored, fromArchive)
	d.happen(f)
}

// recoverBesideOld recovers with a minority, while the majority only seems to be lost.
func (c *cluster) recoverBesideOld(f *Fault, m, _ *machine) {
	d := c.newDisaster(f)
	majority := oneOf(d.rng, cutOff, cutOff, returns)
	for i := range len(c.machines)/2 + 1 {
		d.fates[c.machines[(slices.Index(c.machines, m)+1+i)%len(c.machines)]] = majority
	}
	d.happen(f)
}

// recoverNeedlessly recovers after a power failure, with all directories. Then nothing may be lost.
func (c *cluster) recoverNeedlessly(f *Fault, _, _ *machine) { c.newDisaster(f).happen(f) }

// processor returns m, or the first processor if m is a replica.
func (c *cluster) processor(m *machine) *machine {
	return c.machines[max(slices.Index(c.machines, m), 0)]
}

// mayRecover waits until no other fault lasts, and no node is about to end because of its disk. The users of a bridge
// cannot bear the loss of blocks.
func (c *cluster) mayRecover() bool {
	return c.external == nil && c.until(c.plan.Away+10*time.Second, func() bool {
		return c.active.Load() == 0 && c.allVote() &&
			!slices.ContainsFunc(c.machines, func(m *machine) bool { return m.height() < 2 || m.disk.Failed() })
	})
}

// happen makes backups of different ages, lets the machines fail one after the other, and recovers.
func (d *disaster) happen(f *Fault) {
	if !d.mayRecover() {
		return
	}
	for _, m := range d.machines {
		<-time.After(100*time.Millisecond + f.For/time.Duration(len(d.machines)))
		d.logf("%s has the fate %d", m.id, d.fates[m])
		d.backUp(m)
	}
	for _, m := range d.initialMembers() {
		if len(d.with(cutOff)) > 0 || d.rng.IntN(3) == 0 {
			d.isolate(m, true)
		}
		<-time.After(between(d.rng, 0, time.Second))
	}
	d.load.Burst(20, 0) // so that blocks are on their way
	for _, i := range d.rng.Perm(len(d.machines)) {
		<-time.After(between(d.rng, 0, 2*d.plan.Distance+5*time.Millisecond))
		if m := d.machines[i]; d.fates[m] != cutOff && (d.fates[m] != survives || f.Force < 0.5) {
			m.kill(true)
		}
	}
	d.recover()
}

func (d *disaster) backUp(m *machine) {
	d.copies[m] = m.disk.Backup(dataDir)
	if d.fates[m] != fromArchive {
		return
	}
	d.archives[m] = &bytes.Buffer{}
	if err := m.node().Export(context.Background(), d.archives[m], 0, 0, false); err != nil {
		d.problem("export of %s: %v", m.id, err)
	}
}

// recover does what the guide tells an operator to do, and returns when all machines are in one cluster again.
func (d *disaster) recover() {
	d.endLoad()
	initialMembers := d.initialMembers()
	d.stopSurvivors()
	for _, m := range d.machines {
		d.isolate(m, false)
	}
	d.separate(initialMembers, d.with(cutOff), true)
	old := d.history
	d.history = &judge.History{}
	d.histories = append(d.histories, d.history)
	f := d.found(initialMembers)
	if f == nil {
		return
	}
	if f.Final.Height < d.left {
		d.problem("I16: the recovery keeps the final blocks up to %d, but block %d was left", f.Final.Height, d.left)
	}
	d.history.Formation = f
	losers := d.with(returns, cutOff)
	if len(losers) > 0 {
		losers = d.meet(old, initialMembers, losers)
	}
	if intact := 2*len(d.with(survives)) > len(d.machines); d.history != old && !intact {
		for _, h := range d.histories[:len(d.histories)-1] {
			h.Lose(f.Final.Height + 1)
		}
	}
	for _, m := range losers {
		d.halt(m)
	}
	for _, m := range append(losers, d.with(joinsLater)...) {
		m.empty()
		if slices.Contains(initialMembers, m) {
			_ = m.disk.Remove(m.peersFile()) // it may have none yet
		}
		if d.plan.Thief && slices.ContainsFunc(d.machines, m.misses) {
			m.wipe()
			*m.config = layout(*m.config, m.addr, d.machines)
		}
		m.history = d.history
		m.start()
	}
	for _, m := range d.machines { // a recovered cluster admits only its initial members
		if !d.isMember(m) {
			d.insist(m.addRequest(), func() bool { return d.isMember(m) })
		}
	}
	d.await("all machines vote after the recovery", d.allVote) // without a new block
	d.startReplicas()
	d.beginLoad(d.all())
}

// stopSurvivors stops the initial members and the replicas, and gives each initial member its directory.
func (d *disaster) stopSurvivors() {
	var replica *machine
	var height block.Height
	for _, m := range d.replicas {
		if s := m.server(); s != nil && s.Status().Base <= 1 {
			replica = m
			height = m.height()
		}
		d.halt(m)
	}
	for _, m := range d.initialMembers() {
		d.left = max(d.left, m.height())
		d.halt(m)
		switch fate := d.fates[m]; {
		case fate == restored:
			m.disk.Restore(d.copies[m])
		case fate == fromReplica && replica != nil:
			m.disk.Restore(replica.disk.Backup(dataDir))
			d.left = max(d.left, height)
		case fate != survives:
			m.empty()
		}
	}
}

// found runs `recover start` on each initial member and starts it. Some lose their power meanwhile.
func (d *disaster) found(initialMembers []*machine) *recovery.Formation {
	var ids []string
	for _, m := range initialMembers {
		id := m.id
		if refusesKeyOf(initialMembers, m) {
			id += "=" + block.KeyOf(m.config.Peer.Key).String()
		}
		ids = append(ids, id)
	}
	d.shareValidKey(initialMembers)
	named := block.Height(0)
	for _, i := range d.rng.Perm(len(initialMembers)) {
		m := initialMembers[i]
		o := recovery.Options{Nodes: ids}
		if file := d.archives[m]; file != nil {
			o.Sources = []recovery.Source{{Name: "archive", Archive: file}}
		}
		report, err := m.recoverStart(o)
		if err != nil && strings.Contains(err.Error(), "lacks the processor key") { // an old backup may lack it
			o.Force = true
			report, err = m.recoverStart(o)
		}
		if err != nil {
			d.problem("recover start on %s: %v", m.id, err)
			return nil
		}
		named = max(named, report.LostFrom)
		m.history = d.history
		m.start()
		<-time.After(between(d.rng, 0, time.Second))
	}
	for range d.rng.IntN(3) {
		m := oneOf(d.rng, initialMembers...)
		<-time.After(between(d.rng, 0, 2*time.Second))
		m.kill(true)
		m.start()
	}
	// The first initial member may have started, and followed a grant of the root keys, before another one has the
	// formation.
	d.until(recoveryLimit, func() bool {
		return allReady(initialMembers) || slices.ContainsFunc(initialMembers, lacksValidKey)
	})
	if slices.ContainsFunc(initialMembers, lacksValidKey) {
		for _, m := range initialMembers {
			d.halt(m)
		}
		d.shareValidKey(initialMembers)
		for _, m := range initialMembers {
			m.start()
		}
	}
	if !d.await("the initial members have a leader", func() bool { return allReady(initialMembers) }) {
		return nil
	}
	if !d.until(5*time.Second, func() bool { return rotated(initialMembers[0]) }) {
		d.rotateUntilDone(initialMembers[0], true, true) // no initial member has the present key
	}
	f := initialMembers[0].show().Formation
	if f != nil && named > f.Final.Height+1 {
		d.problem("I16: recover start has promised block %d, the formation only %d", named-1, f.Final.Height)
	}
	return f
}

// refusesKeyOf reports whether an initial member has stored another node key of m. Then the operator must name the key.
func refusesKeyOf(initialMembers []*machine, m *machine) bool {
	return slices.ContainsFunc(initialMembers, func(other *machine) bool {
		file := membership.PeersFile{Disk: other.disk, Dir: stateDir, ID: other.id}
		inFile, _ := file.Read() // recover start reports the errors
		inStore, _ := membership.PeersFile{Disk: other.disk, ID: other.id}.Newest(dataDir, nil)
		return slices.ContainsFunc(slices.Concat(inFile.Peers, inStore.Peers), func(p membership.StoredPeer) bool {
			return p.ID == m.id && p.Key != block.KeyOf(m.config.Peer.Key)
		})
	})
}

func (m *machine) peersFile() string { return filepath.Join(stateDir, m.id+".peers.json") }

// lacksValidKey reports whether the standby of a machine asks for the processor key of another initial member.
func lacksValidKey(m *machine) bool { return strings.Contains(m.waiting(), "`key export-processor`") }

// rotated reports whether the recovered cluster of a machine has replaced the processor key.
func rotated(m *machine) bool {
	n := m.node()
	return n != nil && n.Signers().Newest().Formed == n.Formed()
}

// meet lets the new cluster make blocks, and then brings machines of the old one back. It returns the machines whose
// history does not stay.
func (d *disaster) meet(old *judge.History, initialMembers, former []*machine) (losers []*machine) {
	d.beginLoad(initialMembers)
	<-time.After(between(d.rng, 0, 2*time.Second))
	d.endLoad()
	d.separate(initialMembers, former, false)
	for _, m := range former {
		m.start()
	}
	if !d.await("I10: the old machines stop signing", func() bool { return allStandBy(former) }) {
		return former
	}
	if 2*len(former) <= len(d.machines) {
		if d.until(3*time.Second, func() bool { return allStandBy(initialMembers[:1]) }) {
			d.problem("a minority of the old cluster has halted the new one")
		}
		return former
	}
	<-time.After(3 * time.Second) // all nodes learn whether an operator has to decide
	if !slices.ContainsFunc(former, func(m *machine) bool { return !initialMembers[0].holds(m.show().Position.Tip) }) {
		d.await("F4: the new cluster goes on", func() bool { return allReady(initialMembers) })
		return former
	}
	if !d.await("I10: the new cluster stops signing", func() bool { return allStandBy(initialMembers) }) {
		return former
	}
	winners := initialMembers
	losers = former
	if forks := initialMembers[0].show().Forks; len(forks) != 1 {
		d.problem("recover show lists %d other clusters", len(forks))
	} else if d.rng.IntN(2) == 0 {
		winners, losers = losers, winners
		d.history.Lose(forks[0].Common + 1)
		d.history = old
	}
	m := oneOf(d.rng, winners...)
	if err := m.keep(); err != nil {
		d.problem("recover keep on %s: %v", m.id, err)
	}
	d.await("the chosen cluster goes on alone", func() bool { return allReady(winners) && allStandBy(losers) })
	return losers
}

// startReplicas starts the replicas. One with blocks that the cluster lacks must refuse reads, and is emptied then.
func (d *disaster) startReplicas() {
	for _, m := range d.replicas {
		if d.ahead(m) {
			m.start()
			<-time.After(time.Second)
			if s := m.server(); s != nil && s.Status().Base <= 1 { // otherwise it has installed a state
				ctx, cancel := context.WithTimeout(context.Background(), time.Second)
				if st, err := s.ConsistentState(ctx); err == nil && d.lacks(st.Height(), st.BlockHash()) {
					d.problem("I13: %s reads block %d, which the cluster lacks", m.id, st.Height())
				}
				cancel()
			}
			m.kill(false)
			m.empty()
		}
		m.start()
	}
}

// ahead reports whether the directory of a stopped replica ends with a block that the cluster lacks.
func (d *disaster) ahead(m *machine) bool {
	r, err := blockstore.OpenReader(m.disk, dataDir)
	if err != nil {
		return false
	}
	defer r.Close() //nolint:errcheck // only read from
	return d.lacks(r.Tip())
}

// holds reports whether the directory of a machine has a block. The node may run or stand by.
func (m *machine) holds(r recovery.Ref) bool {
	copied := simulated.NewDisk(rand.New(rand.NewPCG(0, 0)))
	copied.Restore(m.disk.Backup(dataDir))
	store, err := blockstore.OpenReader(copied, dataDir)
	if err != nil {
		return false
	}
	defer store.Close() //nolint:errcheck // only read from
	b, err := store.Block(r.Height)
	return err == nil && b.Hash() == r.Hash
}

// lacks reports whether no node has this final block.
func (c *cluster) lacks(h block.Height, hash block.Hash) bool {
	return h > 0 && !slices.ContainsFunc(c.machines, func(m *machine) bool {
		n := m.node()
		if n == nil {
			return false
		}
		b, err := n.Final(context.Background(), h)
		return err == nil && b.Block.Hash() == hash
	})
}

// separate cuts or heals all links between two groups.
func (c *cluster) separate(these, those []*machine, cut bool) {
	for _, a := range these {
		for _, b := range those {
			c.cut(a, b, cut)
		}
	}
}

// await waits for a condition that must become true.
func (c *cluster) await(what string, ok func() bool) bool {
	if c.until(recoveryLimit, ok) {
		return true
	}
	c.problem("%s: not within %v: %s", what, recoveryLimit, c.heights())
	return false
}

// halt stops a machine's process, which must succeed.
func (c *cluster) halt(m *machine) {
	if err := m.stop(); err != nil {
		c.problem("%s stops with %v", m.id, err)
	}
}

func allReady(ms []*machine) bool {
	return !slices.ContainsFunc(ms, func(m *machine) bool { s := m.server(); return s == nil || s.Ready() != nil })
}

func allStandBy(ms []*machine) bool {
	return !slices.ContainsFunc(ms, func(m *machine) bool { return m.waiting() == "" })
}

// recoveryConfig returns the settings of a process on the machine.
func (m *machine) recoveryConfig(p *process) recovery.Config {
	cfg, err := p.configure(*m.config).Recovery()
	if err != nil {
		panic(err) // nodes have run with this genesis
	}
	m.c.breakRules(&cfg)
	return cfg
}

// recoverStart runs `recover start` on a machine whose node is stopped.
func (m *machine) recoverStart(o recovery.Options) (*recovery.Report, error) {
	p := m.newProcess()
	defer p.host.Kill(false)
	return recovery.Start(context.Background(), m.recoveryConfig(p), o)
}

// keep runs `recover keep` on a machine whose node runs or stands by.
func (m *machine) keep() error { return recovery.Keep(context.Background(), m.recoveryConfig(m.run)) }

// show runs `recover show`.
func (m *machine) show() *recovery.Overview {
	p := m.run
	if p == nil {
		p = m.newProcess()
		defer p.host.Kill(false)
	}
	o, err := recovery.Show(context.Background(), m.recoveryConfig(p))
	if err != nil {
		m.c.problem("recover show on %s: %v", m.id, err)
		return recovery.NewOverview(&recovery.NodeStatus{}, false)
	}
	return o
}

// serveOrStandBy runs the node of a process, and a standby in its place whenever it must not run.
func (m *machine) serveOrStandBy(ctx context.Context, p *process) error {
	for ctx.Err() == nil {
		if err := m.serve(ctx, p); !errors.Is(err, recovery.ErrStandby) {
			return err
		}
		p.mu.Lock()
		p.server = nil
		p.mu.Unlock()
		s, err := recovery.NewStandby(ctx, m.recoveryConfig(p))
		if err != nil {
			return err
		}
		p.standby.Store(s)
		err = s.Run(ctx)
		p.standby.Store(nil)
		if err != nil {
			return err
		}
	}
	return nil
}

// waiting returns what the standby of the machine waits for, "" if none runs.
func (m *machine) waiting() string {
	m.mu.Lock()
	p := m.run
	m.mu.Unlock()
	if p == nil {
		return ""
	}
	if s := p.standby.Load(); s != nil {
		return s.Waiting()
	}
	return ""
}

// height returns the final height of the running node or replica, 0 if there is none.
func (m *machine) height() block.Height {
	if s := m.server(); s != nil {
		return s.Latest(context.Background())
	}
	return 0
}
