package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
)

// The kinds of this file are in the plans of DrawThiefPlan only.
var (
	// revocationKinds revoke a node key that the thief has copied.
	revocationKinds = []faultKind{
		{"rekey", []int{3}, 0, 150 * time.Millisecond, (*cluster).rekey},
		{"remove-and-add", []int{3}, 0, time.Second, (*cluster).replaceMember},
	}
	// backupKinds bring old files back.
	backupKinds = []faultKind{
		{"old-config", []int{2}, 0, time.Second, (*cluster).restoreConfig},
		{"old-backup", []int{2}, 0, time.Second, (*cluster).restoreBackup},
	}
	// disasterKinds are recoveries with old files.
	disasterKinds = []faultKind{
		{"recover-from-backups", []int{3}, 0, time.Second, (*cluster).recoverFromBackups},
		{"second-site", []int{2}, 0, time.Second, (*cluster).switchSite},
	}
	thiefKinds = []faultKind{
		{"intrude", []int{3}, 0, time.Second, (*cluster).intrude},
		{"usurp", []int{1}, 0, time.Second, (*cluster).usurp},
	}
)

// machineCopy is a stale copy of all files of a machine.
type machineCopy struct {
	snapshot
	files node.Config
}

// takeBackups copies the files of all processors. The operator keeps every backup.
func (c *cluster) takeBackups() {
	for _, m := range c.machines {
		if m.height() > 0 {
			m.mu.Lock()
			s := snapshot{c.now(), c.history, m.disk.Backup(dataDir), m.disk.Backup(metaDir)}
			m.backups = append(m.backups, machineCopy{s, *m.config})
			m.mu.Unlock()
		}
	}
}

// oldFiles returns the config and the keys of one of a machine's backups, the oldest one in half of the draws.
func (m *machine) oldFiles(rng *rand.Rand) node.Config {
	if len(m.backups) == 0 {
		return *m.config
	}
	return oneOf(rng, m.backups[0], oneOf(rng, m.backups...)).files
}

// layout returns the files of a node at an address, with some machines as its peers, as `member add` writes them.
func layout(cfg node.Config, addr netip.Addr, peers []*machine) node.Config {
	cfg.Peer.Peers = nil
	cfg.Raftify.Peers = nil
	add := func(files *node.Config, at netip.Addr) {
		cfg.Peer.Peers = append(cfg.Peer.Peers,
			peer.Peer{ID: files.ID, Addr: at.String() + ":7001", PublicKey: publicKey(files.Peer.Key)})
		cfg.Raftify.Peers = append(cfg.Raftify.Peers, core.Peer{ID: core.NodeID(files.ID), Addr: at.String() + ":7000"})
	}
	add(&cfg, addr)
	for _, m := range peers {
		if m.id != cfg.ID && m.addr != addr {
			add(m.config, m.addr)
		}
	}
	cfg.Peer.ID = cfg.ID
	cfg.Peer.Listen = addr.String() + ":7001"
	cfg.Raftify.ID = core.NodeID(cfg.ID)
	cfg.Raftify.BindAddr = addr.String()
	cfg.Raftify.Expect = len(cfg.Raftify.Peers)
	cfg.Raftify.MaxNodes = len(cfg.Raftify.Peers)
	cfg.API.Listen = addr.String() + ":7002"
	cfg.Sync.Listen = addr.String() + ":7003"
	return cfg
}

// misses reports whether the config file of a machine lacks the present key of another one.
func (m *machine) misses(other *machine) bool {
	return !slices.ContainsFunc(m.config.Peer.Peers, func(p peer.Peer) bool {
		return p.PublicKey.Equal(publicKey(other.config.Peer.Key))
	})
}

// withNewKey returns files with a new node key.
func (c *cluster) withNewKey(files node.Config) node.Config {
	c.nodeKeys++
	files.Peer.Key = newKey(c.seed, 4, c.nodeKeys)
	return files
}

// newProcessor returns a machine with a new id, a new address and a new node key. Its files still need a layout.
func (c *cluster) newProcessor(like node.Config) *machine {
	files := c.withNewKey(like)
	i := c.plan.Nodes + c.nodeKeys
	m := c.newMachine(fmt.Sprintf("node%d", i), i-1)
	files.ID = m.id
	files.Logger = c.logger(m.id)
	m.config = &files
	m.open = func(p *process) (server, error) { return c.openNode(p, files) }
	return m
}

// wipe removes both directories of a stopped node.
func (m *machine) wipe() {
	m.empty()
	_ = errors.Join(m.disk.RemoveAll(metaDir), m.disk.MkdirAll(metaDir, 0)) // cannot fail
}

// admit runs `member add` with the key of a machine, starts its node, and waits until all machines vote.
func (c *cluster) admit(m *machine) {
	req := m.addRequest()
	req.Force = true
	c.await("the leader admits "+m.id, func() bool { return c.changeMember(req) == nil || c.hasKey(req.Key) })
	m.start()
	c.await(m.id+" votes with its key", c.allVote)
}

// hasKey reports whether a member has a node key in the configuration of the leader.
func (c *cluster) hasKey(key string) bool {
	l := c.leader()
	return l != nil && slices.ContainsFunc(l.node().Status().Members, func(m api.Member) bool {
		return m.PublicKey == key
	})
}

// rekey replaces a node key that has leaked. The leader may die meanwhile.
func (c *cluster) rekey(f *Fault, m, _ *machine) {
	if c.calm() {
		c.killLeaderSoon(f)
		c.replaceKey(m)
	}
}

// replaceKey does what `member replace` does without a host. The machine keeps its directories, but cannot decrypt its
// stored processor keys any more. Its new files have the present members, and the processor key of another member.
func (c *cluster) replaceKey(m *machine) {
	c.until(recoveryLimit, func() bool { return m.node() != nil })
	l := c.copyFiles(m)
	files := layout(c.withNewKey(*m.config), m.addr, c.machines)
	c.shutDown(m)
	m.kill(false) // another fault may have restarted it meanwhile
	other := c.machines[(slices.Index(c.machines, m)+1)%len(c.machines)]
	if ring, err := other.ring(); err != nil {
		c.problem("read the keys of %s: %v", other.id, err)
	} else {
		files.ProcessorKey, files.ProcessorKeyFrom = ring.Present()
	}
	*m.config = files
	c.admit(m)
	c.revoked(l)
}

// replaceMember removes a machine that was hacked, and adds a new one at its address, with the same id or another one.
// The operator tries `member add` without a key first.
func (c *cluster) replaceMember(f *Fault, m, other *machine) {
	if !c.calm() {
		return
	}
	l := c.copyFiles(m)
	c.shutDown(m)
	c.insist(api.MemberRequest{Op: api.MemberRemove, ID: m.id}, func() bool {
		return c.leader() != nil && !c.isMember(m)
	})
	c.revoked(l)
	_ = c.changeMember(api.MemberRequest{Op: api.MemberAdd, ID: m.id})
	<-time.After(f.For)
	c.checkIntruder()
	if f.Force < 0.5 {
		m.wipe()
		*m.config = c.withNewKey(*m.config)
	} else {
		next := c.newProcessor(*other.config)
		next.addr = m.addr
		c.machines[slices.Index(c.machines, m)] = next
		c.retired = append(c.retired, m)
		m = next
		c.setRoutes()
	}
	*m.config = layout(*m.config, m.addr, c.machines)
	c.admit(m)
}

// restoreConfig gives a machine old files and an empty data directory. It may lose its meta_dir, too.
func (c *cluster) restoreConfig(f *Fault, m, _ *machine) {
	if !c.calm() {
		return
	}
	m.kill(true)
	if m.empty(); f.Force < 0.7 {
		m.wipe()
	}
	c.startWith(f, m, m.oldFiles(f.random()))
}

// restoreBackup gives a machine all files of a backup, which may be older than revocations and recoveries.
func (c *cluster) restoreBackup(f *Fault, m, _ *machine) {
	if len(m.backups) == 0 || !c.calm() {
		return
	}
	// The copy must lack more than an acknowledgement that the power failure loses on its way: nobody remembers that.
	before := m.height()
	c.until(youngestSnapshot, func() bool { return m.height() > before })
	<-time.After(youngestSnapshot)
	i := f.random().IntN(len(m.backups))
	b := m.backups[i]
	m.backups = slices.Delete(m.backups, i, i+1) // a copy can be restored once
	m.kill(true)
	c.logf("%s gets its backup of %v", m.id, b.at)
	m.restore([]*simulated.Backup{b.data, b.state}...)
	m.history = b.history
	c.startWith(f, m, b.files)
}

// startWith starts a machine with old files. At first only the thief reaches it. If the node does not find back into
// the cluster, the operator gives it new files with its present key.
func (c *cluster) startWith(f *Fault, m *machine, files node.Config) {
	present := *m.config
	*m.config = files
	c.isolate(m, true)
	m.start()
	<-time.After(f.For)
	c.isolate(m, false)
	if m.history == c.history && c.until(3*time.Second, c.allVote) {
		return
	}
	c.checkIntruder()
	c.until(recoveryLimit, func() bool { return c.active.Load() == 0 }) // it may be about to restart
	m.kill(false)
	m.wipe()
	m.history = c.history
	*m.config = layout(present, m.addr, c.machines)
	c.admit(m)
}

// recoverFromBackups recovers with machines that have only old files, and perhaps some survivors.
func (c *cluster) recoverFromBackups(f *Fault, m, _ *machine) {
	if !c.mayRecover() {
		return
	}
	d := c.newDisaster(f)
	for _, other := range c.machines {
		d.fates[other] = oneOf(d.rng, survives, replaced, replaced, replaced, joinsLater)
	}
	d.fates[m] = oneOf(d.rng, survives, survives, fromArchive)
	d.limitSurvivors()
	d.backUp(m)
	known := len(d.with(survives)) > 0
	present := map[*machine]node.Config{}
	var outdated []*machine // remaining machines with a revoked node key
	for _, m := range c.machines {
		m.kill(true)
		if d.fates[m] != replaced && d.fates[m] != fromArchive {
			continue
		}
		present[m] = *m.config
		m.wipe()
		*m.config = m.oldFiles(d.rng)
		if !m.config.Peer.Key.Equal(present[m].Peer.Key) {
			outdated = append(outdated, m)
		}
	}
	if known { // the recovery must not invite them
		for _, m := range outdated {
			d.newFiles[m] = present[m]
		}
		outdated = nil
	}
	// Without a survivor the revocations are lost. The operator repeats them, as `recover start` advises.
	for _, m := range outdated {
		c.intruder.forget(c.intruder.find(block.KeyOf(m.config.Peer.Key)))
	}
	for _, m := range c.machines {
		if _, restored := present[m]; restored || !known {
			*m.config = layout(*m.config, m.addr, c.machines) // the others may have new ids and new keys
		}
	}
	d.recover()
	for _, m := range outdated {
		c.replaceKey(m)
	}
}

// switchSite recovers on new machines, with files that were made from an old backup, and with an export. The first site
// may use the root key before or after that export, and may get its power back. Then the thief gets its machines.
func (c *cluster) switchSite(f *Fault, m, _ *machine) {
	if !c.mayRecover() {
		return
	}
	d := c.newDisaster(f)
	first := c.machines
	files := m.oldFiles(d.rng)
	if ring, err := m.ring(); err == nil && d.rng.IntN(2) == 0 {
		files.ProcessorKey, files.ProcessorKeyFrom = ring.Present()
	}
	var export bytes.Buffer
	if d.rng.IntN(2) == 0 { // then the second site lacks no block
		c.endLoad()
		c.until(recoveryLimit, c.settled())
	}
	if err := m.node().Export(context.Background(), &export, 0, 0, false); err != nil {
		c.problem("export of %s: %v", m.id, err)
	}
	if f.Force < 0.25 {
		c.rotateUntilDone(m, true, false)
	}
	c.endLoad()
	var second []*machine
	var stolen []*loot
	for _, m := range first {
		m.kill(true)
		stolen = append(stolen, c.copyFiles(m))
		second = append(second, c.newProcessor(files))
	}
	for _, m := range second {
		*m.config = layout(*m.config, m.addr, slices.Concat(first, second))
	}
	c.machines = second
	c.retired = append(c.retired, first...)
	c.setRoutes()
	for _, m := range second {
		d.fates[m] = replaced
	}
	d.archives[second[0]] = &export
	if d.formCluster(second) == nil {
		return
	}
	for _, h := range c.histories[:len(c.histories)-1] {
		h.Lose(c.history.Formation.LostFrom)
	}
	if d.rng.IntN(3) > 0 {
		c.returnPower(first)
	}
	for _, l := range stolen {
		c.revoked(l)
	}
	c.beginLoad(second)
}

// returnPower starts the machines of the first site. Then the operator stops them again, and keeps the second site.
func (c *cluster) returnPower(first []*machine) {
	for _, m := range first {
		m.start()
	}
	c.await("I10: one of the two sites halts", func() bool { return allHalted(first) || allHalted(c.machines) })
	<-time.After(2 * time.Second)
	if !allHalted(first) && !allHalted(c.machines) {
		c.problem("I10: both sites sign")
	}
	if !slices.ContainsFunc(first, func(m *machine) bool { return !c.machines[0].holds(m.show().Position.Tip) }) {
		c.await("F4: the second site goes on", func() bool { return allHalted(first) && allReady(c.machines) })
	}
	for _, m := range first {
		c.shutDown(m)
	}
	if m := c.machines[0]; m.waiting() != "" {
		if err := m.keep(); err != nil {
			c.problem("recover keep on %s: %v", m.id, err)
		}
	}
	c.await("the second site goes on alone", c.allVote)
}
