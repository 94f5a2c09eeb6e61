package ethwire_test

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"math/big"
	"testing"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

func key(tb testing.TB, b byte) *ethkey.PrivateKey {
	tb.Helper()
	k, err := ethkey.NewPrivateKey(bytes.Repeat([]byte{b}, 32))
	if err != nil {
		tb.Fatal(err)
	}
	return k
}

func TestTransaction(t *testing.T) {
	to := ethsig.Address{1, 2, 3}
	for name, tx := range map[string]ethwire.Tx{
		"payment":  {ChainID: 1, Nonce: 7, Tip: 1, MaxFee: 1 << 40, Gas: 21000, To: &to, Value: big.NewInt(5)},
		"creation": {ChainID: 1337, Value: new(big.Int), Data: bytes.Repeat([]byte{0xab}, 70_000)},
		"one byte": {
			ChainID: 0x80, Nonce: 0x7f, To: &to, Value: new(big.Int).Lsh(big.NewInt(1), 255),
			Data: []byte{0x7f},
		},
		"short":     {ChainID: 5, To: &to, Value: new(big.Int), Data: make([]byte, 55)},
		"not short": {ChainID: 5, To: &to, Value: new(big.Int), Data: make([]byte, 56)},
	} {
		raw, hash := tx.Sign(key(t, 3))
		got, sender, err := ethwire.DecodeTx(raw)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if sender != key(t, 3).Address() {
			t.Errorf("%s: sender %s", name, sender)
		}
		again, hash2 := got.Sign(key(t, 3))
		if !bytes.Equal(raw, again) || hash != hash2 {
			t.Errorf("%s: decoded to %+v", name, got)
		}
	}
}

// The test vector is a common example in descriptions of CREATE. The tests in node/test/bridge/evmtest
// compare more cases against go-ethereum.
func TestContractAddress(t *testing.T) {
	sender, err := ethsig.ParseAddress("0x6ac7ea33f8831ea9dcc53393aaa88b25a785dbf0")
	if err != nil {
		t.Fatal(err)
	}
	if got, want := ethwire.ContractAddress(sender, 0).String(),
		"0xcd234a471b72ba2f1ccf0a70fcaba648a5eecd8d"; !bytes.EqualFold([]byte(got), []byte(want)) {
		t.Errorf("contract address %s, want %s", got, want)
	}
}

func TestJSON(t *testing.T) {
	var v struct {
		Q ethwire.Quantity
		D ethwire.Data
		H ethwire.Hash
	}
	text := `{"Q":"0x1f","D":"0x00ff","H":"0x` + hex.EncodeToString(bytes.Repeat([]byte{7}, 32)) + `"}`
	if err := json.Unmarshal([]byte(text), &v); err != nil || v.Q != 31 || !bytes.Equal(v.D, []byte{0, 255}) ||
		v.H[31] != 7 {
		t.Fatalf("%+v, %v", v, err)
	}
	if got, err := json.Marshal(v); err != nil || string(got) != text {
		t.Errorf("%s, %v", got, err)
	}
	for _, bad := range []string{
		`{"Q":"31"}`, `{"Q":"0x"}`, `{"Q":"0x10000000000000000"}`, `{"Q":31}`, `{"Q":"0x-1"}`,
		`{"D":"0x1"}`, `{"D":"00"}`, `{"H":"0x00"}`,
	} {
		if json.Unmarshal([]byte(bad), &v) == nil {
			t.Errorf("%s was accepted", bad)
		}
	}
}
