package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// This file traces a cluster's chain back through the prefixes of earlier clusters and earlier backup keys.

// restoreSource is a prefix whose blocks up to the height last belong to the chain that is being restored.
type restoreSource struct {
	prefix string
	last   block.Height
}

// stateFiles returns the state files under all sources, starting with the selected prefix.
func (r *Restore) stateFiles() (files []stateFile) {
	for _, src := range r.sources {
		files = append(files, r.survey.states[src.prefix]...)
	}
	return files
}

// baseStates returns the state files on which a replay of the chain could start, lowest first.
func (r *Restore) baseStates() (files []stateFile) {
	for _, src := range r.sources {
		for _, file := range r.survey.states[src.prefix] {
			if file.height <= src.last {
				files = append(files, file)
			}
		}
	}
	slices.SortStableFunc(files, func(a, b stateFile) int { return cmp.Compare(a.height, b.height) })
	return files
}

// otherChains returns the prefix with the highest block of each cluster, oldest cluster first, except for the selected
// prefix. If no key decrypts that prefix, it is preceded by the cluster's highest prefix that can be decrypted.
func (r *Restore) otherChains(ctx context.Context) (prefixes []string, _ error) {
	s := r.survey
	opens := func(prefix string) bool { _, ok := r.keyFor(prefix); return ok }
	clusters := map[string][]string{}
	for _, prefix := range slices.Concat(s.Prefixes, slices.Sorted(maps.Keys(s.stateless))) {
		// A prefix without a state may belong to another chain, unless its key or its cluster is known.
		if cluster, _ := splitPrefix(prefix); s.stateless[prefix] == 0 || opens(prefix) || clusters[cluster] != nil {
			clusters[cluster] = append(clusters[cluster], prefix)
		}
	}
	for _, cluster := range slices.SortedFunc(maps.Keys(clusters), comparePrefixes) {
		var readable, unreadable restoreSource
		for _, prefix := range clusters[cluster] {
			last, err := r.lastSavedHeight(ctx, prefix)
			if err := r.storeFailure(ctx, err); err != nil {
				return nil, err
			}
			last = max(last, s.highestStateHeight(prefix))
			best := &unreadable
			if opens(prefix) {
				best = &readable
			}
			if last > best.last || last == best.last && r.opts.Key.canDecrypt(prefix) {
				*best = restoreSource{prefix, last}
			}
		}
		if readable.prefix != "" && readable.prefix != r.sources[0].prefix {
			prefixes = append(prefixes, readable.prefix)
		}
		if unreadable.last > readable.last {
			prefixes = append(prefixes, unreadable.prefix)
		}
	}
	return prefixes, nil
}

// wholeChain returns a copy of r that also reads the sources below the base state. Its faults do not affect r.
func (r *Restore) wholeChain() *Restore {
	whole := *r
	whole.survey, whole.sources = r.survey.withoutFaults(), slices.Concat(r.sources, r.olderSources)
	return &whole
}

// withoutFaults returns a copy of the survey that records its own faults, warnings and headers.
func (s *Survey) withoutFaults() *Survey {
	other := *s
	other.Faults, other.Warnings, other.headers = nil, nil, slices.Clone(s.headers)
	return &other
}

// openChain returns a Restore without a base state, for reading the whole chain of the prefix or state in from. It
// accepts revoked keys, so it must never be run. Its faults and notes do not affect r.
func (r *Restore) openChain(ctx context.Context, from string, to Target) (*Restore, error) {
	other := &Restore{survey: r.survey.withoutFaults(), opts: r.opts}
	other.opts.From, other.opts.To, other.opts.AcceptRevoked = from, to, true
	if pathPrefix(from) != r.sources[0].prefix {
		other.opts.Rotations = nil // they would conflict with the rotations of another fork
	}
	if err := other.findSources(ctx, pathPrefix(from)); err != nil {
		return nil, err
	}
	return other, other.findRevocations(ctx)
}

// lastSavedHeight returns the last saved height under a prefix. The list of groups grows with the age of the chain, so
// a restore with a target looks only as far as the first empty group above the highest state. No replay could cross
// that gap.
func (r *Restore) lastSavedHeight(ctx context.Context, prefix string) (block.Height, error) {
	last := r.survey.highestStateHeight(prefix)
	if last == 0 || !r.opts.To.IsSet() {
		return r.survey.lastSavedHeight(ctx, prefix)
	}
	for h := last + 1; ; h += groupSize {
		segments, _, err := listSegments(ctx, r.survey.store, prefix, h)
		if err != nil {
			return 0, unreadableError(err)
		}
		if len(segments) == 0 {
			return last, nil
		}
		last = max(last, segments[0].To)
	}
}

// findSources sets r.sources, r.LastSaved, r.Latest and r.signers for the cluster that saved to prefix.
func (r *Restore) findSources(ctx context.Context, prefix string) (err error) {
	s := r.survey
	if _, opens := r.keyFor(prefix); !opens {
		return fmt.Errorf("%s is encrypted for another backup key", prefix)
	}
	if r.LastSaved, err = r.lastSavedHeight(ctx, prefix); err != nil {
		return err
	}
	if r.LastSaved == 0 {
		return fmt.Errorf("%s contains no backup", prefix)
	}
	r.sources = []restoreSource{{prefix, r.LastSaved}}
	var earlier []string
	for _, other := range slices.Backward(s.prefixesFor(r.opts.Key, r.opts.OldKeys...)) {
		_, opens := r.keyFor(other)
		switch {
		case other == prefix:
		case clusterTermFromPath(other) > clusterTermFromPath(prefix):
			r.addNote("%s contains the backups of a later cluster, whose blocks and tokens are not restored", other)
		case sameCluster(other, prefix):
			last, err := r.lastSavedHeight(ctx, other)
			if err != nil {
				return err
			}
			if last > r.LastSaved {
				r.addNote("%s, which uses another backup key, contains later blocks (up to %d) and tokens", other, last)
			}
			if opens {
				r.sources = append(r.sources, restoreSource{other, r.LastSaved})
			}
		case opens && clusterTermFromPath(other) < clusterTermFromPath(prefix):
			earlier = append(earlier, other)
		}
	}
	if len(r.stateFiles()) == 0 {
		return r.findSourcesWithoutState(ctx, prefix, earlier)
	}
	if err := r.selectLatestState(ctx, r.stateFiles()); err != nil {
		return err
	}
	r.signers = r.Latest.signers
	r.addAncestors(earlier)
	return nil
}

// findSourcesWithoutState handles a cluster that was lost before it had saved its first state. The key rotation in its
// first new block (PROTOCOL K5) identifies the earlier cluster whose chain it continues.
func (r *Restore) findSourcesWithoutState(ctx context.Context, prefix string, earlier []string) error {
	var files []stateFile
	for _, other := range earlier {
		files = append(files, r.survey.states[other]...)
	}
	anchor, err := r.firstValidState(ctx, files, true) // supplies only the keys from the genesis file
	if err != nil {
		return fmt.Errorf("%s contains no state: %w", prefix, err)
	}
	var known []block.Signers
	for _, h := range r.survey.headers {
		if signers, err := h.signers(anchor.signers); err == nil {
			known = append(known, signers)
		}
	}
	found := func(_ string, _ *block.Block, signers block.Signers) {
		known = append(known, signers)
		if r.signers.Rotations == nil && signers.Latest().FoundedTerm == clusterTermFromPath(prefix) {
			r.signers = signers
		}
	}
	// The earlier clusters may also have rotated their keys after their last states.
	for _, other := range slices.Backward(append([]string{prefix}, earlier...)) {
		sources, from := []restoreSource{{other, r.LastSaved}}, r.survey.highestHeaderHeight(other, anchor.signers)+1
		if err := r.scanRotations(ctx, sources, from, known, found); err != nil {
			if other == prefix || r.storeFailure(ctx, err) != nil {
				return err
			}
			r.survey.Warnings = append(r.survey.Warnings, errorText(err)) // the operator has accepted unreadable files
		}
	}
	if r.signers.Rotations == nil {
		return fmt.Errorf("%s contains no state, and no new block that continues an earlier prefix: set --from "+
			"to the prefix of the cluster from which it was recovered", prefix)
	}
	r.addHeader(prefix, anchor.Zero.Hash(), r.signers)
	r.addAncestors(earlier)
	return r.selectLatestState(ctx, r.stateFiles())
}

// addHeader makes a key list from saved blocks count like the key list in the header of a state.
func (r *Restore) addHeader(name string, genesis block.Hash, signers block.Signers) {
	r.survey.headers = append(r.survey.headers,
		namedHeader{newStateHeader(r.opts.Key.Source, genesis, signers.Rotations), name})
}

// addAncestors adds those of the given prefixes whose clusters contributed to the chain, each up to the height at
// which the next cluster took over.
func (r *Restore) addAncestors(prefixes []string) {
	for _, prefix := range prefixes {
		var previous uint64
		for _, rotation := range r.signers.Rotations {
			if previous == clusterTermFromPath(prefix) && rotation.FoundedTerm != previous {
				r.sources = append(r.sources, restoreSource{prefix, min(rotation.From-1, r.LastSaved)})
			}
			previous = rotation.FoundedTerm
		}
	}
}

// findRevocations looks for root-key grants in the blocks that no state covers yet, and completes r.signers. Without
// this, a stolen key could extend the chain past its revocation.
//
// An ordinary rotation in those blocks is not trusted in advance, because an attacker could forge it in order to make
// the genuine blocks look forged. The replay reports that case as a fork.
func (r *Restore) findRevocations(ctx context.Context) error {
	s, prefix := r.survey, r.sources[0].prefix
	from := r.signers.Latest().From
	if sameCluster(r.Latest.Name, prefix) {
		from = r.Latest.Block.Header.Height
	}
	record := func(segment string, b *block.Block, signers block.Signers) {
		r.lateRotation = min(cmp.Or(r.lateRotation, b.Header.Height), b.Header.Height)
		if signers.Latest().Serial > signersBelow(signers, b.Header.Height).Latest().Serial {
			r.addHeader(segment, b.Header.Genesis, signers)
		}
	}
	if err := r.scanRotations(ctx, r.sources, from+1, []block.Signers{r.signers}, record); err != nil {
		return err
	}
	if err := s.checkSigner(r.Latest, r.opts.Rotations); errors.Is(err, ErrRevoked) && r.opts.AcceptRevoked {
		r.addNote("the config and tokens come from a state that the holder of a revoked key may have forged: " +
			"review them")
	} else if err != nil {
		return fmt.Errorf("%s: %w", r.Latest.Name, err)
	}
	// Merge ignores a list that is invalid or conflicts, both of which checkSigner has reported.
	genesis := r.Latest.Zero.Hash()
	r.signers, _ = r.signers.Merge(genesis, r.opts.Rotations)
	for _, h := range s.headers {
		if other, err := h.signers(r.signers); err == nil && sameCluster(h.state, prefix) {
			r.signers, _ = r.signers.Merge(genesis, other.Rotations)
		}
	}
	return nil
}

// scanRotations reads the segments of the sources from the given height on. It calls found for each valid key
// rotation that continues one of the known key lists, or a list that it has found before.
func (r *Restore) scanRotations(ctx context.Context, sources []restoreSource, from block.Height, known []block.Signers,
	found func(segment string, b *block.Block, signers block.Signers),
) error {
	seen := map[block.Signature]bool{}
	follow := func(segment string, b block.Final) {
		h := b.Block.Header.Height
		for _, signers := range known {
			next := chain.ApplyRotation(signersBelow(signers, h), b.Block)
			if rotation := next.Latest(); rotation.From == h && !seen[rotation.Acceptance] {
				seen[rotation.Acceptance] = true
				known = append(slices.Clip(known), next)
				found(segment, b.Block, next)
			}
		}
	}
	for segments := r.newSegmentQueue(sources, from); ; {
		segment, more, err := segments.pop(ctx, r.LastSaved)
		if err != nil || !more {
			return err
		}
		blocks, err := r.readAscending(ctx, segment)
		if err != nil {
			return err
		}
		for _, b := range blocks {
			follow(segment.name, b)
		}
	}
}

// signersBelow returns the key list without its rotations at or above height h.
func signersBelow(signers block.Signers, h block.Height) block.Signers {
	for len(signers.Rotations) > 0 && signers.Latest().From >= h {
		signers.Rotations = signers.Rotations[:len(signers.Rotations)-1]
	}
	return signers
}
