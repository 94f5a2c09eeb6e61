package shop

import "github.com/baton-ha/baton/node/chain"

// Second is version 2: the market takes no fee any more.
type Second struct{ App }

// V2 returns version 2 of the application.
func V2() Second { return Second{New()} }

// CodeVersion returns the version of the rules.
func (Second) CodeVersion() string { return "shop-2" }

// Migrate changes the state before the first block of this version.
func (Second) Migrate(ctx *chain.Context, _ string) error { return settings.Set(ctx, Settings{}) }
