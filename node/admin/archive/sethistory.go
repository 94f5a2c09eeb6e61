package archive

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

// checkHistory returns [ErrRefused] if the set and the node have different blocks at the highest height that both
// have. Each block has the hash of its parent, so that covers the blocks below. A damaged object proves nothing:
// the next lower one is compared.
func (u *uploader) checkHistory(open Open, x *index) error {
	type object struct {
		span
		name string
	}
	var objects []object
	for _, r := range x.blocks {
		objects = append(objects, object{r, u.set.blocksName(r)})
	}
	for _, h := range x.states {
		objects = append(objects, object{span{h, h}, u.set.stateName(h)})
	}
	if len(objects) == 0 {
		return nil
	}
	slices.SortStableFunc(objects, func(a, b object) int { return cmp.Compare(b.to, a.to) })
	tip := u.highestUpTo(open, objects[0].to)
	for _, o := range objects {
		if o.from > tip {
			continue
		}
		h := min(o.to, tip)
		own, err := u.ownHash(open, h)
		if errors.Is(err, blockstore.ErrPruned) || errors.Is(err, ErrNothing) {
			return nil // the node has no height in common with the set
		}
		if err != nil {
			return err
		}
		switch stored, err := u.storedHash(o.name, h); {
		case err != nil:
			return fmt.Errorf("read %s: %w", o.name, err)
		case stored == own:
			return nil
		case !stored.IsZero():
			return fmt.Errorf("%w: the object %s has another block %d, as after a recovery that has lost blocks: "+
				"keep it, and export to a new prefix", ErrRefused, o.name, h)
		}
	}
	return nil
}

// highestUpTo returns the height of the node's newest final block, at most limit.
func (u *uploader) highestUpTo(open Open, limit block.Height) block.Height {
	above := func(h block.Height) bool {
		_, err := u.ownBlock(open, h)
		return errors.Is(err, ErrNothing)
	}
	if !above(limit) {
		return limit
	}
	return block.Height(sort.Search(int(min(limit, 1<<62)), func(i int) bool { return above(block.Height(i) + 1) }))
}

// ownHash returns the hash of the node's block h. The block above has it, too, if h is pruned.
func (u *uploader) ownHash(open Open, h block.Height) (block.Hash, error) {
	b, err := u.ownBlock(open, h)
	if err == nil {
		return b.Hash(), nil
	}
	if errors.Is(err, blockstore.ErrPruned) {
		if b, err = u.ownBlock(open, h+1); err == nil {
			return b.Header.Parent, nil
		}
	}
	return block.Hash{}, err
}

func (u *uploader) ownBlock(open Open, h block.Height) (*block.Block, error) {
	a, done, err := u.read(open, Range{From: h, To: h})
	if err != nil {
		return nil, err
	}
	defer done()
	e, err := a.Next()
	if err == nil && e.Block == nil {
		err = malformed("unexpected state")
	}
	return e.Block, err
}

// storedHash returns the hash of block h in an object, zero if the object is damaged or gone. The error is one of the
// object store.
func (u *uploader) storedHash(name string, h block.Height) (block.Hash, error) {
	body, err := u.set.objects.Open(u.ctx, name)
	if err == nil {
		defer body.Close() //nolint:errcheck // only read from
		var head Header
		var hash block.Hash
		if head, hash, err = hashAt(body, h); err == nil && head.Genesis == u.set.genesis {
			return hash, nil
		}
	}
	if errors.Is(err, ErrFormat) || errors.Is(err, ErrChanged) {
		err = nil
	}
	return block.Hash{}, err
}
