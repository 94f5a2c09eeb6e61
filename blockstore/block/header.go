package block

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"unicode/utf8"
)

const (
	headerDomain = "baton/header/v1\n"

	// The layouts of a header. Block 0 cannot have its own hash.
	layoutPlain       = 1
	layoutWithGenesis = 2

	// headerFixedBytes is the size of an encoded header without Genesis and the bytes of its three texts.
	headerFixedBytes = 1 + 3*2 + 8 + HashBytes + 8 + HashBytes + 8 + HashBytes + 4
)

// Limits of the format. Every node refuses a block that exceeds them.
const (
	// MaxPayloadBytes bounds the payload of a transaction.
	MaxPayloadBytes = 1 << 20
	// MaxBlockBytes bounds an encoded block.
	MaxBlockBytes = 8 << 20
	// MaxTxs bounds the number of transactions of a block.
	MaxTxs = 65536
	// MaxStringBytes bounds each text of a header.
	MaxStringBytes = 256
)

var (
	// ErrTooLarge is returned when a block, a payload, a text or the number of transactions exceeds its limit.
	ErrTooLarge = errors.New("over the limit")
	// ErrMalformed is returned for bytes that are not an encoded block: truncated or trailing bytes, another version,
	// invalid text, or transactions that do not match the header.
	ErrMalformed = errors.New("malformed block")
)

// Header is the part of a block that the block hash covers. The header of a [Block] must not be modified.
type Header struct {
	// ChainID names the chain.
	ChainID string
	// Genesis is the hash of block 0, zero in block 0 itself. It makes a signature valid for one chain only, even if
	// another one has the same id and the same processor key.
	Genesis Hash
	// Height is the block's position.
	Height Height
	// Parent is the hash of the previous block, zero for genesis.
	Parent Hash
	// TimeMs is the time at which the block was built, in Unix milliseconds. It is never below the parent's.
	TimeMs int64
	// ChainVersion is the version of the code that executed the block.
	ChainVersion string
	// StateRoot is the root of the state after this block's transactions.
	StateRoot Hash
	// Proposer is the id of the node that built the block, and Term is the term in which it did. They do not change
	// when a later leader adopts the block.
	Proposer string
	Term     uint64
	// TxRoot and TxCount identify the transactions. [New] sets them.
	TxRoot  Hash
	TxCount uint32
}

// Hash returns the block hash: the SHA-256 of the header domain line and the encoded header.
func (h *Header) Hash() Hash {
	buf := make([]byte, 0, len(headerDomain)+h.size())
	buf = append(buf, headerDomain...)
	return sha256.Sum256(h.append(buf))
}

// Encode returns the encoded header in a new slice.
func (h *Header) Encode() []byte { return h.append(make([]byte, 0, h.size())) }

// DecodeHeader decodes the output of [Header.Encode]. It returns [ErrTooLarge] or [ErrMalformed].
func DecodeHeader(data []byte) (h Header, err error) {
	r := reader{buf: data}
	if err := h.decode(&r); err != nil {
		return Header{}, fmt.Errorf("decode header: %w", err)
	}
	if len(r.buf) > 0 {
		return Header{}, fmt.Errorf("decode header: %d trailing bytes: %w", len(r.buf), ErrMalformed)
	}
	return h, nil
}

func (h *Header) size() int {
	size := headerFixedBytes + len(h.ChainID) + len(h.ChainVersion) + len(h.Proposer)
	if !h.Genesis.IsZero() {
		size += HashBytes
	}
	return size
}

// append appends the encoded header to buf. The texts must not exceed their limit.
func (h *Header) append(buf []byte) []byte {
	if h.Genesis.IsZero() {
		buf = append(buf, layoutPlain)
	} else {
		buf = append(append(buf, layoutWithGenesis), h.Genesis[:]...)
	}
	buf = appendText(buf, h.ChainID)
	buf = binary.BigEndian.AppendUint64(buf, uint64(h.Height))
	buf = append(buf, h.Parent[:]...)
	buf = binary.BigEndian.AppendUint64(buf, uint64(h.TimeMs))
	buf = appendText(buf, h.ChainVersion)
	buf = append(buf, h.StateRoot[:]...)
	buf = appendText(buf, h.Proposer)
	buf = binary.BigEndian.AppendUint64(buf, h.Term)
	buf = append(buf, h.TxRoot[:]...)
	return binary.BigEndian.AppendUint32(buf, h.TxCount)
}

func appendText(buf []byte, s string) []byte {
	buf = binary.BigEndian.AppendUint16(buf, uint16(len(s)))
	return append(buf, s...)
}

// check returns an error for a header that cannot be encoded.
func (h *Header) check() error {
	for _, f := range []struct{ name, value string }{
		{"chain id", h.ChainID}, {"chain version", h.ChainVersion}, {"proposer", h.Proposer},
	} {
		if len(f.value) > MaxStringBytes {
			return fmt.Errorf("%s of %d bytes: %w", f.name, len(f.value), ErrTooLarge)
		}
		if !utf8.ValidString(f.value) { // the JSON form cannot represent it
			return fmt.Errorf("%s is not UTF-8: %w", f.name, ErrMalformed)
		}
	}
	if h.TxCount > MaxTxs {
		return fmt.Errorf("%d transactions: %w", h.TxCount, ErrTooLarge)
	}
	return nil
}

func (h *Header) decode(r *reader) error {
	switch v := r.u8(); {
	case v == layoutWithGenesis:
		h.Genesis = r.hash()
		if r.err == nil && h.Genesis.IsZero() {
			return fmt.Errorf("header version %d without a genesis: %w", v, ErrMalformed)
		}
	case r.err == nil && v != layoutPlain:
		return fmt.Errorf("header version %d: %w", v, ErrMalformed)
	}
	h.ChainID = r.text()
	h.Height = Height(r.u64())
	h.Parent = r.hash()
	h.TimeMs = int64(r.u64())
	h.ChainVersion = r.text()
	h.StateRoot = r.hash()
	h.Proposer = r.text()
	h.Term = r.u64()
	h.TxRoot = r.hash()
	h.TxCount = r.u32()
	if r.err != nil {
		return r.err
	}
	return h.check()
}
