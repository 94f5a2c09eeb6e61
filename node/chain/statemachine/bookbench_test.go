package statemachine

import (
	"fmt"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// newBookingApp returns the first version of the tutorial's application.
func newBookingApp() chain.App {
	type booking struct {
		Owner chain.PublicKey `json:"owner"`
	}
	type book struct {
		Seat string `json:"seat"`
	}
	bookings := chain.NewMap[string, booking]("bookings")
	handlers := chain.Handlers{chain.Uses(bookings), chain.On("book", func(ctx *chain.Context, m book) error {
		_, taken, err := bookings.Get(ctx, m.Seat)
		if err != nil {
			return err
		}
		if taken {
			return chain.Reject("seat_taken", "seat %s is already booked", m.Seat)
		}
		if err := bookings.Set(ctx, m.Seat, booking{ctx.Sender()}); err != nil {
			return err
		}
		return ctx.Transfer(ctx.Sender(), chain.ModuleAccount("tickets", "till"), chain.NativeAsset,
			chain.NewAmount(30))
	})}
	return chain.App{Name: "tickets", Version: chain.LedgerVersion, Handlers: handlers}
}

// Each iteration executes a block of the tutorial's book messages, without verifying their signatures.
func BenchmarkBook(b *testing.B) {
	const earlierBlocks = 8
	ws := newWallets(benchTxs)
	e, next := newChain(b, testGenesis(ws), newBookingApp())
	var parent *State
	var blk *block.Block
	for nonce := range uint64(earlierBlocks + 1) {
		raw := make([]*block.Tx, len(ws))
		for i, w := range ws {
			raw[i] = w.messages(nonce, 0, fmt.Sprintf(`{"type":"book","seat":"%d-%d"}`, i, nonce))
		}
		parent = next
		blk, next, _ = mustBuild(b, e, parent, mustParse(b, e, raw...)...)
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := e.Replay(parent, blk); err != nil || len(blk.Txs) != benchTxs {
			b.Fatal(len(blk.Txs), err)
		}
	}
	reportTxs(b)
}
