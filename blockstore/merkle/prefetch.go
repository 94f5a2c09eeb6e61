package merkle

// readsPerPause is the number of nodes that [Map.Prefetch] reads between calls to its throttle callback.
const readsPerPause = 256

// Prefetch warms the cache, so that block execution does not wait for disk reads after a restart. It loads nodes level
// by level from the root, until all nodes are cached or the cache is 7/8 full. It calls throttle every few hundred
// reads. throttle may block to throttle disk usage, and may return an error to stop Prefetch.
func (m *Map) Prefetch(throttle func() error) error {
	if m.root == nil {
		return nil
	}
	w := prefetcher{tree: m.tree, throttle: throttle}
	for deeper := true; deeper && !w.full(); w.level++ {
		w.deeper = false
		if err := w.visit(ref{link: m.root}, 0, 0); err != nil {
			return err
		}
		deeper = w.deeper
	}
	return nil
}

// prefetcher holds the state of one [Map.Prefetch] call. It walks the tree from the root once for each level.
type prefetcher struct {
	tree     *tree
	throttle func() error
	level    int
	deeper   bool // there are nodes below the current level
	reads    int
}

func (p *prefetcher) full() bool { return p.tree.cache.bytes() >= p.tree.cache.limit()/8*7 }

func (p *prefetcher) visit(r ref, depth, level int) error {
	k := skipCache
	if level == p.level {
		k = cacheInMain
	}
	n, err := p.tree.read(r, depth, k)
	if err != nil {
		return err
	}
	if level == p.level {
		p.deeper = p.deeper || n.hashed != 0
		if p.reads++; p.reads%readsPerPause == 0 {
			return p.throttle()
		}
		return nil
	}
	for _, child := range n.hashedChildren() {
		if p.cacheFull() {
			break
		}
		if err := p.visit(child, depth+int(n.pathLen)+1, level+1); err != nil {
			return err
		}
	}
	return nil
}

// cacheFull reports whether the cache is full. To save time it checks only on every 16th read, and otherwise returns
// false.
func (p *prefetcher) cacheFull() bool { return p.reads%16 == 0 && p.full() }
