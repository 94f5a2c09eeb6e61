package backup

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/recovery"
	"github.com/baton-ha/baton/node/api"
)

const (
	// groupSize is the number of heights whose segments share a directory. It bounds what a run has to list.
	groupSize = 10_000
	nameTime  = "20060102T150405.000Z"
	// clockTolerance is how much the clocks of two machines may differ before their times count as different.
	clockTolerance = time.Minute

	prefixSyntax = `\d+-[0-9a-f]{8}-[0-9a-f]{8}`
)

var (
	prefixPattern  = regexp.MustCompile(`^` + prefixSyntax + `$`)
	locationSyntax = regexp.MustCompile(`^(.*/)?(` + prefixSyntax + `(?:/states(?:/[^/]+)?)?)/?$`)
	statePattern   = regexp.MustCompile(`^(\d{12,18})-([0-9T.]{19}Z)-.+$`)
	segmentPattern = regexp.MustCompile(`^(\d{12,18})-(\d{12,18})-.+$`)
)

// Split splits the path or URL of a store, prefix or state into the store's location and the name within the store.
func Split(location string) (store, name string) {
	if m := locationSyntax.FindStringSubmatch(location); m != nil {
		return cmp.Or(m[1], "."), m[2]
	}
	return location, ""
}

func prefixOf(cluster block.Hash, recipient string) string {
	return fmt.Sprintf("%d-%x-%s", recovery.FormedIn(cluster), cluster[:4], api.BackupKeyID(recipient))
}

// comparePrefixes orders prefixes by the term with which they begin. It has no padding, so the longer one is greater.
func comparePrefixes(a, b string) int {
	return cmp.Or(cmp.Compare(strings.Index(a, "-"), strings.Index(b, "-")), strings.Compare(a, b))
}

func parseHeight(digits string) block.Height {
	h, _ := strconv.ParseUint(digits, 10, 64) // the patterns allow no more digits than fit
	return block.Height(h)
}

// stateFile is a state, as its name describes it.
type stateFile struct {
	name   string // in the store
	height block.Height
	time   time.Time
}

func newStateFile(prefix string, h block.Height, t time.Time, node string) stateFile {
	return stateFile{fmt.Sprintf("%s/states/%012d-%s-%s", prefix, h, t.UTC().Format(nameTime), node), h, t}
}

// parseState returns false for a name that no state has.
func parseState(name string) (stateFile, bool) {
	m := statePattern.FindStringSubmatch(path.Base(name))
	if m == nil {
		return stateFile{}, false
	}
	t, err := time.Parse(nameTime, m[2])
	return stateFile{name, parseHeight(m[1]), t}, err == nil
}

// prefixIn returns the prefix of a name in the store.
func prefixIn(name string) string {
	prefix, _, _ := strings.Cut(name, "/")
	return prefix
}

// future reports whether a state is dated after now. Then a clock is wrong, or has been.
func (s stateFile) future(now time.Time) bool { return s.time.Sub(now) > clockTolerance }

// listStates returns the states of a prefix, the highest one first, and the other files among them.
func listStates(ctx context.Context, store Store, prefix string) (states []stateFile, foreign []string, err error) {
	names, err := store.List(ctx, prefix+"/states")
	for _, name := range names {
		name = prefix + "/states/" + name
		if s, valid := parseState(name); valid {
			states = append(states, s)
		} else {
			foreign = append(foreign, name)
		}
	}
	slices.SortFunc(states, func(a, b stateFile) int {
		return cmp.Or(cmp.Compare(b.height, a.height), strings.Compare(b.name, a.name))
	})
	return states, foreign, err
}

// segment is a file with blocks, as its name describes it.
type segment struct {
	name string // in the store
	api.HeightRange
}

// groupOf returns the first height of the group of a height.
func groupOf(h block.Height) block.Height { return h - h%groupSize }

func groupDir(prefix string, h block.Height) string {
	return fmt.Sprintf("%s/blocks/%012d", prefix, groupOf(h))
}

func segmentName(prefix string, blocks api.HeightRange, t time.Time, node string) string {
	dir := groupDir(prefix, blocks.To)
	return fmt.Sprintf("%s/%012d-%012d-%s-%s", dir, blocks.From, blocks.To, t.UTC().Format(nameTime), node)
}

// listSegments returns the segments of the group of a height, the highest one first, and the other files among them.
func listSegments(ctx context.Context, store Store, prefix string, h block.Height,
) (segments []segment, foreign []string, err error) {
	dir := groupDir(prefix, h)
	names, err := store.List(ctx, dir)
	for _, name := range names {
		s := segment{name: dir + "/" + name}
		if m := segmentPattern.FindStringSubmatch(name); m != nil {
			s.HeightRange = api.HeightRange{From: parseHeight(m[1]), To: parseHeight(m[2])}
		}
		if s.From == 0 || s.From > s.To || groupOf(s.From) != groupOf(h) || groupOf(s.To) != groupOf(h) {
			foreign = append(foreign, s.name)
		} else {
			segments = append(segments, s)
		}
	}
	slices.SortFunc(segments, func(a, b segment) int { return cmp.Compare(b.To, a.To) })
	return segments, foreign, err
}

// ranges is a set of heights: ascending ranges with a gap between any two.
type ranges []api.HeightRange

// with returns the set with more heights.
func (set ranges) with(more ...api.HeightRange) (merged ranges) {
	all := slices.Concat(set, more)
	slices.SortFunc(all, func(a, b api.HeightRange) int { return cmp.Compare(a.From, b.From) })
	for _, r := range all {
		if n := len(merged); n > 0 && r.From <= merged[n-1].To+1 {
			merged[n-1].To = max(merged[n-1].To, r.To)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

// without returns the set without the heights of a range.
func (set ranges) without(cut api.HeightRange) (rest ranges) {
	for _, r := range set {
		if r.From < cut.From {
			rest = append(rest, api.HeightRange{From: r.From, To: min(r.To, cut.From-1)})
		}
		if r.To > cut.To {
			rest = append(rest, api.HeightRange{From: max(r.From, cut.To+1), To: r.To})
		}
	}
	return rest
}

// highestGap returns the highest part of a range that the set lacks, and false if it lacks none.
func (set ranges) highestGap(in api.HeightRange) (api.HeightRange, bool) {
	for _, r := range slices.Backward(set) {
		if r.To < in.To {
			in.From = max(in.From, r.To+1)
			break
		}
		in.To = min(in.To, r.From-1)
	}
	return in, in.From <= in.To
}

// downFrom returns the lowest height from which on the set has all heights up to h, 0 if it lacks h.
func (set ranges) downFrom(h block.Height) block.Height {
	for _, r := range set {
		if r.From <= h && h <= r.To {
			return r.From
		}
	}
	return 0
}
