package protocol

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
)

// maxAccounts is the number of accounts. Each client owns one.
const maxAccounts = 8

// state is the ledger's state: the next nonce of each account. Its root hash also commits to all earlier blocks.
type state struct {
	next [maxAccounts]uint64
	root block.Hash
	// version is the code version that executes the next block. since is the height of the previous version's last
	// block, or 0 before the upgrade.
	version uint8
	since   block.Height
}

// ledgerTx is one transaction of the ledger. It is valid only when nonce is the next nonce of the account. Transactions
// that differ only in try compete for the same nonce.
type ledgerTx struct {
	account uint8
	nonce   uint64
	try     uint64
}

func (l ledgerTx) tx() *block.Tx {
	payload := binary.BigEndian.AppendUint64([]byte{l.account}, l.nonce)
	if l.try > 0 {
		payload = binary.BigEndian.AppendUint64(payload, l.try)
	}
	return &block.Tx{Payload: payload}
}

func parseLedgerTx(tx *block.Tx) (ledgerTx, bool) {
	b := tx.Payload
	if len(b) == 9 && b[0] == switchAccount {
		return ledgerTx{account: switchAccount}, true
	}
	if len(b) != 9 && len(b) != 17 || b[0] >= maxAccounts {
		return ledgerTx{}, false
	}
	p := ledgerTx{account: b[0], nonce: binary.BigEndian.Uint64(b[1:])}
	if len(b) == 17 {
		p.try = binary.BigEndian.Uint64(b[9:])
	}
	return p, true
}

// apply returns the state after executing transaction p in the block at height h, and whether p is valid.
func (s state) apply(p ledgerTx, h block.Height) (state, bool) {
	if p.account == switchAccount {
		ok := s.version == 0
		s.version = 1
		s.since = h
		return s, ok
	}
	if s.next[p.account] != p.nonce {
		return s, false
	}
	s.next[p.account]++
	return s, true
}

// seal returns the state with its root computed. parent is the state root before the block, and txRoot is the block's
// transaction root.
func (s state) seal(parent, txRoot block.Hash) state {
	var b [64 + 8*maxAccounts + 1]byte
	b[len(b)-1] = s.version
	copy(b[:], parent[:])
	copy(b[32:], txRoot[:])
	for i, n := range s.next {
		binary.BigEndian.PutUint64(b[64+8*i:], n)
	}
	s.root = sha256.Sum256(b[:])
	return s
}

// ledger is the reference executor. It keeps every block that any node has built. Execution depends only on the chain,
// so each block is executed only once for all nodes.
type ledger struct {
	blocks map[block.Hash]*block.Block
	after  map[block.Hash]state
	valid  map[block.Hash]bool // whether the state root and all transactions are valid
	zero   replication.Ref
}

func newLedger() *ledger {
	s := state{}.seal(block.Hash{}, block.Hash{})
	g := block.New(block.Header{ChainID: "sim", ChainVersion: "1", StateRoot: s.root}, nil)
	return &ledger{
		blocks: map[block.Hash]*block.Block{g.Hash(): g},
		after:  map[block.Hash]state{g.Hash(): s},
		valid:  map[block.Hash]bool{g.Hash(): true},
		zero:   replication.Ref{Hash: g.Hash()},
	}
}

// execute reports whether the block is valid. Its parent must have been executed.
func (l *ledger) execute(b *block.Block) bool {
	h := b.Hash()
	if v, ok := l.valid[h]; ok {
		return v
	}
	parent, ok := l.after[b.Header.Parent]
	if !ok {
		return false
	}
	s := parent
	good := true
	for _, tx := range b.Txs {
		p, known := parseLedgerTx(tx)
		if known {
			s, known = s.apply(p, b.Header.Height)
		}
		good = good && known
	}
	s = s.seal(parent.root, b.Header.TxRoot)
	l.blocks[h] = b
	l.after[h] = s
	l.valid[h] = good && s.root == b.Header.StateRoot
	return l.valid[h]
}

// build returns a block of the pending transactions that are valid after the parent, or nil if there are none. If wrong
// is set, the block has a wrong state root.
func (l *ledger) build(h block.Header, pending []ledgerTx, limit int, wrong bool) *block.Block {
	parent := l.after[h.Parent]
	s := parent
	var txs []*block.Tx
	for _, p := range pending {
		if next, ok := s.apply(p, h.Height); ok && (len(txs) < limit || p.account == switchAccount) {
			s = next
			txs = append(txs, p.tx())
		}
	}
	if len(txs) == 0 {
		return nil
	}
	s = s.seal(parent.root, block.TxRoot(txs))
	h.StateRoot = s.root
	if wrong {
		h.StateRoot[0] ^= 1
	}
	b := block.New(h, txs)
	l.execute(b)
	return b
}

// at returns the block at height h in the chain that ends at ref.
func (l *ledger) at(ref replication.Ref, h block.Height) (replication.Ref, bool) {
	return ancestor(l.blocks, ref, h)
}

// ancestor returns the block at height h in the chain that ends at ref. It returns false if any block along the way is
// unknown.
func ancestor(blocks map[block.Hash]*block.Block, ref replication.Ref, h block.Height) (replication.Ref, bool) {
	for ref.Height > h {
		b := blocks[ref.Hash]
		if b == nil {
			return replication.Ref{}, false
		}
		ref = replication.Ref{Height: ref.Height - 1, Hash: b.Header.Parent}
	}
	return ref, ref.Height == h
}
