package sim

import (
	"bytes"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/recovery"
)

// This file checks that a recovery without --force loses no block that a running replica or the backup store holds,
// and simulates the operator who follows the refusals.

// runReplicas starts the replicas for the duration of a `recover start`, and returns them. They stay stopped if they
// could follow another cluster, or if the scenario relies on the restored height.
func (d *disaster) runReplicas() []*machine {
	if d.plan.Attacker || len(d.withFate(cutOff)) > 0 || d.origin != nil && !d.origin.Lineage.Rollback {
		return nil
	}
	for _, r := range d.replicas {
		r.start()
		d.await(r.id+" runs", func() bool { return r.server() != nil })
	}
	return d.replicas
}

// listBackups returns the backup store as `recover start` sees it.
func (d *disaster) listBackups() recovery.Backups {
	if d.store != nil && d.unmounted {
		return (&storage{key: d.store.key}).list()
	}
	return d.store.list()
}

// exportAdvice matches the refusal that names a replica, and the command that saves its blocks.
var exportAdvice = regexp.MustCompile("the replica (\\S+) at .* `block export (?:--from (\\d+)|--state) --out blocks`")

// followSourceAdvice takes the steps that refusal asks of the operator on m, and adds the resulting export to exports.
// It reports whether the refusal was about a source within reach.
func (d *disaster) followSourceAdvice(m *machine, refusal error, force *recovery.Force, exports *[][]byte) bool {
	text := fmt.Sprint(refusal)
	if strings.Contains(text, "--force unread") {
		force.Unread = !d.unmounted // the store is mounted, but no backup has succeeded yet
		d.unmounted = false
		return true
	}
	advice := exportAdvice.FindStringSubmatch(text)
	if advice == nil {
		return false
	}
	if d.origin != nil {
		d.reportProblem("F15: a rollback advises importing the blocks that it undoes: %v", refusal)
		return false
	}
	replica := d.replicas[slices.IndexFunc(d.replicas, func(r *machine) bool { return r.id == advice[1] })]
	from, _ := strconv.ParseUint(advice[2], 10, 64) // 0 with --state
	var file bytes.Buffer
	if err := replica.server().Export(context.Background(), &file, block.Height(from), 0, from == 0); err != nil {
		d.reportProblem("F15: the advised export on %s: %v", replica.id, err)
		return false
	}
	d.logf("the operator saves the blocks of %s from %d on", replica.id, from)
	*exports = append(*exports, file.Bytes())
	if strings.Contains(text, "data directory aside") {
		m.removeDataDir()
		clear(d.archives) // they would rebuild the chain that the export replaces
	}
	return true
}

// checkReplicaBlocks reports a problem if the recovery on m has lost the latest block of one of the given replicas.
func (d *disaster) checkReplicaBlocks(m *machine, f *recovery.Formation, replicas []*machine) {
	for _, r := range replicas {
		st := r.server().State()
		latest := recovery.Ref{Height: st.Height(), Hash: st.BlockHash()}
		if !f.Lineage.Rollback && latest.Height > f.Final.Height && !m.holds(latest) {
			d.reportProblem("F15: an unforced recovery has lost block %d, which %s has", latest.Height, r.id)
		}
	}
}

// checkSavedBlock reports a problem if the recovery on m has lost the block whose state is in the backup store.
func (d *disaster) checkSavedBlock(m *machine, f *recovery.Formation) {
	// If the recovery's final height has reached the saved height, the block there is the saved block (I8), although
	// it may have been pruned.
	if d.saved.Height > f.Final.Height && !m.holds(d.saved) {
		d.reportProblem("F9: an unforced recovery has lost block %d, which the backup store has", d.saved.Height)
	}
}
