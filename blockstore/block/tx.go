package block

import (
	"crypto/ed25519"
	"crypto/sha256"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

const (
	txDomain  = "baton/tx/v1\n"
	txsDomain = "baton/txs/v1\n"
)

// Tx is a transaction as its sender signed it. It is immutable once it is shared. All methods are safe for concurrent
// use.
type Tx struct {
	// Payload is the signed text, at most [MaxPayloadBytes] long.
	Payload []byte
	// Signature is the sender's signature of the transaction domain line and the payload.
	Signature Signature

	hash atomic.Pointer[Hash]
}

// Hash returns the hash of the payload. It does not cover the signature. The first call computes it.
func (t *Tx) Hash() Hash {
	if h := t.hash.Load(); h != nil {
		return *h
	}
	h := hashTx(t.Payload)
	t.hash.Store(&h) // concurrent calls store the same value
	return h
}

func hashTx(payload []byte) Hash {
	d := sha256.New()
	d.Write([]byte(txDomain))
	d.Write(payload)
	var h Hash
	d.Sum(h[:0])
	return h
}

// Verify reports whether Signature is pub's signature of the payload. It returns false for a key of the wrong length.
func (t *Tx) Verify(pub ed25519.PublicKey) bool {
	return verify(pub, txSignedBytes(t.Payload), t.Signature[:])
}

// SignTx returns a transaction signed by key. It does not copy the payload.
func SignTx(key ed25519.PrivateKey, payload []byte) *Tx {
	return &Tx{Payload: payload, Signature: Signature(sign(key, txSignedBytes(payload)))}
}

// VerifyWallet reports whether Signature comes from an external wallet: the key of an Ethereum address has signed the
// same bytes as a text (personal_sign).
func (t *Tx) VerifyWallet(a ethsig.Address) bool {
	by, ok := ethsig.Recover(ethsig.PersonalDigest(txSignedBytes(t.Payload)), t.Signature)
	return ok && by == a
}

// SignTxWallet returns a transaction signed as an external wallet signs it. It does not copy the payload.
func SignTxWallet(key *ethsig.PrivateKey, payload []byte) *Tx {
	return &Tx{Payload: payload, Signature: key.Sign(ethsig.PersonalDigest(txSignedBytes(payload)))}
}

func txSignedBytes(payload []byte) []byte {
	buf := make([]byte, 0, len(txDomain)+len(payload))
	return append(append(buf, txDomain...), payload...)
}

// Size returns the size of the transaction in an encoded block.
func (t *Tx) Size() int { return 4 + len(t.Payload) + SignatureBytes }

// TxRoot returns the hash of an ordered list of transactions, which covers their hashes and their signatures. For an
// empty list it is the hash of the domain line.
func TxRoot(txs []*Tx) Hash {
	d := sha256.New()
	d.Write([]byte(txsDomain))
	for _, tx := range txs {
		h := tx.Hash()
		d.Write(h[:])
		d.Write(tx.Signature[:])
	}
	var root Hash
	d.Sum(root[:0])
	return root
}
