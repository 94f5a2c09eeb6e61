package chain

import "github.com/google/btree"

// keySet is a sorted set of state keys. It is an interface because every package that uses a [Context] would otherwise
// compile the generic B-tree again.
type keySet interface {
	add(key string)
	// first and last return the lowest and the highest key with from <= key < to.
	first(from, to string) (key string, found bool)
	last(from, to string) (key string, found bool)
}

type keyTree struct{ tree *btree.BTreeG[string] }

func newKeySet() keySet {
	const degree = 32
	return keyTree{btree.NewOrderedG[string](degree)}
}

func (t keyTree) add(key string) { t.tree.ReplaceOrInsert(key) }

func (t keyTree) first(from, to string) (key string, found bool) {
	t.tree.AscendRange(from, to, func(k string) bool {
		key, found = k, true
		return false
	})
	return key, found
}

func (t keyTree) last(from, to string) (key string, found bool) {
	t.tree.DescendLessOrEqual(to, func(k string) bool {
		if k != to && k >= from {
			key, found = k, true
		}
		return k == to
	})
	return key, found
}
