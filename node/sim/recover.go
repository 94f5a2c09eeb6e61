package sim

import (
	"bytes"
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/sim/judge"
	"github.com/baton-ha/baton/node/sim/simulated"
)

// fate is what a disaster does to the machine of a processor.
type fate int

const (
	survives    fate = iota // it is left with its own directory
	restored                // it is left with a stale copy of its directory
	fromArchive             // it is left with an empty directory and an old archive
	fromReplica             // it is left with the directory of a replica
	replaced                // it is left with an empty directory
	joinsLater              // it is named as lost, and is added with an empty directory after the recovery
	returns                 // it is named as lost, and starts with its old directory after the recovery
	cutOff                  // it is named as lost, and runs all the time behind a cut network
)

// disaster is the course of one recovery.
type disaster struct {
	*cluster
	rng      *rand.Rand
	fates    map[*machine]fate
	copies   map[*machine]*simulated.Backup
	archives map[*machine]*bytes.Buffer
	origin   *recovery.Origin // of a restore
	store    *storage         // nil if the cluster has no backups
	saved    recovery.Ref     // the block of a state in the store, or zero
	// newFiles are those that a machine gets if the recovery does not invite it.
	newFiles map[*machine]node.Config
	attempts []*judge.History // of the clusters that this recovery has formed
	final    block.Height     // the greatest final height that the remaining machines have certainly
	intact   bool             // a majority of the old voters is left, so no block may be lost
}

func (c *cluster) newDisaster(f *Fault) *disaster {
	return &disaster{
		cluster: c, rng: f.random(), fates: map[*machine]fate{},
		copies: map[*machine]*simulated.Backup{}, archives: map[*machine]*bytes.Buffer{},
		newFiles: map[*machine]node.Config{},
	}
}

// with returns the machines with one of some fates.
func (d *disaster) with(fates ...fate) []*machine {
	return slices.DeleteFunc(slices.Clone(d.machines), func(m *machine) bool {
		return !slices.Contains(fates, d.fates[m])
	})
}

// remaining returns the machines that are not lost.
func (d *disaster) remaining() []*machine {
	return d.with(survives, restored, fromArchive, fromReplica, replaced)
}

// loseMachines draws a fate for each machine, and recovers. The machine m remains with blocks in any case.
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

// recoverNeedlessly recovers after a power failure, with a majority of the directories. Then nothing may be lost.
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
	d.limitSurvivors()
	for _, m := range d.machines {
		<-time.After(100*time.Millisecond + f.For/time.Duration(len(d.machines)))
		d.logf("%s has the fate %d", m.id, d.fates[m])
		d.backUp(m)
	}
	if f.Other%2 == 0 {
		d.saveState()
	}
	for _, m := range d.remaining() {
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

// limitSurvivors leaves at most a bare majority of the directories. With more, the survivors that keep running would
// elect a leader, and the recovery would be refused. So they would if the command ran on a machine without a vote.
func (d *disaster) limitSurvivors() {
	survivors, majority := d.with(survives), len(d.machines)/2+1
	if len(survivors) < majority {
		return
	}
	d.rng.Shuffle(len(survivors), func(i, j int) { survivors[i], survivors[j] = survivors[j], survivors[i] })
	for _, m := range slices.Concat(survivors[majority:], d.with(restored, fromReplica)) {
		d.fates[m] = replaced
	}
}

// saveState makes a backup. If only a minority keeps its directories, the majority first continues without it, so
// that the survivors are older than the backup.
func (d *disaster) saveState() {
	if d.store == nil {
		d.store = d.newStorage()
	}
	var left block.Height
	savers := d.machines
	if survivors := d.with(survives); 2*len(survivors) < len(d.machines) {
		savers = slices.DeleteFunc(slices.Clone(savers), func(m *machine) bool { return d.fates[m] == survives })
		for _, m := range survivors {
			d.isolate(m, true)
			left = max(left, m.height())
		}
	}
	d.until(5*time.Second, func() bool {
		l := d.leader()
		if !slices.Contains(savers, l) || l.height() <= left {
			return false
		}
		res, err := l.backUp(d.store)
		if n := l.node(); err == nil && n != nil && res.Newest.Height > 0 {
			if final, err := n.Final(context.Background(), res.Newest.Height); err == nil {
				d.saved = recovery.Ref{Height: res.Newest.Height, Hash: final.Block.Hash()}
			}
		}
		return err == nil
	})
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
	members := d.remaining()
	d.stopSurvivors()
	for _, m := range d.machines {
		d.isolate(m, false)
	}
	d.separate(members, d.with(cutOff), true)
	old := d.history
	f := d.formCluster(members)
	if f == nil {
		return
	}
	// The first member may have the newest final block of another survivor without its signature.
	if f.Tip.Height < d.final {
		d.problem("I16: the recovery keeps the blocks up to %d, but block %d was left", f.Tip.Height, d.final)
	}
	losers := d.with(returns, cutOff)
	if len(losers) > 0 {
		losers = d.meet(old, members, losers)
	}
	if d.history != old && !d.intact {
		for _, h := range d.histories[:len(d.histories)-1] {
			h.Lose(f.LostFrom)
		}
	}
	for _, m := range losers {
		d.shutDown(m)
	}
	for _, m := range append(losers, d.with(joinsLater)...) {
		if slices.Contains(members, m) {
			m.wipe() // its meta_dir belongs to the cluster that was not kept
		}
		d.reinit(m)
	}
	for _, m := range d.machines {
		if !d.isMember(m) {
			d.insist(m.addRequest(), func() bool { return d.isMember(m) })
		}
	}
	d.await("all machines vote after the recovery", d.allVote) // without a new block
	d.startReplicas()
	d.beginLoad(d.all())
}

// reinit starts the node of a machine with an empty data directory. It gets new files if its own ones lack a member.
func (d *disaster) reinit(m *machine) {
	d.shutDown(m)
	m.empty()
	if d.plan.Thief && slices.ContainsFunc(d.machines, m.misses) {
		m.wipe()
		*m.config = layout(*m.config, m.addr, d.machines)
	}
	m.history = d.history
	m.start()
}

// stopSurvivors stops the remaining machines and the replicas, and gives each remaining machine its directory.
func (d *disaster) stopSurvivors() {
	var replica *machine
	var height block.Height
	for _, m := range d.replicas {
		if s := m.server(); s != nil && s.Status().Base <= 1 {
			replica = m
			height = m.height()
		}
		d.shutDown(m)
	}
	for _, m := range d.remaining() {
		d.final = max(d.final, m.height())
		d.shutDown(m)
		switch fate := d.fates[m]; {
		case fate == restored:
			m.disk.Restore(d.copies[m])
		case fate == fromReplica && replica != nil:
			m.disk.Restore(replica.disk.Backup(dataDir))
			d.final = max(d.final, height)
		case fate != survives:
			m.empty()
		}
	}
	d.intact = 2*len(d.with(survives)) > len(d.machines)
}

func (m *machine) peersFile() string { return filepath.Join(metaDir, m.id+".peers.json") }

// rotated reports whether the recovered cluster of a machine has replaced the processor key.
func rotated(m *machine) bool {
	n := m.node()
	return n != nil && n.Signers().Newest().Formed == n.Formed()
}

// meet lets the new cluster make blocks, and then brings machines of the old one back. It returns the machines whose
// history does not stay.
func (d *disaster) meet(old *judge.History, members, former []*machine) (losers []*machine) {
	d.beginLoad(members)
	<-time.After(between(d.rng, 0, 2*time.Second))
	d.endLoad()
	d.separate(members, former, false)
	for _, m := range former {
		m.start()
	}
	if !d.await("I10: the old machines stop signing", func() bool { return allHalted(former) }) {
		return former
	}
	if 2*len(former) <= len(d.machines) {
		if d.until(3*time.Second, func() bool { return allHalted(members[:1]) }) {
			d.problem("a minority of the old cluster has halted the new one")
		}
		return former
	}
	<-time.After(3 * time.Second) // all nodes learn whether an operator has to decide
	if !slices.ContainsFunc(former, func(m *machine) bool { return !members[0].holds(m.show().Position.Tip) }) {
		d.await("F4: the new cluster goes on", func() bool { return allReady(members) })
		return former
	}
	if !d.await("I10: the new cluster stops signing", func() bool { return allHalted(members) }) {
		return former
	}
	winners := members
	losers = former
	if forks := members[0].show().Forks; len(forks) != 1 {
		d.problem("recover show lists %d other clusters", len(forks))
	} else if d.rng.IntN(2) == 0 {
		winners, losers = losers, winners
		for _, h := range d.attempts {
			h.Lose(forks[0].Common + 1)
		}
		d.history = old
	}
	m := oneOf(d.rng, winners...)
	if err := m.keep(); err != nil {
		d.problem("recover keep on %s: %v", m.id, err)
	}
	d.await("the chosen cluster goes on alone", func() bool { return allReady(winners) && allHalted(losers) })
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

// holds reports whether the directory of a machine has a block. The node may be running or halted.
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

// shutDown stops a machine's process, which must succeed.
func (c *cluster) shutDown(m *machine) {
	if err := m.stop(); err != nil {
		c.problem("%s stops with %v", m.id, err)
	}
}

func allReady(ms []*machine) bool {
	return !slices.ContainsFunc(ms, func(m *machine) bool { s := m.server(); return s == nil || s.Ready() != nil })
}

func allHalted(ms []*machine) bool {
	return !slices.ContainsFunc(ms, func(m *machine) bool { return m.waiting() == "" })
}
