// Package chain parses and executes transactions, builds blocks, and executes the blocks of other nodes.
//
// The package is pure: it has no clock and no memory of the chain, and its only I/O is reading state nodes. Equal
// arguments give equal results on every node. An application needs [App] and [Context]; the node calls [Executor].
//
// An App has a function for each type of message. Everything else is optional:
//
//	type App struct{ chain.Handlers }
//
//	func New() App { return App{chain.Handlers{chain.On("buy", buy)}} }
//	func (App) Name() string                                     { return "shop" }
//	func (App) CodeVersion() string                              { return "shop-1" }
//	func (App) Genesis(ctx *chain.Context, g *chain.Genesis) error { return nil }
//
//	type Buy struct {
//		Item  string       `json:"item"`
//		Price chain.Amount `json:"price"`
//	}
//
//	func buy(ctx *chain.Context, m Buy) error {
//		if err := ctx.Transfer(ctx.Sender(), chain.ModuleAccount("shop", "till"), "native", m.Price); err != nil {
//			return err
//		}
//		return ctx.Set([]byte("owner/"+m.Item), []byte(ctx.Sender().String()))
//	}
//
//	wanted                                     use
//	typed state, indexes, pages                [Map], [Index], [Value], [Counter], listed in [Uses]
//	state as bytes, in byte order              [Context] Get, Set, Delete, Range, RangeBack
//	assets; an escrow; payments of users       [Context] Transfer, Mint, Burn; [ModuleAccount]; [Transfers]
//	an error with a code for programs          [Reject], [RejectForNow]
//	rolling back part of a handler's work      [Context.Try]
//	a fee, a list of accounts, a pause         [OnAdmit]
//	scheduled messages                         [Context.At] with [OnTime]
//	another form of the state in a new version [OnMigrate]; for many entries [MovedMap]
//	what happened, for clients                 [Context] Emit: receipts, and GET /v1/events?type=…&account=…
//	settings in the genesis file               [Genesis.AppFields] with [ReadFields]
//	GET /v1/app/… on every node                [Queries], or any [Querier]
//	types for clients in other languages       [Handlers], [Queries] and [Emitter]
//	data from outside, such as a price         [Context.Load] with [Loader]
//	a withdrawal to Ethereum                   package node/modules/bridge/ledger
//	work beside the chain; tests               node.Worker; package node/apptest
//
// An [App] must be deterministic: see node/docs/APPLICATION-FAULTS.md. cmd/example has a whole application.
// FORMAT.md has the payloads, the chain's own messages and the bytes of the state, and PROTOCOL.md the rules.
//
// # Compatibility
//
// 0.1.x keeps the names that node/docs/COMPATIBILITY.md lists. All others, such as Executor and State, belong to the
// engine and may change in any release.
package chain
