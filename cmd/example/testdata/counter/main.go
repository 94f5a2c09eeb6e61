// Command counter stands in for a third-party application. It is a separate Go module, so it can import only baton's
// public packages.
package main

import (
	"encoding/binary"
	"net/url"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

type app struct{ chain.Handlers }

func newApp() app { return app{chain.Handlers{chain.On("add", add)}} }

func (app) Name() string                                 { return "counter" }
func (app) CodeVersion() string                          { return "counter-1" }
func (app) Genesis(*chain.Context, *chain.Genesis) error { return nil }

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

func (app) Query(r chain.Reader, _ string, _ url.Values) (any, error) { return total(r) }

func main() { cli.Main("counter", newApp()) }
