package simulated

import "bytes"

// pageBytes is the size of a page, which a power failure keeps or loses as a whole.
const pageBytes = 4096

// fileContent holds the bytes of a file. Pages are copy-on-write, so copies are cheap. A nil page contains only zeros.
type fileContent struct {
	size  int
	pages []*page
}

type page struct {
	b      [pageBytes]byte
	shared bool // shared by several contents, and therefore immutable
}

// read copies the bytes at offset at into p, and returns the number of bytes copied.
func (c *fileContent) read(p []byte, at int) int {
	n := max(min(len(p), c.size-at), 0)
	for done := 0; done < n; {
		k := (at + done) / pageBytes
		part := p[done:min(n, (k+1)*pageBytes-at)]
		if c.pages[k] == nil {
			clear(part)
		} else {
			copy(part, c.pages[k].b[(at+done)%pageBytes:])
		}
		done += len(part)
	}
	return n
}

// write writes p at offset at. Writing past the end of the file leaves a hole filled with zeros.
func (c *fileContent) write(p []byte, at int) {
	c.grow(at + len(p))
	for len(p) > 0 {
		k, from := at/pageBytes, at%pageBytes
		part := p[:min(len(p), pageBytes-from)]
		if c.pages[k] != nil || !isZero(part) {
			copy(c.own(k).b[from:], part)
		}
		p, at = p[len(part):], at+len(part)
	}
}

// copyRange copies the byte range [at, end) from another content to the same offsets in c.
func (c *fileContent) copyRange(from *fileContent, at, end int) {
	c.grow(end)
	for at < end {
		k, next := at/pageBytes, min(end, (at/pageBytes+1)*pageBytes)
		switch source := from.pages[k]; {
		case next-at == pageBytes:
			// Write the flag only once, because another disk may be reading a shared page concurrently.
			if source != nil && !source.shared {
				source.shared = true
			}
			c.pages[k] = source
		case source != nil:
			copy(c.own(k).b[at%pageBytes:], source.b[at%pageBytes:(next-1)%pageBytes+1])
		case c.pages[k] != nil:
			clear(c.own(k).b[at%pageBytes : (next-1)%pageBytes+1])
		}
		at = next
	}
}

func (c *fileContent) clone() fileContent {
	var n fileContent
	n.copyRange(c, 0, len(c.pages)*pageBytes)
	n.size = c.size
	return n
}

func (c *fileContent) grow(size int) {
	c.size = max(c.size, size)
	for len(c.pages)*pageBytes < size {
		c.pages = append(c.pages, nil)
	}
}

// own returns page k for writing, first allocating it if it is nil or copying it if it is shared.
func (c *fileContent) own(k int) *page {
	switch p := c.pages[k]; {
	case p == nil:
		c.pages[k] = &page{}
	case p.shared:
		c.pages[k] = &page{b: p.b}
	}
	return c.pages[k]
}

var zeros page

func isZero(p []byte) bool { return bytes.Equal(p, zeros.b[:len(p)]) }
