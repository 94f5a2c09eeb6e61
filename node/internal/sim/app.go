package sim

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/chain"
)

// app is the default application of the simulated chains. It supports payments, "note" messages, which make
// transactions and the state large, and "mark" messages, which emit an event. All its versions handle messages
// identically.
type app struct {
	chain.Handlers
	version string
}

// firstVersion is the application version in the genesis file.
const firstVersion = "sim-1"

func versionName(number int) string { return fmt.Sprintf("sim-%d", number) }

type note struct {
	Text string `json:"text"`
}

// entryBytes is the maximum size of one state entry. Longer notes are split across several entries.
const entryBytes = 1000

// newApp returns version "sim-<number>" of the application, with a migration from every earlier version.
func newApp(number int) app {
	version := versionName(number)
	a := app{version: version, Handlers: chain.Handlers{
		chain.Transfers(),
		chain.On("mark", func(ctx *chain.Context, _ struct{}) error { return ctx.Emit("marked", nil) }),
		chain.On("note", func(ctx *chain.Context, n note) error {
			for i, part := range slices.Collect(slices.Chunk([]byte(n.Text), entryBytes)) {
				if err := ctx.Set(fmt.Appendf(nil, "note %d/%d", ctx.Height(), i), part); err != nil {
					return err
				}
			}
			return nil
		}),
	}}
	for earlier := 1; earlier < number; earlier++ {
		from := versionName(earlier)
		a.Handlers = append(a.Handlers, chain.OnMigrate(from, func(ctx *chain.Context) error {
			return ctx.Set([]byte("version before "+version), []byte(from))
		}))
	}
	return a
}

func (app) Name() string                                 { return "sim" }
func (a app) CodeVersion() string                        { return a.version }
func (app) Genesis(*chain.Context, *chain.Genesis) error { return nil }
