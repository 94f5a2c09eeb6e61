package sim

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/chain"
)

// appName is the name of the default application.
const appName = "sim"

// firstVersion is the application version in the genesis file.
const firstVersion = "sim-1"

func versionName(number int) string { return fmt.Sprintf("sim-%d", number) }

type note struct {
	Text string `json:"text"`
}

// entryBytes is the maximum size of one state entry. Longer notes are split across several entries.
const entryBytes = 1000

// newApp returns version "sim-<number>" of the default application of the simulated chains, with a migration from every
// earlier version. It supports payments, "note" messages, which make transactions and the state large, and "mark"
// messages, which emit an event. All its versions handle messages identically.
func newApp(number int) chain.App {
	version := versionName(number)
	a := chain.App{Name: appName, Version: version, Handlers: chain.Handlers{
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

// withHook returns a copy of a that calls hook before each transaction.
func withHook(a chain.App, hook func(*chain.Context, chain.TxInfo) error) chain.App {
	a.Handlers = append(slices.Clone(a.Handlers), chain.OnAdmit(hook))
	return a
}
