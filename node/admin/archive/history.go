package archive

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
)

const (
	historyMagic = "baton/history/1\n"
	// historyBytes is the size of the blocks and events at which ExportHistory ends.
	historyBytes = 32 << 20
	// maxEventsBytes bounds the events of one block, as between nodes.
	maxEventsBytes = 64 << 20
	historyWindow  = 1 << 20
)

// OldBlock is an entry of a history.
type OldBlock struct {
	block.Final
	// Events is nil if the block has none. The block has no hash of them, but the events of later blocks have.
	Events *block.Events
}

// Height returns the height of the block.
func (b *OldBlock) Height() block.Height { return b.Block.Header.Height }

// Precedes reports whether this is the parent of a block, and has the signature of the key of its height.
func (b *OldBlock) Precedes(child *block.Block, signers block.Signers) bool {
	hash := child.Header.Parent
	return b.Block.Hash() == hash && signers.Verify(b.Height(), hash, b.Signature)
}

// ExportHistory writes a history of the final blocks from the height to down to the height from. It ends earlier after
// about 32 MiB. It verifies the signatures and the links between the blocks. After an error the history is incomplete.
func ExportHistory(
	ctx context.Context, w io.Writer, store *blockstore.Store, signers block.Signers, from, to block.Height,
) error {
	out, err := NewHistoryWriter(w)
	if err != nil {
		return err
	}
	var parent block.Hash
	for h := to; h >= max(from, 1) && out.size < historyBytes; h-- {
		f, errBlock := store.Final(h)
		events, errEvents := store.Events(h)
		if err := errors.Join(errBlock, errEvents, ctx.Err()); err != nil {
			return fmt.Errorf("export: %w", err)
		}
		if hash := f.Block.Hash(); h < to && hash != parent || !signers.Verify(h, hash, f.Signature) {
			return &blockstore.CorruptionError{Op: "export", Height: h, Err: errNotSigned}
		}
		parent = f.Block.Header.Parent
		if err := out.Write(OldBlock{f, events}); err != nil {
			return err
		}
	}
	return out.Close()
}

// HistoryWriter writes a history.
type HistoryWriter struct {
	enc  *zstd.Encoder
	size int // of the entries so far
}

// NewHistoryWriter begins a history, which is complete after Close.
func NewHistoryWriter(w io.Writer) (*HistoryWriter, error) {
	if _, err := io.WriteString(w, historyMagic); err != nil {
		return nil, err
	}
	enc, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(historyWindow))
	return &HistoryWriter{enc: enc}, err
}

// Write adds an entry.
func (w *HistoryWriter) Write(b OldBlock) error {
	var events []byte
	if b.Events != nil {
		events = b.Events.Encode()
	}
	entry := appendField(nil, b.Block.Encode())
	entry = append(entry, b.Signature[:]...)
	entry = appendField(entry, events)
	w.size += len(entry)
	_, err := w.enc.Write(entry)
	return err
}

// Close writes the end. It does not close the underlying writer.
func (w *HistoryWriter) Close() error {
	_, err := w.enc.Write(appendField(nil, nil))
	return errors.Join(err, w.enc.Close())
}

func appendField(buf, field []byte) []byte {
	return append(binary.BigEndian.AppendUint32(buf, uint32(len(field))), field...)
}

// IsHistory reports whether r begins with a history. It consumes nothing.
func IsHistory(r *bufio.Reader) bool {
	start, _ := r.Peek(len(historyMagic)) // the next read returns the error
	return string(start) == historyMagic
}

// ReadHistory calls each for the entries of a history, and returns the first error of each. It verifies no hash and no
// signature. It returns [ErrFormat] for a history that is truncated or damaged, after the entries before the damage.
func ReadHistory(r io.Reader, each func(OldBlock) error) error {
	start := make([]byte, len(historyMagic))
	if _, err := io.ReadFull(r, start); err != nil {
		return fmt.Errorf("%w: %w", ErrFormat, err)
	}
	if string(start) != historyMagic {
		return malformed("unknown start or version")
	}
	dec, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(historyWindow))
	if err != nil {
		return fmt.Errorf("decompress: %w", err)
	}
	defer dec.Close()
	for {
		b, err := readOldBlock(dec)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrFormat, err)
		}
		if b.Block == nil {
			return nil
		}
		if err := each(b); err != nil {
			return err
		}
	}
}

// readOldBlock returns the next entry, and one without a block at the end of a complete history.
func readOldBlock(r io.Reader) (b OldBlock, err error) {
	encoded, err := readField(r, block.MaxBlockBytes)
	if err != nil {
		return b, err
	}
	if len(encoded) == 0 {
		n, err := io.Copy(io.Discard, io.LimitReader(r, 1)) // this also checks the checksum
		if n > 0 {
			err = errors.New("data after the end")
		}
		return b, err
	}
	if b.Block, err = block.Decode(encoded); err != nil {
		return b, err
	}
	if _, err := io.ReadFull(r, b.Signature[:]); err != nil {
		return b, err
	}
	if encoded, err = readField(r, maxEventsBytes); err != nil || len(encoded) == 0 {
		return b, err
	}
	b.Events, err = block.DecodeEvents(b.Height(), encoded)
	return b, err
}

// readField reads a length and so many bytes. Its memory grows with the received bytes, not with the declared length.
func readField(r io.Reader, limit int64) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	n := int64(binary.BigEndian.Uint32(length[:]))
	if n > limit {
		return nil, fmt.Errorf("an entry of %d bytes", n)
	}
	var field bytes.Buffer
	_, err := io.CopyN(&field, r, n)
	return field.Bytes(), err
}
