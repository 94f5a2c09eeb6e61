package archive

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/baton-ha/baton/blockstore/block"
)

// Continues returns nil if nothing is lost when the archive newer replaces the archive older: newer has all blocks of
// older, and a state if older has one. Otherwise the error names the difference. It wraps [ErrFormat] if one of the
// two is damaged or is no archive. Signatures are not verified.
func Continues(newer, older io.Reader) error {
	old, oldHash, err := hashAt(older, 0)
	if err != nil {
		return fmt.Errorf("the old file: %w", err)
	}
	head, hash, err := hashAt(newer, old.To)
	switch {
	case err != nil:
		return fmt.Errorf("the new file: %w", err)
	case head.Genesis != old.Genesis:
		return fmt.Errorf("the old file is of another chain: %q with genesis %v", old.ChainID, old.Genesis)
	case head.From > old.From || head.To < old.To:
		return fmt.Errorf("the old file has blocks %d to %d, the new one only %d to %d", old.From, old.To, head.From,
			head.To)
	case hash != oldHash: // each block has the hash of its parent
		return fmt.Errorf("the old file has another block %d", old.To)
	case old.State && !head.State: // after an upgrade, a program may be unable to execute the old blocks
		return errors.New("the old file has a state, and the new one has none")
	}
	return nil
}

// hashAt returns the header of an archive and the hash of its block h, or of its last block if h is 0. The hash is zero
// if the archive lacks that block.
func hashAt(archive io.Reader, h block.Height) (Header, block.Hash, error) {
	r, err := NewReader(bufio.NewReaderSize(archive, frameBytes))
	if err != nil {
		return Header{}, block.Hash{}, err
	}
	defer r.Close()
	head := r.Header()
	if h == 0 {
		h = head.To
	}
	for head.From <= h && h <= head.To {
		e, err := r.Next()
		if err != nil {
			return head, block.Hash{}, err
		}
		if e.Block != nil && e.Block.Header.Height == h {
			return head, e.Block.Hash(), nil
		}
	}
	return head, block.Hash{}, nil
}
