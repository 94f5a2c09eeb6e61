package api

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// StreamPosition identifies the last block that a subscriber has processed. It includes the hash because a recovery or
// a restore can put a different block at the same height. Its text form, "HEIGHT-HASH", is the id of a server-sent
// event and of a webhook request.
type StreamPosition struct {
	Height block.Height
	Hash   block.Hash
}

// String returns the text form.
func (p StreamPosition) String() string { return fmt.Sprintf("%d-%s", p.Height, p.Hash) }

// MarshalText returns the text form.
func (p StreamPosition) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText parses the text form.
func (p *StreamPosition) UnmarshalText(text []byte) error {
	heightText, hashText, _ := strings.Cut(string(text), "-")
	height, err := strconv.ParseUint(heightText, 10, 63)
	var hash block.Hash
	if err != nil || hash.UnmarshalText([]byte(hashText)) != nil || hash.IsZero() {
		return errors.New("not a valid stream position: expected HEIGHT-HASH")
	}
	*p = StreamPosition{block.Height(height), hash}
	return nil
}

// Position returns the position at which a stream resumes after this event.
func (e *BlockEvent) Position() StreamPosition { return StreamPosition{e.Height, e.Hash} }

// Position returns the position at which a stream resumes after these events.
func (e *BlockEvents) Position() StreamPosition { return StreamPosition{e.Height, e.BlockHash} }
