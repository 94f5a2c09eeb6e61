package bridge

import (
	"encoding/binary"
	"testing"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

// A payment has one signature, whether it is remembered or not, and the memory is bounded.
func TestPaymentSigner(t *testing.T) {
	key, err := ethsig.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	s := paymentSigner{PrivateKey: key, signed: make(map[[32]byte][ethsig.SignatureBytes]byte)}
	for n := range uint64(rememberedSignatures - 1) {
		var other [32]byte
		binary.BigEndian.PutUint64(other[:], n)
		s.signed[other] = [ethsig.SignatureBytes]byte{}
	}
	for _, digest := range [][32]byte{{31: 1}, {31: 1}, {31: 2}, {31: 1}} {
		if got := s.Sign(digest); got != key.Sign(digest) || len(s.signed) > rememberedSignatures {
			t.Errorf("%x: signature %x, %d remembered", digest, got, len(s.signed))
		}
	}
}
