package client

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
)

// ChainReplacedError ends an event stream whose position is not on the chain, because a recovery or a restore has
// discarded that block. Events that the stream has delivered may be void, and the new chain may contain different
// events at their heights. coding/lost-blocks.md describes what a subscriber does then.
type ChainReplacedError struct {
	// Position is the position that the node rejected.
	Position StreamPosition
	// LostFrom is the first height that is possibly lost: all blocks below it are still on the chain. It is 0 if that
	// is unknown, because the node confirmed none of the positions that this stream has passed.
	LostFrom block.Height

	cause error // the node's response
}

// Error names the lost blocks.
func (e *ChainReplacedError) Error() string {
	if e.LostFrom == 0 {
		return fmt.Sprintf("the chain was replaced: %v", e.cause)
	}
	return fmt.Sprintf("the chain was replaced, and blocks from height %d on may be lost: %v", e.LostFrom, e.cause)
}

// Unwrap returns the node's response, an [*APIError].
func (e *ChainReplacedError) Unwrap() error { return e.cause }

// maxPositions limits the number of positions that a stream remembers.
const maxPositions = 1024

// positionTrail contains positions that a stream has passed, in ascending order. It keeps the first position and at
// least the latest maxPositions/2, and thins out the positions in between.
type positionTrail []StreamPosition

func (h *positionTrail) add(p StreamPosition) {
	if all := *h; len(all) == maxPositions {
		for i := range maxPositions / 4 {
			all[i] = all[2*i]
		}
		*h = append(all[:maxPositions/4], all[maxPositions/2:]...)
	}
	*h = append(*h, p)
}

func (h *positionTrail) last() (StreamPosition, bool) {
	if len(*h) == 0 {
		return StreamPosition{}, false
	}
	return (*h)[len(*h)-1], true
}

// chainReplacedError searches the history for the latest position that is still on the chain of the node at base. The
// node cannot name that height itself: after several recoveries it does not know which chain the subscriber was
// following. A failed request counts as a lost block, so the result may be too low, but never too high.
func (r *eventReader) chainReplacedError(ctx context.Context, base string, cause error) *ChainReplacedError {
	const searchTimeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	e := &ChainReplacedError{cause: cause}
	e.Position, _ = r.trail.last()
	for rest := r.trail[:max(len(r.trail)-1, 0)]; len(rest) > 0; {
		middle, status := len(rest)/2, 0
		url := base + "/v1/events?after=" + rest[middle].String()
		if resp, err := r.c.request(ctx, http.MethodHead, url, nil, nil); err == nil {
			status = resp.StatusCode
			_ = resp.Body.Close()
		}
		switch status {
		case http.StatusOK:
			e.LostFrom = rest[middle].Height + 1
			rest = rest[middle+1:]
		case http.StatusNotFound: // pruned, or below a restored state: only a later position can be confirmed
			rest = rest[middle+1:]
		default:
			rest = rest[:middle]
		}
	}
	return e
}
