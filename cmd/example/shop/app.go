// Package shop is a market. Accounts offer assets at a price, and others buy the cheapest offers.
package shop

import "github.com/baton-ha/baton/node/chain"

// App is the application.
type App struct {
	chain.Handlers
	chain.Queries
}

// New returns the application with its messages and queries.
func New() App {
	return App{chain.Handlers{
		chain.On("offer", offer),
		chain.On("buy", buy),
		chain.On("cancel", cancel),
		chain.OnTime("expire", expire),
		chain.Transfers(),
	}, chain.Queries{chain.OnQuery("offers", offers)}}
}

// EventTypes describes the events for clients.
func (App) EventTypes() []chain.EventType { return []chain.EventType{chain.Emits[Sold]("sold")} }

// Name returns "shop".
func (App) Name() string { return "shop" }

// CodeVersion returns the version of the rules in this package.
func (App) CodeVersion() string { return "shop-1" }

// Settings is the section "app" of genesis.json.
type Settings struct {
	// FeePercent is the part of each payment that goes to the market.
	FeePercent uint64 `json:"fee_percent,omitempty"`
}

// Genesis stores the settings.
func (App) Genesis(ctx *chain.Context, g *chain.Genesis) error {
	s, err := chain.ReadFields[Settings](g.AppFields())
	if err != nil {
		return err
	}
	return settings.Set(ctx, s)
}

// rank orders the lots of each asset, the cheapest first.
type rank struct {
	Asset string
	Price uint64
}

// The state. The key of a lot is its id, whose order is that of the offers.
var (
	settings = chain.NewValue[Settings]("settings")
	ids      = chain.NewCounter("ids")
	byPrice  = chain.NewIndex("price", func(_ string, l Lot) rank { return rank{l.Asset, l.Price} })
	lots     = chain.NewMap("lots", byPrice)
)
