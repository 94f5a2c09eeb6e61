package cli

import (
	"encoding/base64"
	"math/rand/v2"

	"github.com/baton-ha/baton/node/chain"
)

// fillRows gives Count rows, starting with First, new random values of Bytes bytes. If Bytes is 0, it deletes them.
type fillRows struct {
	First uint64 `json:"first"`
	Count uint64 `json:"count"`
	Bytes uint64 `json:"bytes"`
}

// newRowsApp returns an application whose state grows and shrinks by many bytes per transaction.
func newRowsApp() chain.App {
	rows := chain.NewMap[uint64, string]("rows")
	fill := func(ctx *chain.Context, m fillRows) (err error) {
		random, value := rand.NewChaCha8(ctx.TxHash()), make([]byte, m.Bytes*3/4)
		for key := m.First; key < m.First+m.Count && err == nil; key++ {
			_, _ = random.Read(value) // never fails
			if m.Bytes == 0 {
				err = rows.Delete(ctx, key)
			} else {
				err = rows.Set(ctx, key, base64.StdEncoding.EncodeToString(value))
			}
		}
		return err
	}
	return chain.App{Name: "rows", Version: "rows-1", Handlers: chain.Handlers{chain.Uses(rows), chain.On("fill", fill)}}
}
