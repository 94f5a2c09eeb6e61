package merkle

// readsPerPause is the number of reads between two calls of pace.
const readsPerPause = 256

// Prefetch reads nodes into the cache, level by level from the root, until the cache has all of them or is seven
// eighths full. Otherwise blocks would wait for these reads after a restart. Prefetch calls pace after every few
// hundred reads. pace may block to leave the disk to others, and its error ends Prefetch.
func (m *Map) Prefetch(pace func() error) error {
	if m.root == nil {
		return nil
	}
	w := prefetcher{tree: m.tree, pace: pace}
	for deeper := true; deeper && !w.full(); w.level++ {
		w.deeper = false
		if err := w.visit(ref{link: m.root}, 0, 0); err != nil {
			return err
		}
		deeper = w.deeper
	}
	return nil
}

// prefetcher is the state of one Prefetch. It walks the tree once for each level.
type prefetcher struct {
	tree   *tree
	pace   func() error
	level  int
	deeper bool // the tree has nodes below the level
	reads  int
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
		p.deeper = p.deeper || n.bitmap != 0
		if p.reads++; p.reads%readsPerPause == 0 {
			return p.pace()
		}
		return nil
	}
	for _, child := range n.children() {
		if p.enough() {
			break
		}
		if err := p.visit(child, depth+int(n.pathLen)+1, level+1); err != nil {
			return err
		}
	}
	return nil
}

// enough returns full, but checks it only after every 16th read.
func (p *prefetcher) enough() bool { return p.reads%16 == 0 && p.full() }
