// Command counter stands in for a third-party application. It is a separate Go module, so it can import only baton's
// public packages.
package main

import (
	"encoding/binary"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

func newApp() chain.App {
	sum := func(r chain.Reader, _ struct{}) (uint64, error) { return total(r) }
	return chain.App{
		Name: "counter", Version: "counter-1",
		Handlers: chain.Handlers{chain.On("add", add)},
		Queries:  chain.Queries{chain.OnQuery("sum", sum)},
	}
}

type addMessage struct {
	Number uint32 `json:"number"`
}

func add(ctx *chain.Context, m addMessage) error {
	sum, err := total(ctx)
	if err != nil {
		return err
	}
	return ctx.Set([]byte("sum"), binary.BigEndian.AppendUint64(nil, sum+uint64(m.Number)))
}

func total(r chain.Reader) (uint64, error) {
	value, ok, err := r.Get([]byte("sum"))
	if err != nil || !ok {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

func main() { cli.Main("counter", newApp()) }
