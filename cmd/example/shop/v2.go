package shop

import "github.com/baton-ha/baton/node/chain"

// Second is version 2: the market takes no fee any more.
type Second struct{ App }

// V2 returns version 2 of the application.
func V2() Second {
	app := New()
	app.Handlers = append(app.Handlers, chain.OnMigrate("shop-1", dropFees))
	return Second{app}
}

// CodeVersion returns the version of the rules.
func (Second) CodeVersion() string { return "shop-2" }

// dropFees runs once, in the first block of this version.
func dropFees(ctx *chain.Context) error { return settings.Set(ctx, Settings{}) }
