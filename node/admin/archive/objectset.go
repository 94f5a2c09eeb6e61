package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
)

// Objects is a store of named byte strings, such as a bucket of an object store. Names may contain slashes.
type Objects interface {
	// List calls each for every object whose name starts with prefix, in any order. It stops when each returns an
	// error, and returns that error.
	List(ctx context.Context, prefix string, each func(name string) error) error
	// Put stores the data of r up to io.EOF and returns its length. It replaces an object of that name. After an error
	// of the store or of r, the object is as it was before, or whole if only the store's last answer was lost.
	Put(ctx context.Context, name string, r io.Reader) (int64, error)
	// Open returns a reader of an object, which the caller must close. The reader returns [ErrChanged] if the object is
	// replaced or deleted while it is read.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// Delete removes an object.
	Delete(ctx context.Context, name string) error
}

var (
	// ErrChanged is returned when an object was replaced or deleted while it was read.
	ErrChanged = errors.New("the object was replaced or deleted while it was read")
	// ErrNotInSet is returned when a set has no object of this chain.
	ErrNotInSet = errors.New("the store has nothing of this chain")
)

const (
	// objectBytes is when an object of blocks is long enough.
	objectBytes = 32 << 20
	// maxObjects bounds the number of objects of one chain that are listed.
	maxObjects = 1 << 20
	// maxTries is how often an object is read that is replaced during the read.
	maxTries = 3
)

// Set is the archives of one chain in an object store. Several processes may read a set and add to it at the same time.
// A Set itself is not safe for concurrent use by goroutines.
type Set struct {
	objects Objects
	genesis block.Hash
	log     zerolog.Logger
	// objectBytes is when an object of blocks is long enough.
	objectBytes int
}

// NewSet returns the set of the chain with this genesis hash. Progress and damaged objects are logged to log.
func NewSet(objects Objects, genesis block.Hash, log zerolog.Logger) *Set {
	return &Set{objects: objects, genesis: genesis, log: log, objectBytes: objectBytes}
}

// span is the range of heights of an object with blocks.
type span struct {
	from, to block.Height
}

func (s *Set) blocksName(r span) string {
	return fmt.Sprintf("%s/blocks-%020d-%020d.baton", s.genesis, r.from, r.to)
}

// stateName returns the name of the object that holds block h and the state after it.
func (s *Set) stateName(h block.Height) string {
	return fmt.Sprintf("%s/state-%020d.baton", s.genesis, h)
}

var namePattern = regexp.MustCompile(`^(blocks|state)-(\d{20})(?:-(\d{20}))?\.baton$`)

// index is the content of a set according to the object names. Only reading the objects shows whether a name is true.
type index struct {
	blocks  []span         // ordered by from, longer ones first
	covered []span         // the same ranges, with adjacent and overlapping ones merged
	states  []block.Height // ascending
}

func (s *Set) index(ctx context.Context) (x index, err error) {
	directory := s.genesis.String() + "/"
	n, other := 0, 0
	err = s.objects.List(ctx, directory, func(name string) error {
		if n++; n > maxObjects {
			return fmt.Errorf("more than %d objects", maxObjects)
		}
		if len(name) < len(directory) || !x.add(name[len(directory):]) {
			other++
		}
		return nil
	})
	if err != nil {
		return x, fmt.Errorf("list: %w", err)
	}
	if other > 0 {
		s.log.Warn().Int("objects", other).Str("folder", directory).Msg("objects with unknown names ignored")
	}
	x.sort()
	return x, nil
}

func (ix *index) sort() {
	slices.SortFunc(ix.blocks, func(a, b span) int {
		return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(b.to, a.to))
	})
	slices.Sort(ix.states)
	ix.covered = nil
	for _, r := range ix.blocks {
		if n := len(ix.covered); n > 0 && r.from <= ix.covered[n-1].to+1 {
			ix.covered[n-1].to = max(ix.covered[n-1].to, r.to)
		} else {
			ix.covered = append(ix.covered, r)
		}
	}
}

// add adds an object to the index. It returns false if the name is no archive's name.
func (ix *index) add(name string) bool {
	m := namePattern.FindStringSubmatch(name)
	if m == nil || (m[1] == "state") != (m[3] == "") {
		return false
	}
	from, err := strconv.ParseUint(m[2], 10, 64)
	if err != nil || from == 0 {
		return false
	}
	if m[1] == "state" {
		ix.states = append(ix.states, block.Height(from))
		return true
	}
	to, err := strconv.ParseUint(m[3], 10, 64)
	if err != nil || to < from || to == 1<<64-1 {
		return false
	}
	ix.blocks = append(ix.blocks, span{block.Height(from), block.Height(to)})
	return true
}

func (ix *index) empty() bool { return len(ix.blocks) == 0 && len(ix.states) == 0 }

// reach returns the last height of the unbroken range of blocks that starts right above h, or h if block h+1 is
// missing.
func (ix *index) reach(h block.Height) block.Height {
	i, _ := slices.BinarySearchFunc(ix.covered, h+1, func(r span, h block.Height) int { return cmp.Compare(r.to, h) })
	if i < len(ix.covered) && ix.covered[i].from <= h+1 {
		return ix.covered[i].to
	}
	return h
}

// end returns the highest height that an import can reach from block 1 or from any state, or 0.
func (ix *index) end() block.Height {
	h := ix.reach(0)
	for _, state := range ix.states {
		h = max(h, ix.reach(state))
	}
	return h
}

// next returns, among the objects that have block h and are not damaged, the one that reaches highest. It drops the
// objects that end below h from the index.
func (ix *index) next(h block.Height, damaged map[string]bool, name func(span) string) (best span, ok bool) {
	for len(ix.blocks) > 0 && ix.blocks[0].to < h {
		ix.blocks = ix.blocks[1:]
	}
	for _, r := range ix.blocks {
		if r.from > h {
			break
		}
		if r.to >= h && (!ok || r.to > best.to) && !damaged[name(r)] {
			best, ok = r, true
		}
	}
	return best, ok
}
