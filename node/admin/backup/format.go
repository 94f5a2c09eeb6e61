package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/recovery"
)

const (
	magic            = "baton/backup/1\n"
	maxHeadBytes     = 2*block.HashBytes + block.MaxRotations*block.MaxRotationBytes
	maxManifestBytes = 256 << 20
)

// head is the part of a state that everybody can read. Its rotations prove themselves.
type head struct {
	// source is the hash of the content of the genesis file, see Key. genesis is the hash of block 0.
	source, genesis block.Hash
	rotations       string // encoded, so that heads can be compared
}

func newHead(source, genesis block.Hash, rotations []block.Rotation) head {
	var encoded []byte
	for _, r := range rotations {
		encoded = append(encoded, r.Encode()...)
	}
	return head{source, genesis, string(encoded)}
}

// signers verifies the rotations, and returns them with the first key and the root keys of a list.
func (h head) signers(of block.Signers) (block.Signers, error) {
	rotations, err := block.DecodeRotations([]byte(h.rotations))
	if err != nil {
		return of, err
	}
	return block.Signers{First: of.First, Root: of.Root}.Merge(h.genesis, rotations)
}

// Manifest is the content of a state beside the chain.
type Manifest struct {
	// Time is when the run requested the state, which includes all blocks that were final then.
	Time time.Time `json:"time"`
	Node string    `json:"node"`
	// BlocksFrom is the lowest height from which on the prefix had all blocks up to the state, 0 for none.
	// NodeBase is the lowest block that the node could have saved.
	BlocksFrom block.Height    `json:"blocks_from"`
	NodeBase   block.Height    `json:"node_base"`
	Origin     recovery.Origin `json:"origin"`
	// Genesis is the genesis file, and Files a config.Bundle with the other files of the node.
	Genesis []byte          `json:"genesis"`
	Files   json.RawMessage `json:"files"`
}

// beginState writes a state up to its archive. The caller adds that, and closes the writer only if it is complete.
func beginState(w io.Writer, to age.Recipient, h head, m *Manifest) (io.WriteCloser, error) {
	public := slices.Concat(h.source[:], h.genesis[:], []byte(h.rotations))
	manifest, errManifest := json.Marshal(m)
	compressor, errZstd := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1))
	if err := errors.Join(errManifest, errZstd); err != nil {
		return nil, err
	}
	if _, err := w.Write(appendSection([]byte(magic), public)); err != nil {
		return nil, err
	}
	plain, err := age.Encrypt(w, to)
	if err != nil {
		return nil, err
	}
	_, err = plain.Write(appendSection(nil, compressor.EncodeAll(manifest, nil)))
	return plain, err
}

func appendSection(buf, section []byte) []byte {
	return append(binary.BigEndian.AppendUint32(buf, uint32(len(section))), section...)
}

// readSection reads a length and so many bytes. Its memory grows with the received bytes, not with the declared length.
func readSection(r io.Reader, limit uint32) ([]byte, error) {
	var n uint32
	if err := binary.Read(r, binary.BigEndian, &n); err != nil {
		return nil, err
	}
	if n > limit {
		return nil, fmt.Errorf("a section of %d bytes", n)
	}
	var section bytes.Buffer
	_, err := io.CopyN(&section, r, int64(n))
	return section.Bytes(), err
}

// readHead reads the beginning of a state.
func readHead(r io.Reader) (h head, err error) {
	var start [len(magic)]byte
	if _, err := io.ReadFull(r, start[:]); err != nil {
		return h, damaged(err)
	}
	if string(start[:]) != magic {
		return h, errors.New("damaged, no state of `backup`, or one of a newer program")
	}
	section, err := readSection(r, maxHeadBytes)
	const hash = block.HashBytes
	if err != nil || len(section) < 2*hash {
		return h, damaged(cmp.Or(err, io.ErrUnexpectedEOF))
	}
	return head{block.Hash(section[:hash]), block.Hash(section[hash : 2*hash]), string(section[2*hash:])}, nil
}

// readManifest reads a state after its head, and returns a reader of its archive. The state is intact if that reader
// reaches io.EOF.
func readManifest(r io.Reader, key age.Identity) (*Manifest, io.Reader, error) {
	plain, err := decrypt(r, key)
	if err != nil {
		return nil, nil, err
	}
	m, err := decodeManifest(plain)
	return m, bufio.NewReader(plain), damaged(err)
}

func decodeManifest(r io.Reader) (*Manifest, error) {
	section, err := readSection(r, maxManifestBytes)
	if err != nil {
		return nil, err
	}
	decompressor, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderMaxMemory(maxManifestBytes))
	if err != nil {
		return nil, err
	}
	defer decompressor.Close()
	if section, err = decompressor.DecodeAll(section, nil); err != nil {
		return nil, err
	}
	m := &Manifest{}
	return m, json.Unmarshal(section, m)
}

func decrypt(r io.Reader, key age.Identity) (io.Reader, error) {
	plain, err := age.Decrypt(r, key)
	if _, other := errors.AsType[*age.NoIdentityMatchError](err); other {
		return nil, errors.New("encrypted for another backup key")
	}
	return plain, damaged(err)
}

// damaged returns nil for nil. It hides the cause from errors.Is, because that may be io.EOF.
func damaged(cause error) error {
	if cause == nil {
		return nil
	}
	return errors.New("damaged or truncated: " + cause.Error())
}
