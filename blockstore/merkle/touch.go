package merkle

// The functions in this file load data into the CPU's cache shortly before it is needed. Go has no prefetch
// instruction, but a CPU does not wait for a load until its result is used, so consecutive loads overlap. The results
// are meaningless. They exist, and inlining is disabled, only so that the compiler keeps the loads.

const (
	cacheLineBytes = 64
	// maxTouchBytes covers a node with 16 small accounts. The CPU's own prefetching handles longer values.
	maxTouchBytes = 1 << 10
)

// touchBytes loads the start of b.
//
//nolint:unparam // the result keeps the loads
//go:noinline
func touchBytes(b []byte) byte {
	if len(b) == 0 {
		return 0
	}
	b = b[:min(len(b), maxTouchBytes)]
	sum := b[len(b)-1]
	for i := 0; i < len(b); i += cacheLineBytes {
		sum += b[i]
	}
	return sum
}

// touchNode loads n, including its pointers to the links.
//
//nolint:unparam // the result keeps the loads
//go:noinline
func touchNode(n *node) (middle, last *link) {
	if len(n.links) == 0 {
		return nil, nil
	}
	return n.links[len(n.links)/2], n.links[len(n.links)-1]
}

// touchLinks loads the links.
//
//nolint:unparam // the result keeps the loads
//go:noinline
func touchLinks(links []*link) (sum uint64) {
	for _, l := range links {
		sum += l.epoch
	}
	return sum
}

// touchNodes loads the links, and the unsaved nodes behind them with their encodings.
func touchNodes(links []*link) {
	touchLinks(links)
	for _, l := range links {
		if n := l.node.Load(); n != nil {
			touchNode(n)
		}
	}
	for _, l := range links {
		if n := l.node.Load(); n != nil {
			touchBytes(n.bytes)
		}
	}
}
