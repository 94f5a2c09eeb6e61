package ethwire

import (
	"bytes"
	"math/big"
	"testing"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
)

// FuzzDecodeTx checks that every transaction has exactly one encoding.
func FuzzDecodeTx(f *testing.F) {
	key, err := ethkey.NewPrivateKey(bytes.Repeat([]byte{1}, ethkey.PrivateKeyBytes))
	if err != nil {
		f.Fatal(err)
	}
	to := ethsig.Address{9}
	for _, tx := range []Tx{
		{ChainID: 1, To: &to, Data: []byte{1}},
		{ChainID: 1, Nonce: 300, Value: big.NewInt(1), Data: make([]byte, 60)},
	} {
		raw, _ := tx.Sign(key)
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		tx, _, err := DecodeTx(raw)
		if err != nil {
			return
		}
		r := rlpReader{rest: raw[1:]}
		if fields := tx.appendFields(nil); !bytes.HasPrefix(r.next(rlpList), fields) {
			t.Errorf("%x was accepted, and its fields have the encoding %x", raw, fields)
		}
	})
}
