package backup

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// This file relates the clusters of a chain to each other (internals/recovery.md F10). It uses only the names of their
// directories, so no corrupt, unreadable or undecryptable file can hide a cluster.

// maxTermLead is how many seconds a term may be ahead of our clock before we treat it as forged: about 1,000 years. A
// new cluster's term exceeds the terms in the store, so without a limit a forged name could exhaust the range of terms.
const maxTermLead = 1000 * 365 * 24 * 60 * 60

// clusterDir is the directory to which one cluster has saved with one backup key.
type clusterDir struct {
	prefix string
	term   uint64 // the term in which the cluster was formed
	adminapi.Lineage

	// The remaining fields are set by [Survey.listFiles].
	states []stateFile    // highest first
	groups []block.Height // highest first
	last   block.Height   // the greatest height in any file name, or 0
}

// PrefixName returns the name of a cluster's directory. source is the chain's [Key.Source].
func PrefixName(source, cluster block.Hash, l adminapi.Lineage, recipient string) string {
	term, origin := recovery.FoundedTerm(cluster), ""
	if l.Rollback {
		origin = fmt.Sprintf("-rollback-%d-%d", l.Parent, l.Kept)
	} else if term != 0 {
		origin = fmt.Sprintf("-recovery-%d-%d", l.Parent, l.Kept)
	}
	return fmt.Sprintf("%d-%x-%x%s-%s", term, cluster[:4], source[:4], origin, adminapi.BackupKeyID(recipient))
}

// CreatePrefix creates the directory of a new cluster, ahead of its first backup. It gives up after ten seconds.
func CreatePrefix(ctx context.Context, store Store, prefix string) error {
	const text = "A recovery has formed a new cluster. This directory's name records which blocks it has kept.\n"
	return withStoreTimeout(ctx, func(ctx context.Context) error {
		return store.Put(ctx, prefix+"/recovery.txt", strings.NewReader(text))
	})
}

// listDirs sets s.dirs to the directories of the given chain.
func (s *Survey) listDirs(ctx context.Context, source block.Hash) error {
	names, err := s.store.List(ctx, "")
	if err != nil {
		return unreadableError(err)
	}
	for _, name := range names {
		if m := prefixPattern.FindStringSubmatch(name); m != nil && m[2] == fmt.Sprintf("%x", source[:4]) {
			d := &clusterDir{prefix: name, term: uint64(parseHeight(m[1]))}
			d.Rollback = m[3] == "rollback"
			d.Parent, d.Kept = uint64(parseHeight(m[4])), parseHeight(m[5])
			s.dirs = append(s.dirs, d)
		}
	}
	slices.SortFunc(s.dirs, func(a, b *clusterDir) int {
		return cmp.Or(cmp.Compare(a.term, b.term), cmp.Compare(a.prefix, b.prefix))
	})
	return nil
}

// listFiles lists the states in a directory, and finds its last saved block.
func (s *Survey) listFiles(ctx context.Context, d *clusterDir) error {
	states, foreign, err := listStates(ctx, s.store, d.prefix)
	if err != nil {
		return unreadableError(err)
	}
	s.recordForeignFiles(foreign)
	if d.states = states; len(states) > 0 {
		d.last = states[0].height
	}
	if d.groups, err = s.listGroups(ctx, d.prefix); err != nil {
		return err
	}
	for _, group := range d.groups {
		segments, _, err := listSegments(ctx, s.store, d.prefix, group)
		if err != nil {
			return unreadableError(err)
		}
		if len(segments) > 0 {
			d.last = max(d.last, segments[0].To)
			break
		}
	}
	return nil
}

// dir returns the directory with the given name, or nil if the chain has none.
func (s *Survey) dir(prefix string) *clusterDir {
	if i := slices.IndexFunc(s.dirs, func(d *clusterDir) bool { return d.prefix == prefix }); i >= 0 {
		return s.dirs[i]
	}
	return nil
}

// hasBackup reports whether the cluster has saved a state, or a block of its own.
func (d *clusterDir) hasBackup() bool { return len(d.states) > 0 || d.last > d.Kept }

// hasPlausibleTerm reports whether a clock, even a very wrong clock, can explain the cluster's term.
func (d *clusterDir) hasPlausibleTerm() bool { return int64(d.term) < time.Now().Unix()+maxTermLead }

func (d *clusterDir) String() string {
	text := fmt.Sprint("blocks up to ", d.last)
	if d.term != 0 {
		formed := time.Unix(int64(d.term), 0).UTC().Format(time.RFC3339)
		text += fmt.Sprintf(", formed %s after block %d", formed, d.Kept)
	}
	if len(d.states) > 0 {
		text += fmt.Sprint(", latest state: ", d.states[0])
	}
	return text
}

// checkNames returns an error if the names give a cluster two lineages, or if no new cluster could rank after all of
// them.
func (s *Survey) checkNames() error {
	for i, d := range s.dirs {
		if !d.hasPlausibleTerm() {
			return fmt.Errorf("the term in the name %s is more than 1,000 years ahead of this machine's clock, so the "+
				"name is forged: move that directory out of the store", d.prefix)
		}
		if previous := s.dirs[max(i-1, 0)]; previous.term == d.term && previous.Lineage != d.Lineage {
			return fmt.Errorf("%s and %s disagree on the origin of the cluster that was formed in term %d: move the "+
				"wrong directory out of the store", previous.prefix, d.prefix, d.term)
		}
	}
	return nil
}

// latestTerm returns the term that a new cluster must exceed in order to rank after the clusters in the store.
func (s *Survey) latestTerm() (term uint64) {
	for _, d := range s.dirs {
		if d.hasPlausibleTerm() {
			term = d.term
		}
	}
	return term
}

// ancestry maps the term of d, and of each cluster that d continues, to the last of its blocks that d's chain contains.
// It ends at a cluster whose directory has been deleted.
func (s *Survey) ancestry(d *clusterDir) map[uint64]block.Height {
	upTo := map[uint64]block.Height{d.term: math.MaxInt64}
	for _, other := range slices.Backward(s.dirs) {
		if h, ok := upTo[other.term]; ok && other.Parent < other.term {
			upTo[other.Parent] = min(h, other.Kept)
		}
	}
	return upTo
}

// isTwin reports whether other belongs to a different cluster that was formed in the same term, for example by
// bootstrapping the chain twice.
func (d *clusterDir) isTwin(other *clusterDir) bool {
	return other.term == d.term && !sameCluster(other.prefix, d.prefix)
}

// shared returns the height up to which two clusters are known to have the same blocks.
func (s *Survey) shared(a, b *clusterDir) (height block.Height) {
	theirs := s.ancestry(b)
	if a.isTwin(b) {
		delete(theirs, b.term)
	}
	for term, h := range s.ancestry(a) {
		height = max(height, min(h, theirs[term]))
	}
	return height
}

// after returns the directories of the other clusters that were not formed before d's cluster, oldest first.
func (s *Survey) after(d *clusterDir) []*clusterDir {
	return slices.DeleteFunc(slices.Clone(s.dirs), func(other *clusterDir) bool {
		return other.term < d.term || sameCluster(other.prefix, d.prefix)
	})
}
