package api

import (
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

// HeaderFields contains the fields that a block's hash covers in addition to its transactions. [Block] and [Header]
// embed it.
type HeaderFields struct {
	Height       block.Height `json:"height"`
	ParentHash   block.Hash   `json:"parent_hash"`
	Time         int64        `json:"time"` // Unix milliseconds
	ChainID      string       `json:"chain_id"`
	Genesis      block.Hash   `json:"genesis"` // hash of block 0; zero in block 0
	ChainVersion string       `json:"chain_version"`
	StateRoot    block.Hash   `json:"state_root"`
	// EventsHeight is the height of the latest block, up to and including this block, that emitted events. It is 0
	// until the chain's first event.
	EventsHeight block.Height `json:"events_height"`
	// EventsHash is the hash of the events of the block at EventsHeight; see [BlockEvents.Hash]. It is zero until the
	// chain's first event.
	EventsHash block.Hash `json:"events_hash"`
	Proposer   string     `json:"proposer"`
	Term       uint64     `json:"term"`
	// Layout is reserved, and absent in this release. A later release sets it to a positive number if the block or its
	// proofs must be verified differently. A client that does not know the layout must not trust the block.
	Layout int `json:"layout,omitempty"`
}

// CheckLayout returns [ErrUnknownLayout] if this release cannot verify the block. Call it before you hash the block
// or decode its proofs, which would otherwise report a valid block as forged.
func (h *HeaderFields) CheckLayout() error {
	if h.Layout != 0 {
		return fmt.Errorf("block %d has layout %d: %w", h.Height, h.Layout, ErrUnknownLayout)
	}
	return nil
}

// newHeaderFields returns the JSON form of h, without the transaction root and count.
func newHeaderFields(h *block.Header) HeaderFields {
	return HeaderFields{
		Height: h.Height, ParentHash: h.Parent, Time: h.TimeMs, ChainID: h.ChainID, Genesis: h.Genesis,
		ChainVersion: h.ChainVersion, StateRoot: h.StateRoot, EventsHeight: h.EventsHeight, EventsHash: h.EventsHash,
		Proposer: h.Proposer, Term: h.Term,
	}
}

// rawHeader is the inverse of [newHeaderFields].
func (h *HeaderFields) rawHeader() block.Header {
	return block.Header{
		Height: h.Height, Parent: h.ParentHash, TimeMs: h.Time, ChainID: h.ChainID, Genesis: h.Genesis,
		ChainVersion: h.ChainVersion, StateRoot: h.StateRoot, EventsHeight: h.EventsHeight, EventsHash: h.EventsHash,
		Proposer: h.Proposer, Term: h.Term,
	}
}

// Header contains all the fields that a block's hash covers, so the hash can be checked without the block's
// transactions.
type Header struct {
	HeaderFields
	TxRoot  block.Hash `json:"tx_root"`
	TxCount uint32     `json:"tx_count"`
}

// newHeader returns the JSON form of h.
func newHeader(h *block.Header) Header {
	return Header{HeaderFields: newHeaderFields(h), TxRoot: h.TxRoot, TxCount: h.TxCount}
}

// Hash returns the block's hash. It returns [ErrBadBlock] if no block can have this header, for example because a
// string is longer than [block.MaxStringBytes], and [ErrUnknownLayout] for a header from a later release.
func (h *Header) Hash() (block.Hash, error) {
	if err := h.CheckLayout(); err != nil {
		return block.Hash{}, err
	}
	header := h.rawHeader()
	header.TxRoot, header.TxCount = h.TxRoot, h.TxCount
	// The hash covers only what the encoding preserves. For example, a header without a genesis hash is encoded without
	// its events fields, so a node could put anything into them.
	decoded, err := block.DecodeHeader(header.Encode())
	if err != nil {
		return block.Hash{}, fmt.Errorf("block %d: %w: %w", h.Height, ErrBadBlock, err)
	}
	if decoded != header {
		return block.Hash{}, fmt.Errorf("block %d: the header contains values that its hash does not cover: %w",
			h.Height, ErrBadBlock)
	}
	return header.Hash(), nil
}
