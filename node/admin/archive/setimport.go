package archive

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// Import imports the set as far as it goes. It imports the whole chain from block 1 on. If state is true, if that leads
// further, or if the program lacks the chain's first version, it starts with a stored state instead.
//
// The importer verifies every object; the name of an object proves nothing. A damaged object is logged and skipped.
// That is an error only if no other object has the same blocks. After an error, the blocks imported so far stay, and
// the next call continues after them. Import returns the names of the damaged objects.
func (s *Set) Import(ctx context.Context, im *Importer, state bool) (damaged []string, err error) {
	x, err := s.index(ctx)
	if err != nil {
		return nil, fmt.Errorf("import: %w", err)
	}
	d := &downloader{set: s, im: im, damaged: map[string]bool{}}
	if x.empty() {
		err = fmt.Errorf("%w: no object name starts with %s/", ErrNotInSet, s.genesis)
	} else {
		err = d.run(ctx, &x, state || im.needsState())
	}
	if err != nil {
		err = fmt.Errorf("import: %w", err)
	}
	return slices.Sorted(maps.Keys(d.damaged)), err
}

// End returns the highest height that an import into an empty directory can reach.
func (s *Set) End(ctx context.Context) (block.Height, error) {
	x, err := s.index(ctx)
	return x.end(), err
}

type downloader struct {
	set     *Set
	im      *Importer
	damaged map[string]bool // names
	lastErr error           // of the last damaged object
}

func (d *downloader) run(ctx context.Context, x *index, state bool) error {
	goal := x.end()
	if have := d.im.Height(); have == 0 {
		if err := d.importState(ctx, x, state); err != nil {
			return err
		}
	} else {
		goal = x.reach(have)
	}
	if state && d.im.Height() > 0 {
		goal = x.reach(d.im.Height())
	}
	for {
		next, ok := x.next(d.im.Height()+1, d.damaged, d.set.blocksName)
		if !ok {
			break
		}
		if err := d.importObject(ctx, d.set.blocksName(next), next.to); err != nil {
			return err
		}
	}
	switch at := d.im.Height(); {
	case at == 0 && d.lastErr == nil:
		return fmt.Errorf("%w: the set has neither block 1 nor a state, so its blocks cannot be verified", ErrNoState)
	case at < goal || at == 0:
		return fmt.Errorf("blocks %d to %d: every object that has them is damaged: %w", at+1, goal, d.lastErr)
	}
	return nil
}

// importState imports the best state. It imports none if blocks alone lead as far, unless wanted is true.
func (d *downloader) importState(ctx context.Context, x *index, wanted bool) error {
	states := slices.SortedFunc(slices.Values(x.states), func(a, b block.Height) int {
		return cmp.Or(cmp.Compare(x.reach(b), x.reach(a)), cmp.Compare(b, a))
	})
	if wanted && len(states) == 0 {
		return ErrNoState
	}
	for _, h := range states {
		if !wanted && x.reach(h) <= x.reach(0) {
			return nil
		}
		if err := d.importObject(ctx, d.set.stateName(h), h); err != nil {
			return err
		}
		if d.im.Height() > 0 {
			return nil
		}
	}
	if wanted {
		return fmt.Errorf("every stored state is damaged: %w", d.lastErr)
	}
	return nil
}

// importObject imports an object. It marks the object as damaged if its content is not what its name promises.
func (d *downloader) importObject(ctx context.Context, name string, to block.Height) error {
	log := d.set.log.With().Str("object", name).Logger()
	for try := 1; ; try++ {
		err := d.read(ctx, name)
		if err == nil && d.im.Height() < to {
			err = fmt.Errorf("%w: the object ends with block %d", ErrFormat, d.im.Height())
		}
		switch {
		case err == nil:
			log.Info().Uint64("height", uint64(d.im.Height())).Msg("imported")
			return nil
		case ctx.Err() != nil:
			return err
		case errors.Is(err, ErrChanged) && try < maxTries:
			continue
		case errors.Is(err, ErrFormat), errors.Is(err, ErrRefused), errors.Is(err, ErrChanged):
			log.Warn().Err(err).Uint64("height", uint64(d.im.Height())).Msg("damaged object skipped")
			d.damaged[name], d.lastErr = true, fmt.Errorf("%s: %w", name, err)
			return nil
		default:
			return fmt.Errorf("%s: %w", name, err)
		}
	}
}

func (d *downloader) read(ctx context.Context, name string) (err error) {
	r, err := d.set.objects.Open(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close() //nolint:errcheck // only read from
	return d.im.Read(ctx, bufio.NewReaderSize(r, frameBytes))
}
