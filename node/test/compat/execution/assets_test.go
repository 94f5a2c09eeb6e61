package execution

import (
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

func amount(decimal string) chain.Amount {
	a, err := chain.ParseAmount(decimal)
	if err != nil {
		panic(err)
	}
	return a
}

func transfer(from, to chain.PublicKey, asset string, n int) handler {
	return func(ctx *chain.Context) error { return ctx.Transfer(from, to, asset, chain.NewAmount(uint64(n))) }
}

func payFee(from, to chain.PublicKey, asset string, n int) handler {
	return func(ctx *chain.Context) error { return ctx.PayFee(from, to, asset, chain.NewAmount(uint64(n))) }
}

func mint(to chain.PublicKey, asset, decimal string) handler {
	return func(ctx *chain.Context) error { return ctx.Mint(to, asset, amount(decimal)) }
}

func burn(from chain.PublicKey, asset string, n int) handler {
	return func(ctx *chain.Context) error { return ctx.Burn(from, asset, chain.NewAmount(uint64(n))) }
}

func assetCases(tr *transcript) {
	c := newChain(tr.t, newGenesis())
	run := func(name string, steps ...handler) { tr.check(name, c.run(all(steps...))) }
	observeAsset := func(asset string) handler {
		return func(ctx *chain.Context) error {
			balance, err := ctx.Balance(alice.id, asset)
			if err != nil {
				return err
			}
			supply, exists, err := ctx.Supply(asset)
			if err != nil {
				return err
			}
			return observe(ctx, balance, supply, exists)
		}
	}

	tr.limit("transfer %d of 50", 50, func(n int) outcome { return c.run(transfer(alice.id, bob.id, "gold", n)) })
	tr.limit("transfer %d of 50 to oneself", 50, func(n int) outcome { return c.run(transfer(alice.id, alice.id, "gold", n)) })
	tr.limit("pay a fee of %d of 50", 50, func(n int) outcome { return c.run(payFee(alice.id, bob.id, "gold", n)) })
	tr.limit("burn %d of 50", 50, func(n int) outcome { return c.run(burn(alice.id, "gold", n)) })
	run("transfer from an account other than the sender", transfer(bob.id, nobody.id, "native", 1))
	run("transfer to a module account", transfer(alice.id, chain.ModuleAccount("test", "escrow"), "gold", 1))
	run("transfer to a key off the curve", transfer(alice.id, offCurveKey, "gold", 1))
	run("transfer to an unsafe key", transfer(alice.id, unsafeKey, "gold", 1))
	run("transfer nothing", transfer(alice.id, nobody.id, "gold", 0))
	run("transfer nothing of an unknown asset", transfer(alice.id, bob.id, "silver", 0))
	run("burn nothing", burn(nobody.id, "gold", 0))
	run("burn an unknown asset", burn(alice.id, "silver", 0))
	run("burnt asset still exists", burn(alice.id, "gold", 50), observeAsset("gold"))
	run("mint an existing asset", mint(alice.id, "gold", "7"), observeAsset("gold"))
	run("mint nothing of an existing asset", mint(nobody.id, "gold", "0"))
	run("mint nothing of a new asset", mint(nobody.id, "silver", "0"), observeAsset("silver"))
	run("mint to an unsafe key", mint(unsafeKey, "gold", "1"))
	run("supply of 2^256-1", mint(alice.id, "silver", maxAmount))
	run("supply of 2^256", mint(alice.id, "silver", maxAmount), mint(bob.id, "silver", "1"))
	run("read an unknown asset", observeAsset("silver"))
	run("read an asset with an invalid name", observeAsset("not valid"))
	run("arithmetic", func(ctx *chain.Context) error {
		largest, seven := amount(maxAmount), amount("7")
		result := func(a chain.Amount, ok bool) string { return fmt.Sprintf("%s %t", a, ok) }
		return observe(ctx, result(largest.Add(seven)), result(seven.Sub(largest)), result(seven.MulDiv(2, 3)),
			result(largest.MulDiv(3, 3)), result(largest.MulDiv(3, 2)), result(seven.MulDiv(1, 0)), seven.Cmp(largest))
	})
	run("accounts that somebody can own", func(ctx *chain.Context) error {
		var owned []bool
		for _, k := range []chain.PublicKey{bob.id, unsafeKey, offCurveKey, {12: 1, 31: 1}, chain.ModuleAccount("test", "escrow")} {
			owned = append(owned, k.CheckOwner() == nil)
		}
		return observe(ctx, owned)
	})
	run("asset without a name", mint(alice.id, "", "1"))
	tr.limit("asset name of %d bytes", 64, func(n int) outcome { return c.run(mint(alice.id, text(n), "1")) })
	run("characters of an asset name", func(ctx *chain.Context) error {
		var accepted []byte
		for b := range 256 {
			if mint(alice.id, string([]byte{byte(b)}), "1")(ctx) == nil {
				accepted = append(accepted, byte(b))
			}
		}
		return observe(ctx, accepted)
	})
}

// ledgerCases covers the stock application.
func ledgerCases(tr *transcript) {
	pay := func(to chain.PublicKey, asset string, amount any) string {
		return fmt.Sprintf(`{"type":"transfer","to":"%s","asset":"%s","amount":"%v"}`, to, asset, amount)
	}
	for _, app := range []struct {
		name string
		chain.App
	}{
		{"Ledger", chain.Ledger()},
		{"Transfers", chain.App{Version: "1", Handlers: chain.Handlers{chain.Transfers()}}},
	} {
		c := newChain(tr.t, newGenesis(), app.App)
		send := func(name string, messages ...string) { tr.check(app.name+": "+name, c.send(bob, messages...)) }
		tr.limit(app.name+": transfer %d of 1000", 1000, func(n int) outcome { return c.send(bob, pay(nobody.id, "native", n)) })
		send("transfer to oneself", pay(bob.id, "native", 1))
		send("transfer nothing", pay(alice.id, "native", 0))
		send("transfer 2^256-1", pay(alice.id, "native", maxAmount))
		send("transfer 2^256", pay(alice.id, "native", tooLargeAmount))
		send("transfer to an unsafe key", pay(unsafeKey, "native", 1))
		send("asset name of 64 bytes", pay(alice.id, text(64), 1))
		send("asset name of 65 bytes", pay(alice.id, text(65), 1))
		send("two transfers", pay(alice.id, "native", 600), pay(nobody.id, "native", 400))
		send("second transfer overspends", pay(alice.id, "native", 600), pay(nobody.id, "native", 401))
		tr.check(app.name+": spend a payment from the same block",
			c.build(c.tx(bob, pay(nobody.id, "native", 5)), c.tx(nobody, pay(alice.id, "native", 5))))
	}

	// The executor preloads the accounts of a large block, and parses its transactions in parallel.
	c := newChain(tr.t, newGenesis(), chain.Ledger())
	var relay []*block.Tx
	from := bob
	for i, to := range numberedWallets(300) {
		relay = append(relay, c.tx(from, pay(to.id, "native", 1000-i)))
		from = to
	}
	tr.check("300 accounts pass on a payment", c.build(relay...))

	withFee := func(section string) testChain {
		g := newGenesis()
		g.App = []byte(section)
		return newChain(tr.t, g, chain.Ledger())
	}
	c = withFee(`{"fee":"600"}`)
	tr.limit("fee of 600 and transfer of %d from 1000", 400, func(n int) outcome { return c.send(bob, pay(alice.id, "native", n)) })
	tr.check("fee for a no-op", c.send(bob, noop))
	tr.check("fee for a new key", c.send(bob, addKey(alice.id)))
	tr.check("no fee for an upgrade message", c.send(processor, propose("2")))
	tr.check("fee takes the whole balance", withFee(`{"fee":"1000"}`).send(bob, noop))
	tr.check("fee_to receives the fee", withFee(fmt.Sprintf(`{"fee":"1","fee_to":"%s"}`, nobody.id)).send(bob, noop))
	ofSize := func(c testChain, n int) outcome {
		messages := list(noop, 50)
		size := len(c.payload(bob, `,"salt":""`, messages))
		return c.sendWith(bob, `,"salt":"`+text(n-size)+`"`, messages)
	}
	tr.limit("fee of 600 per KiB from 1000 for %d bytes", 1024, func(n int) outcome { return ofSize(c, n) })
	tr.limit("fee of 2^256-1 per KiB for %d bytes", 1024, func(n int) outcome { return ofSize(withFee(`{"fee":"`+maxAmount+`"}`), n) })
}
