package sim

import (
	"time"

	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// restores are scenarios in which machines are restored from snapshots or backups. See recoveries for the format.
var restores = []struct {
	name, rule, broken string
	play               func(p *testCluster, a, b, c *machine)
}{
	{"two machines are restored", "R3-cold", "R3:", twoAreRestored},
	{"a replaced disk is restored", "R3-replaced", "R3:", replacedDiskReturns},
	{"a removed member returns", "R26-rejoin", "R26:", removedMemberReturns},
	{"a backup is restored onto an old disk", "F6-old-disk", "F6:", restoreOntoOldDisk},
	{"a backup is restored beside its cluster", "F6-no-origin", "F6:", restoreBesideOldCluster},
	{"the survivor is older than the backup", "F9-no-backups", "F9:", survivorOlderThanBackup},
}

// In survivorOlderThanBackup, c is down while the other nodes commit and back up two more blocks, and then they are
// lost. A recovery on c must point to the backup unless it is forced.
func survivorOlderThanBackup(p *testCluster, a, b, c *machine) {
	p.shutDown(c)
	p.pay(a, 2)
	d := p.newRestoreScenario(&Fault{})
	if res, err := a.backUp(d.store); err != nil || res.State == "" {
		p.t.Fatalf("backup: %+v, %v", res, err)
	}
	lose(a, b)
	d.preferBackupTo(c)
	o := options([]*machine{a, b})
	o.Backups, o.Force.Stale = d.store.list(), true
	p.form(c, o)
}

// restoreOntoOldDisk checks that a restore is refused while a machine still has its old directories. The operator
// wants to go back to the backup, but the chain would continue from the latest block in the old directory.
func restoreOntoOldDisk(p *testCluster, a, b, c *machine) {
	o := options([]*machine{c}, p.export(a, false))
	o.Origin = &recovery.Origin{}
	p.pay(a, 2)
	lose(b, c)
	b.wipe()
	p.shutDown(a)
	p.answering(b)
	if p.refuses("F6", a, o, "still has the data_dir or meta_dir of an old cluster") {
		p.shutDown(b)
		p.answering(a)
		p.refuses("F6", b, o, "still has the data_dir or meta_dir of an old cluster")
	}
}

// restoreBesideOldCluster checks that a restore is refused while the old cluster is still running, even though the old
// nodes' addresses appear only in the backup and not in the new machine's config.
func restoreBesideOldCluster(p *testCluster, a, _, c *machine) {
	files := *c.config
	link := files.PeerLink()
	self := link.Self()
	self.Addr = c.addr.String() + ":7010" // no old node knows this port
	files.Peers = []peer.Peer{self}
	p.restoreFiles(c, files)
	origin := recovery.Origin{Addresses: []string{a.peerAddr()}}
	p.refuses("F6", c, recovery.Options{Origin: &origin}, "has a leader")
}

// In twoAreRestored, both followers are restored from snapshots that lack two blocks. The leader still has those
// blocks, and a recovery must keep them.
func twoAreRestored(p *testCluster, a, b, c *machine) {
	f := Fault{Kind: restoredTwo, Force: 1}
	p.takeSnapshots([]Fault{f})
	p.pay(a, 2)
	acknowledged := a.node().Status().TipHash
	if emptied := p.restoreMachines(&f, b, c); len(emptied) != 2 {
		p.reportProblem("%d of two old directories are out of use", len(emptied))
		return
	}
	lose(b, c)
	p.recoverAlone(a)
	if p.lacksBlock(5, acknowledged) {
		p.reportProblem("I16: block 5 is lost")
	}
}

func removedMemberReturns(p *testCluster, a, b, _ *machine) {
	p.returnWithDir(&Fault{For: time.Second}, b, nil)
	p.pay(a, 1)
}

// In replacedDiskReturns, a follower is restored from a snapshot of a disk that has since been replaced. The node must
// not become ready with it.
func replacedDiskReturns(p *testCluster, a, b, _ *machine) {
	f := Fault{Kind: restoredDisk, Force: 1}
	p.takeSnapshots([]Fault{f})
	lose(b)
	b.start()
	p.await("the new disk votes", p.allHealthyVoters)
	p.pay(a, 1)
	if len(p.restoreMachines(&f, b)) != 1 {
		p.reportProblem("R3: the replaced incarnation is ready")
		return
	}
	p.await("all vote again", p.allHealthyVoters)
}
