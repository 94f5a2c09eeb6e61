package sim

import (
	"slices"
	"time"

	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/sim/judge"
	"github.com/baton-ha/baton/node/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
)

// The names of the kinds of faults that need snapshots.
const (
	restoredDisk = "restored-disk"
	restoredTwo  = "restored-two"
)

const (
	// keptSnapshots is how many snapshots a machine has at most: the oldest one, and the newest ones.
	keptSnapshots = 4
	// youngestSnapshot and longestSilence are the limits within which PROTOCOL.md R3 detects a stale copy: its age, and
	// the time for which the members that remember more are out of reach.
	youngestSnapshot = 2 * time.Second
	longestSilence   = 2 * time.Second
)

// snapshot is a copy of both directories of a machine.
type snapshot struct {
	at          time.Duration
	history     *judge.History
	data, state *simulated.Backup
}

// takeSnapshots copies the directories of all machines, in whatever state they are, if a coming fault restores some.
func (c *cluster) takeSnapshots(coming []Fault) {
	if !slices.ContainsFunc(coming, func(f Fault) bool { return f.Kind == restoredDisk || f.Kind == restoredTwo }) {
		return
	}
	for _, m := range c.all() {
		// Directories from before a recovery are the subject of recoverBesideOld.
		m.snapshots = slices.DeleteFunc(m.snapshots, func(s snapshot) bool { return s.history != c.history })
		if len(m.snapshots) == keptSnapshots {
			m.snapshots = slices.Delete(m.snapshots, 1, 2)
		}
		m.mu.Lock()
		m.snapshots = append(m.snapshots, snapshot{c.now(), c.history, m.disk.Backup(dataDir), m.disk.Backup(metaDir)})
		m.mu.Unlock()
	}
}

// calm waits until no other fault lasts and all nodes vote, and reports whether that has happened in time.
func (c *cluster) calm() bool {
	return c.until(c.plan.Away+10*time.Second, func() bool { return c.active.Load() == 0 && c.allVote() })
}

// restoreOne restores a machine from one of its snapshots.
func (c *cluster) restoreOne(f *Fault, m, _ *machine) {
	<-time.After(f.For)
	if c.calm() {
		c.restoreMachines(f, m)
	}
}

// restoreTwo restores two processors at once. If that costs the majority, the operator recovers.
func (c *cluster) restoreTwo(f *Fault, m, _ *machine) {
	<-time.After(f.For)
	if !c.mayRecover() {
		return
	}
	m = c.processor(m)
	emptied := c.restoreMachines(f, m, c.machines[(slices.Index(c.machines, m)+f.Other)%len(c.machines)])
	if 2*len(emptied) < len(c.machines) {
		return
	}
	d := c.newDisaster(f)
	for _, m := range emptied {
		m.kill(false)
		d.fates[m] = oneOf(d.rng, replaced, joinsLater)
	}
	d.recover()
}

// restoreMachines starts machines from snapshots, while the other processors are out of reach for a time. The force of
// the fault is the share of longestSilence, and the chance that a marker is restored, too. It returns the machines
// whose data directories had to be emptied.
func (c *cluster) restoreMachines(f *Fault, machines ...*machine) (emptied []*machine) {
	rng := f.random()
	<-time.After(youngestSnapshot)
	for _, m := range machines {
		m.kill(true)
		i := rng.IntN(len(m.snapshots))
		s := m.snapshots[i]
		m.snapshots = slices.Delete(m.snapshots, i, i+1) // a copy can be restored once
		copies := []*simulated.Backup{s.data}
		if rng.Float64() < f.Force {
			copies = append(copies, s.state)
		}
		c.logf("%s gets %d directories of its snapshot at %v", m.id, len(copies), s.at)
		m.restore(copies...)
	}
	others := c.without(machines...)
	c.separate(machines, others, true)
	for _, m := range machines {
		m.start()
	}
	<-time.After(f.of(longestSilence))
	if l := c.leader(); slices.Contains(machines, l) {
		c.problem("R3: the restored %s leads", l.id)
	}
	c.separate(machines, others, false)
	<-time.After(3 * time.Second)
	for _, m := range machines {
		// A directory of a replaced incarnation is not given up. Its node raises an alarm, and never becomes ready.
		if m.isRestored() && m.config != nil && !allReady([]*machine{m}) {
			m.kill(false)
			m.empty()
			m.start()
		}
		if !m.isRestored() {
			emptied = append(emptied, m)
		}
	}
	c.await("the emptied machines are started", func() bool { return c.active.Load() == 0 })
	return emptied
}

func (m *machine) isRestored() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.restored
}

// without returns all processors but some.
func (c *cluster) without(some ...*machine) []*machine {
	return slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return slices.Contains(some, m) })
}

// returnWithDir removes a member from the cluster and from the config files of the others. Later it adds the member
// again by key and address. The node keeps its directory, in which it is still a voter, and may be down in between.
func (c *cluster) returnWithDir(f *Fault, m, _ *machine) {
	if !c.calm() {
		return
	}
	m = c.processor(m)
	if f.Force < 0.5 {
		m.kill(true)
	}
	c.insist(api.MemberRequest{Op: api.MemberRemove, ID: m.id}, func() bool {
		return c.leader() != nil && !c.isMember(m)
	})
	for _, other := range c.without(m) {
		defer c.restartWith(other, *other.config) // later faults expect complete files
		c.restartWith(other, withoutPeer(*other.config, m.id))
	}
	<-time.After(f.For)
	m.start()
	c.insist(m.addRequest(), func() bool { return c.isMember(m) })
	c.await("R26: "+m.id+" votes again", c.allVote)
}

func (c *cluster) restartWith(m *machine, cfg node.Config) {
	c.shutDown(m)
	*m.config = cfg
	m.start()
	c.await(m.id+" is ready with another config", func() bool { return allReady([]*machine{m}) })
}

func withoutPeer(cfg node.Config, id string) node.Config {
	cfg.Peer.Peers = slices.DeleteFunc(slices.Clone(cfg.Peer.Peers), func(p peer.Peer) bool { return p.ID == id })
	cfg.Raftify.Peers = slices.DeleteFunc(slices.Clone(cfg.Raftify.Peers), func(p core.Peer) bool {
		return string(p.ID) == id
	})
	cfg.Raftify.Expect = len(cfg.Raftify.Peers)
	return cfg
}
