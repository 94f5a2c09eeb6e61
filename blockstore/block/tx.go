package block

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"sync"
)

const (
	txDomain  = "baton/tx/v1\n"
	txsDomain = "baton/txs/v1\n"
	// signaturesDomain separates the hash of a transaction with a list of signatures from that of any payload.
	signaturesDomain = "baton/signatures/v1\n"

	// MaxTxSignatures bounds the list of signatures of a transaction.
	MaxTxSignatures = 16
	// MaxSignaturesBytes bounds the result of [Tx.AppendSignatures].
	MaxSignaturesBytes = SignatureBytes + 1 + MaxTxSignatures*keySignatureBytes
)

// Tx is a transaction as its sender signed it. It is immutable once it is shared. All methods are safe for concurrent
// use.
type Tx struct {
	// Payload is the signed text, at most [MaxPayloadBytes] long.
	Payload []byte
	// Signature is the sender's signature of the transaction domain line and the payload.
	Signature Signature
	// Signatures are those of further keys, for an account that has several. With them, Signature may be zero.
	Signatures []KeySignature

	hashOnce sync.Once
	hash     Hash
}

// Hash returns the hash of the payload. It does not cover the signature. The first call computes it.
func (t *Tx) Hash() Hash {
	t.hashOnce.Do(func() { t.hash = hashTx(t.Payload) })
	return t.hash
}

// SignedHash returns a hash that covers the payload and the list of signatures. Without a list it is [Tx.Hash].
func (t *Tx) SignedHash() Hash {
	h := t.Hash()
	if len(t.Signatures) == 0 {
		return h
	}
	return sha256.Sum256(appendKeySignatures(append([]byte(signaturesDomain), h[:]...), t.Signatures))
}

// AppendSignatures appends the signature, and the list if there is one, as an encoded block has them.
func (t *Tx) AppendSignatures(buf []byte) []byte {
	buf = append(buf, t.Signature[:]...)
	if len(t.Signatures) > 0 {
		buf = appendKeySignatures(buf, t.Signatures)
	}
	return buf
}

// DecodeSignatures sets the signatures to the output of AppendSignatures. It returns [ErrMalformed].
func (t *Tx) DecodeSignatures(data []byte) error {
	r := reader{buf: data}
	t.readSignatures(&r, len(data) > SignatureBytes)
	if r.err == nil && len(r.buf) > 0 {
		return fmt.Errorf("%d bytes after the signatures: %w", len(r.buf), ErrMalformed)
	}
	return r.err
}

func (t *Tx) readSignatures(r *reader, withList bool) {
	copy(t.Signature[:], r.take(SignatureBytes))
	if withList {
		t.Signatures = r.keySignatures(MaxTxSignatures)
	}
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
	return verify(pub, TxSignedBytes(t.Payload), t.Signature[:])
}

// SignTx returns a transaction signed by key. It does not copy the payload.
func SignTx(key ed25519.PrivateKey, payload []byte) *Tx {
	return &Tx{Payload: payload, Signature: Signature(sign(key, TxSignedBytes(payload)))}
}

// TxSignedBytes returns the bytes that the signature of a transaction with this payload covers.
func TxSignedBytes(payload []byte) []byte {
	buf := make([]byte, 0, len(txDomain)+len(payload))
	return append(append(buf, txDomain...), payload...)
}

// Size returns the size of the transaction in an encoded block.
func (t *Tx) Size() int {
	n := len(t.Signatures)
	return 4 + len(t.Payload) + SignatureBytes + min(n, 1) + n*keySignatureBytes
}

// TxRoot returns the hash of an ordered list of transactions, which covers their hashes and their signatures. For an
// empty list it is the hash of the domain line.
func TxRoot(txs []*Tx) Hash {
	d := sha256.New()
	d.Write([]byte(txsDomain))
	for _, tx := range txs {
		h := tx.SignedHash()
		d.Write(h[:])
		d.Write(tx.Signature[:])
	}
	var root Hash
	d.Sum(root[:0])
	return root
}
