package fastsync

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// Progress describes the progress of a state transfer.
type Progress struct {
	// Height is the height of the state being transferred, or 0 before the first transfer.
	Height block.Height
	// Done is the fraction of the state that is stored, from 0 to 1. Linked is the fraction that was already stored
	// before the transfer. Both are estimates, based on a sample of the nodes.
	Done, Linked float64
	// Bytes is the number of bytes received, before decompression and excluding HTTP headers.
	Bytes uint64
	// Chunks is the number of subtrees stored so far, and Known is the number discovered so far. Known grows when
	// large subtrees are split.
	Chunks, Known uint64
	// Nodes is the number of Merkle tree nodes received.
	Nodes uint64
	// BytesPerSecond is the recent download rate, and Remaining is the estimated time to completion. Both are 0 until
	// they can be estimated.
	BytesPerSecond float64
	Remaining      time.Duration
	// AdvancedAt is approximately when the transfer last verified a node, or zero if it has not verified any.
	AdvancedAt time.Time
	// Running is true during a transfer.
	Running bool
}

// progressTracker tracks the Progress of a transfer. It is safe for concurrent use.
type progressTracker struct {
	mu      sync.Mutex
	current Progress
	started time.Time
	sample  time.Time // when BytesPerSecond was last updated
	bytes   uint64    // value of Progress.Bytes at that update
}

func (p *progressTracker) begin(h block.Height, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.current = Progress{Height: h, Running: true, Known: 1}
	p.started = now
	p.sample = now
	p.bytes = 0
}

func (p *progressTracker) update(fn func(p *Progress)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fn(&p.current)
}

// snapshot returns a copy of the current Progress, with BytesPerSecond and Remaining filled in.
func (p *progressTracker) snapshot(now time.Time) Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d := now.Sub(p.sample); p.current.Running && d >= time.Second {
		rate := float64(p.current.Bytes-p.bytes) / d.Seconds()
		if p.current.BytesPerSecond == 0 {
			p.current.BytesPerSecond = rate
		}
		p.current.BytesPerSecond += (rate - p.current.BytesPerSecond) / 3
		p.sample, p.bytes = now, p.current.Bytes
	}
	out := p.current
	out.Done = min(1, out.Done)
	if fetched := out.Done - out.Linked; out.Running && fetched > 1e-6 {
		out.Remaining = time.Duration(float64(now.Sub(p.started)) * (1 - out.Done) / fetched)
	}
	return out
}
