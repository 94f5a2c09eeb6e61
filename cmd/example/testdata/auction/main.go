// Command auction is an auction house with escrow, built as a separate Go module. Version 2 stores the auctions under
// different keys, which exercises a state migration.
package main

import (
	"errors"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli"
)

// Open is the message that starts an auction for an asset.
type Open struct {
	Asset string       `json:"asset"`
	Count chain.Amount `json:"count"`
	End   time.Time    `json:"end"`
}

// Bid is the message that places a bid. The price is paid into escrow, and the previous bid is refunded.
type Bid struct {
	ID    uint64       `json:"id"`
	Price chain.Amount `json:"price"`
}

// Close is the scheduled message that settles an auction when it ends.
type Close struct {
	ID uint64 `json:"id"`
}

// Auction is the state of one auction. Until the first bid, Bidder is the seller.
type Auction struct {
	Open
	Seller, Bidder chain.PublicKey
	Price          chain.Amount
	Closed         time.Time `json:",omitzero"`
}

// newest is the auction key in version 2. It sorts the most recent auction first.
type newest struct {
	ID uint64 `order:"desc"`
}

var (
	escrow  = chain.ModuleAccount("auction", "escrow")
	ids     = chain.NewCounter("ids")
	first   = chain.NewMap[uint64, Auction]("auctions")
	byPrice = chain.NewIndex("price", func(_ newest, a Auction) chain.Amount { return a.Price })
	second  = chain.MovedMap("auctions-2", first,
		func(id uint64, a Auction) (newest, Auction) { return newest{id}, a },
		func(key newest) (uint64, bool) { return key.ID, true }, byPrice)
)

// house implements one version of the application. K is the type of that version's auction keys.
type house[K any] struct {
	auctions *chain.Map[K, Auction]
	key      func(id uint64) K
}

func newApp[K any](version string, auctions *chain.Map[K, Auction], key func(uint64) K) chain.App {
	h := house[K]{auctions: auctions, key: key}
	return chain.App{
		Name: "auction", Version: version,
		Handlers: chain.Handlers{
			chain.Uses(ids, auctions), chain.On("open", h.open), chain.On("bid", h.bid), chain.OnTime("close", h.close),
		},
		Queries: chain.Queries{chain.OnQuery("all", h.all)},
	}
}

func v1() chain.App { return newApp("auction-1", first, func(id uint64) uint64 { return id }) }

func v2() chain.App {
	app := newApp("auction-2", second, func(id uint64) newest { return newest{id} })
	app.Queries = append(app.Queries, chain.OnQuery("dearest", byHighestPrice))
	return app
}

func (h house[K]) open(ctx *chain.Context, m Open) error {
	id, err := ids.Next(ctx)
	if err != nil {
		return err
	}
	_, err = ctx.Schedule(m.End, Close{id})
	return errors.Join(err, ctx.Transfer(ctx.Sender(), escrow, m.Asset, m.Count),
		h.auctions.Set(ctx, h.key(id), Auction{Open: m, Seller: ctx.Sender(), Bidder: ctx.Sender()}))
}

func (h house[K]) bid(ctx *chain.Context, m Bid) error {
	a, _, err := h.auctions.Get(ctx, h.key(m.ID))
	switch {
	case err != nil:
		return err
	case !ctx.Time().Before(a.End):
		return errors.New("no such auction is open")
	case m.Price.Cmp(a.Price) <= 0:
		return errors.New("the bid is too low")
	}
	err = errors.Join(ctx.Transfer(escrow, a.Bidder, chain.NativeAsset, a.Price),
		ctx.Transfer(ctx.Sender(), escrow, chain.NativeAsset, m.Price))
	a.Bidder = ctx.Sender()
	a.Price = m.Price
	return errors.Join(err, h.auctions.Set(ctx, h.key(m.ID), a))
}

func (h house[K]) close(ctx *chain.Context, m Close) error {
	a, _, err := h.auctions.Get(ctx, h.key(m.ID))
	if err != nil {
		return err
	}
	a.Closed = ctx.Time()
	return errors.Join(ctx.Transfer(escrow, a.Seller, chain.NativeAsset, a.Price),
		ctx.Transfer(escrow, a.Bidder, a.Asset, a.Count), h.auctions.Set(ctx, h.key(m.ID), a))
}

type pageQuery struct {
	After string `json:"after,omitempty"`
}

// all returns a page of all auctions.
func (h house[K]) all(r chain.Reader, q pageQuery) (chain.Page[K, Auction], error) {
	return h.auctions.Page(r, chain.All(), q.After, 100)
}

// byHighestPrice returns a page of all auctions, sorted by price, highest first. It requires version 2.
func byHighestPrice(r chain.Reader, q pageQuery) (chain.Page[newest, Auction], error) {
	return byPrice.Page(r, chain.All().Reverse(), q.After, 100)
}

func main() { cli.Main("auction", v2(), v1()) }
