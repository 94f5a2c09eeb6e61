package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/sim/judge"
)

// This file is the operator who follows node/docs/RECOVERY.md until the new cluster serves clients.

// formCluster forms a cluster of some stopped machines, and returns when it serves clients. The first member may lose
// its power at any point, or its disk before the others have joined.
func (d *disaster) formCluster(members []*machine) *recovery.Formation {
	d.shareValidKey(members)
	// A stale copy starts no node, and so is of use only where the command runs. A survivor knows the present keys.
	candidates := slices.Concat(d.with(restored), d.with(survives), members)
	first, f := d.form(members, candidates[0])
	if f != nil && d.rng.IntN(4) == 0 {
		first, f = d.formAgain(members, first, f)
	}
	if f == nil {
		return nil
	}
	restart := func() {
		<-time.After(between(d.rng, 0, time.Second))
		if m := oneOf(d.rng, first, oneOf(d.rng, members...)); d.rng.IntN(3) == 0 {
			m.kill(true)
			m.start()
		}
	}
	for _, m := range d.shuffled(members) {
		if restart(); m != first {
			d.join(m, f)
		}
	}
	restart()
	if !d.await("the remaining machines vote", func() bool { return d.vote(members) }) {
		return nil
	}
	if len(members) < 3 && first.height() > f.Tip.Height+1 { // the block after the tip may activate an upgrade
		d.problem("K5: %d voters have made block %d", len(members), first.height())
	}
	if !d.until(3*time.Second, func() bool { return rotated(first) }) {
		// The operator goes on with fewer than three voters, or no machine has the present key.
		if len(members) >= 3 || d.rotateAt(first, false, true) != nil {
			d.rotateUntilDone(first, true, true)
		}
	}
	if !d.await("the new cluster serves clients", func() bool { return allReady(members) }) {
		return nil
	}
	return f
}

func (d *disaster) shuffled(machines []*machine) (all []*machine) {
	for _, i := range d.rng.Perm(len(machines)) {
		all = append(all, machines[i])
	}
	return all
}

// form starts all members but first, and runs `recover start` there. If that names a better chain, it goes to that
// machine. It returns the first member, whose node runs then, and the formation, which is nil after an error.
func (d *disaster) form(members []*machine, first *machine) (*machine, *recovery.Formation) {
	d.history = &judge.History{}
	d.histories = append(d.histories, d.history)
	d.attempts = append(d.attempts, d.history)
	for range members {
		for _, m := range members {
			if m != first {
				d.answer(m)
			}
		}
		f, err := d.startInterrupted(first, members)
		if err == nil {
			d.history.Formation = f
			d.fates[first] = survives
			first.history = d.history
			first.start()
			return first, f
		}
		i := slices.IndexFunc(members, func(m *machine) bool {
			return strings.Contains(err.Error(), strconv.Quote(m.id)+" at") &&
				strings.Contains(err.Error(), "this command there")
		})
		if i < 0 || !errors.Is(err, recovery.ErrRefused) {
			d.problem("recover start on %s: %v", first.id, err)
			return first, nil
		}
		d.logf("%s is refused: %v", first.id, err)
		if first.show().Intent != nil { // it has read the archives into an empty directory
			first.empty()
		}
		first = members[i]
		d.shutDown(first)
	}
	d.problem("F2: each machine names another one with a better chain")
	return first, nil
}

// answer starts the node of a machine, so that it answers the command on another one.
func (d *disaster) answer(m *machine) {
	if d.fates[m] == restored {
		d.fates[m] = replaced
		m.empty()
	}
	if d.fates[m] != survives {
		m.history = d.history // it belongs to no cluster, and will join the new one
	}
	m.start()
	d.await(m.id+" answers", func() bool { return m.node() != nil || m.waiting() != "" })
}

// startInterrupted runs `recover start` with all archives. The power may fail at one of its fsyncs, and the operator
// repeats the command then.
func (d *disaster) startInterrupted(m *machine, members []*machine) (f *recovery.Formation, err error) {
	var force recovery.Force
	origin := d.origin
	run := func() {
		o := recovery.Options{Lost: d.idsBut(members), Force: force, Origin: origin, Backups: d.store.list()}
		for _, owner := range d.machines {
			if file := d.archives[owner]; file != nil {
				o.Sources = append(o.Sources, recovery.Source{Name: owner.id, Archive: bytes.NewReader(file.Bytes())})
			}
		}
		f, err = m.recoverStart(o)
	}
	crashes := m.disk.CrashesDuring(run)
	if err == nil && d.rng.IntN(3) == 0 {
		d.logf("%s loses its power in recover start", m.id)
		m.disk = oneOf(d.rng, crashes...)
		run()
	}
	if strings.Contains(fmt.Sprint(err), "of an old cluster") { // a restore has got that far: now it is a recovery
		origin = nil
		run()
	}
	// A stale copy may be all that is left, and an old backup may lack the key of the last blocks.
	for range 2 {
		text := fmt.Sprint(err)
		stale, tail := strings.Contains(text, "--force stale"), strings.Contains(text, "--force tail")
		if !stale && !tail {
			break
		}
		force.Stale = force.Stale || stale
		force.Tail = force.Tail || tail
		run()
	}
	if err == nil && !force.Stale {
		d.checkSavedBlock(m, f)
	}
	return f, err
}

// checkSavedBlock reports a problem if a recovery on m has lost the block of the saved state.
func (d *disaster) checkSavedBlock(m *machine, f *recovery.Formation) {
	// A final block at that height is the saved one (I8), but may have been pruned.
	if d.saved.Height > f.Final.Height && !m.holds(d.saved) {
		d.problem("F9: an unforced recovery has lost block %d, which the backup store has", d.saved.Height)
	}
}

// idsBut returns the ids of all processors that the cluster has ever had, without some.
func (c *cluster) idsBut(some []*machine) (ids []string) {
	for _, m := range slices.Concat(c.machines, c.retired) {
		if !slices.Contains(some, m) {
			ids = append(ids, m.id)
		}
	}
	return ids
}

// formAgain lets the first member lose its power before three voters have the chain, and recovers again. It loses its
// data directory too, if another machine still has an old one. If two others have joined, it only restarts.
func (d *disaster) formAgain(members []*machine, first *machine, f *recovery.Formation,
) (*machine, *recovery.Formation) {
	<-time.After(between(d.rng, 0, 2*time.Second))
	first.kill(true)
	var joined []*machine
	for _, m := range members {
		d.shutDown(m)
		if m != first && m.show().Cluster == f.Cluster {
			joined = append(joined, m)
		}
	}
	others := slices.DeleteFunc(d.with(survives), func(m *machine) bool { return m == first })
	if len(joined) >= 2 || len(others) > 0 && d.intact {
		for _, m := range members {
			m.start()
		}
		return first, f
	}
	for _, m := range joined {
		d.fates[m] = survives
	}
	if len(others) > 0 {
		first.empty()
		d.fates[first] = replaced
		first = others[0]
		d.final = 0
	}
	d.logf("the operator recovers again")
	return d.form(members, first)
}

// join does what `status` asks for until a machine can join the cluster of a formation.
func (d *disaster) join(m *machine, f *recovery.Formation) {
	invited := slices.ContainsFunc(f.Invited, func(n recovery.Node) bool { return n.ID == m.id })
	files, outdated := d.newFiles[m]
	if outdated {
		if invited {
			d.problem("K9: %s is invited with a revoked key", m.id)
		}
		d.shutDown(m)
		m.wipe()
		files.ProcessorKey, files.ProcessorKeyFrom = m.config.ProcessorKey, m.config.ProcessorKeyFrom
		*m.config = layout(files, m.addr, d.machines)
	}
	if !invited {
		req := m.addRequest()
		d.await("the leader admits "+m.id, func() bool { return d.changeMember(req) == nil || d.isMember(m) })
	}
	misses := d.plan.Thief && slices.ContainsFunc(d.machines, m.misses)
	if m.history != d.history || outdated || misses && !d.until(3*time.Second, func() bool { return d.isMember(m) }) {
		d.reinit(m)
	}
}

// vote reports whether some machines run and are the voters of their cluster.
func (c *cluster) vote(machines []*machine) bool {
	return !slices.ContainsFunc(machines, func(m *machine) bool {
		n := m.node()
		if n == nil || n.Status().Leader == "" {
			return true
		}
		voters := slices.DeleteFunc(n.Status().Members, func(member api.Member) bool { return !member.Voter })
		return len(voters) != len(machines)
	})
}
