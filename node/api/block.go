package api

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
)

var (
	// ErrBlockHash is returned when the content of a block does not match its stated hash.
	ErrBlockHash = errors.New("the block's contents do not match its hash")
	// ErrBlockSignature is returned when a block is not signed by the processor.
	ErrBlockSignature = errors.New("the block's signature is not the processor's")
	// ErrOtherChain is returned when a block or a proof belongs to a chain with another block 0.
	ErrOtherChain = errors.New("the answer belongs to another chain")
	// ErrUnsigned is returned when a block has no signature. Only genesis (height 0) is unsigned: compare its hash with
	// the hash that your own genesis file gives.
	ErrUnsigned = errors.New("the block is not signed")
	// ErrBadBlock is returned when JSON cannot be a block: it has invalid hex or exceeds a limit.
	ErrBadBlock = errors.New("not a block")
)

// Block is the JSON form of a final block.
type Block struct {
	Height       block.Height `json:"height"`
	Hash         block.Hash   `json:"hash"`
	ParentHash   block.Hash   `json:"parent_hash"`
	Time         int64        `json:"time"` // Unix milliseconds
	ChainID      string       `json:"chain_id"`
	Genesis      block.Hash   `json:"genesis"` // hash of block 0; zero in block 0
	ChainVersion string       `json:"chain_version"`
	StateRoot    block.Hash   `json:"state_root"`
	Proposer     string       `json:"proposer"`
	Term         uint64       `json:"term"`
	Transactions []Tx         `json:"transactions"`
	// Signature is the processor's signature of the hash, and Signer the processor's public key, both in hex. Both are
	// empty for genesis.
	Signature string `json:"signature"`
	Signer    string `json:"signer"`
}

// Tx is a transaction in a [Block].
type Tx struct {
	Hash      block.Hash      `json:"hash"`
	Payload   string          `json:"payload"`
	Signature block.Signature `json:"signature"`
	// Signatures is as in [TxRequest].
	Signatures []block.KeySignature `json:"signatures,omitempty"`
}

// Raw returns the transaction as its block has it.
func (t *Tx) Raw() *block.Tx { return (&TxRequest{t.Payload, t.Signature, t.Signatures}).Tx() }

// Blocks is the answer to GET /v1/blocks, in ascending order.
type Blocks struct {
	Blocks []*Block `json:"blocks"`
}

// NewBlock returns the JSON form of f, on the chain of these signers.
func NewBlock(f block.Final, signers block.Signers) *Block {
	h := &f.Block.Header
	b := &Block{
		Height: h.Height, Hash: f.Block.Hash(), ParentHash: h.Parent, Time: h.TimeMs, ChainID: h.ChainID,
		ChainVersion: h.ChainVersion, StateRoot: h.StateRoot, Proposer: h.Proposer, Term: h.Term, Genesis: h.Genesis,
		Transactions: make([]Tx, len(f.Block.Txs)),
	}
	for i, tx := range f.Block.Txs {
		b.Transactions[i] = Tx{tx.Hash(), string(tx.Payload), tx.Signature, tx.Signatures}
	}
	b.Signature, b.Signer = signedBy(f, signers)
	return b
}

// Raw returns the block without its signature. Call [Block.Recompute] first: it checks the limits.
func (b *Block) Raw() *block.Block {
	txs := make([]*block.Tx, len(b.Transactions))
	for i := range txs {
		txs[i] = b.Transactions[i].Raw()
	}
	return block.New(block.Header{
		ChainID: b.ChainID, Height: b.Height, Parent: b.ParentHash, TimeMs: b.Time, ChainVersion: b.ChainVersion,
		StateRoot: b.StateRoot, Proposer: b.Proposer, Term: b.Term, Genesis: b.Genesis,
	}, txs)
}

// Recompute computes the block's hash from the content and returns it. It returns [ErrBlockHash] if that hash or a
// transaction's hash differs from the stated one, and [ErrBadBlock] if the content cannot be a block. It does not check
// the signature.
func (b *Block) Recompute() (block.Hash, error) {
	if len(b.Transactions) > block.MaxTxs {
		return block.Hash{}, fmt.Errorf("block %d: %d transactions: %w", b.Height, len(b.Transactions), ErrBadBlock)
	}
	txs := make([]*block.Tx, len(b.Transactions))
	for i, tx := range b.Transactions {
		if len(tx.Signatures) > block.MaxTxSignatures {
			return block.Hash{}, fmt.Errorf("block %d: %d signatures: %w", b.Height, len(tx.Signatures), ErrBadBlock)
		}
		txs[i] = tx.Raw()
		if got := txs[i].Hash(); got != tx.Hash {
			return block.Hash{}, fmt.Errorf("block %d: transaction %d has hash %s, not the stated %s: %w",
				b.Height, i, got, tx.Hash, ErrBlockHash)
		}
	}
	header := Header{
		Height: b.Height, ParentHash: b.ParentHash, Time: b.Time, ChainID: b.ChainID, ChainVersion: b.ChainVersion,
		StateRoot: b.StateRoot, Proposer: b.Proposer, Term: b.Term, TxRoot: block.TxRoot(txs),
		TxCount: uint32(len(txs)), Genesis: b.Genesis,
	}
	got, err := header.Hash()
	if err != nil {
		return block.Hash{}, err
	}
	if got != b.Hash {
		return block.Hash{}, fmt.Errorf("block %d has hash %s, not the stated %s: %w", b.Height, got, b.Hash,
			ErrBlockHash)
	}
	return got, nil
}

// Verify checks the block's hash, that its chain has the block 0 with the hash genesis, and its signature by the
// key of its height. The caller must have genesis and signers from a trusted source, such as the genesis file. The
// error matches [ErrBadBlock], [ErrBlockHash], [ErrOtherChain], [ErrUnsigned] or [ErrBlockSignature].
func (b *Block) Verify(genesis block.Hash, signers block.Signers) error {
	hash, err := b.Recompute()
	if err != nil {
		return err
	}
	if err := checkGenesis(b.Height, b.ChainID, b.ChainGenesis(), genesis); err != nil {
		return err
	}
	return verifySignature(signers, b.Height, hash, b.Signature, b.Signer)
}

// ChainGenesis returns the stated hash of block 0 of the block's chain.
func (b *Block) ChainGenesis() block.Hash {
	if b.Height == 0 {
		return b.Hash
	}
	return b.Genesis
}

// checkGenesis compares the chain of a block with the wanted one. The hash of block 0 covers the chain id.
func checkGenesis(height block.Height, chainID string, have, want block.Hash) error {
	if have != want {
		return fmt.Errorf("block %d: %w: %q with genesis %s, not %s", height, ErrOtherChain, chainID, have, want)
	}
	return nil
}

// verifySignature checks the signature of a block by the key of its height.
func verifySignature(signers block.Signers, height block.Height, hash block.Hash, signature, signer string) error {
	if signature == "" {
		return fmt.Errorf("block %d: %w", height, ErrUnsigned)
	}
	sig, err := block.ParseSignature(signature)
	if err != nil {
		return fmt.Errorf("block %d: %w: %w", height, ErrBadBlock, err)
	}
	if !signers.Verify(height, hash, sig) {
		return fmt.Errorf("block %d: signature by %s: %w", height, signer, ErrBlockSignature)
	}
	return nil
}

// signedBy returns signature and signer for the JSON of a block. Both are empty for genesis.
func signedBy(f block.Final, signers block.Signers) (signature, by string) {
	if f.Block.Header.Height == 0 {
		return "", ""
	}
	return f.Signature.String(), signers.At(f.Block.Header.Height).String()
}
