package evm

import (
	"testing"

	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// FuzzResponse decodes arbitrary provider responses.
func FuzzResponse(f *testing.F) {
	f.Add(
		[]byte(
			`{"jsonrpc":"2.0","id":1,"result":[{"address":"0x0000000000000000000000000000000000000001",` +
				`"topics":["0x01"],"data":"0x","blockNumber":"0x1"}]}`))
	f.Add([]byte(`{"id":1,"error":{"code":3,"message":"execution reverted","data":"0x4e487b71"}}`))
	f.Add([]byte(`{"id":1,"result":null}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var logs []ethwire.Log
		var number ethwire.Quantity
		var b block
		for _, result := range []any{&logs, &number, &b} {
			if err := decodeResponse(text, 200, 1, result); err != nil && len(err.Error()) > 2*len(text)+1000 {
				t.Errorf("an error of %d bytes", len(err.Error()))
			}
		}
	})
}
