package roles

import (
	"encoding/binary"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
)

// A payment always gets the same signature, whether or not it is cached, and the size of the cache is bounded.
func TestPaymentSigner(t *testing.T) {
	key, err := ethkey.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	s := paymentSigner{PrivateKey: key, signed: make(map[[32]byte][ethsig.SignatureBytes]byte)}
	for n := range uint64(signatureCacheSize - 1) {
		var other [32]byte
		binary.BigEndian.PutUint64(other[:], n)
		s.signed[other] = [ethsig.SignatureBytes]byte{}
	}
	for _, digest := range [][32]byte{{31: 1}, {31: 1}, {31: 2}, {31: 1}} {
		if got := s.Sign(digest); got != key.Sign(digest) || len(s.signed) > signatureCacheSize {
			t.Errorf("%x: signature %x, %d remembered", digest, got, len(s.signed))
		}
	}
}

// Users can still query a withdrawal while the processors' payment key differs from the key recorded on the chain.
func TestWithdrawalWithoutTheProcessorsKey(t *testing.T) {
	w := newLimitedEnv(t)
	w.withdraw(ethsig.Address{1}, "ETH", 30)
	for _, k := range w.approvers {
		w.try(w.role("approver", k))
	}
	for key, signs := range map[*ethkey.PrivateKey]bool{w.processor: true, testKey(t, 60): false} {
		r := &reader{node: w, payments: &paymentSigner{PrivateKey: key}, log: zerolog.Nop()}
		got, err := r.Withdrawal(t.Context(), testBridge, 1, true)
		if err != nil || got.State != api.WithdrawalApproved || (got.Order != nil) != signs {
			t.Errorf("%+v, %v", got, err)
		}
		_, err = r.Withdrawals(t.Context(), testBridge, api.WithdrawalQuery{Limit: 1}, true)
		if (err == nil) != signs { // submitters report this error
			t.Errorf("the list: %v", err)
		}
	}
}
