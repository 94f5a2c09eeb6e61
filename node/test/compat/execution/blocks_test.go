package execution

import (
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

func blockCases(tr *transcript) {
	c := newChain(tr.t, newGenesis())
	tx := c.tx(alice, c.message("main", emit("note", 50)))
	parsed, err := c.leader.Parse(tx)
	must(tr.t, err)
	valid, _, _ := c.propose([]*statemachine.Tx{parsed})
	apply := func(b *block.Block) outcome {
		_, err := c.follower.Apply(c.state, b)
		return validity(err)
	}
	edit := func(name string, change func(h *block.Header)) {
		h := valid.Header
		change(&h)
		tr.check("header with "+name, apply(block.New(h, valid.Txs)))
	}
	edit("another proposer and term", func(h *block.Header) { h.Proposer, h.Term = "", 0 })
	edit("another chain ID", func(h *block.Header) { h.ChainID = "other" })
	edit("another genesis hash", func(h *block.Header) { h.Genesis[0]++ })
	edit("another height", func(h *block.Header) { h.Height++ })
	edit("another parent", func(h *block.Header) { h.Parent[0]++ })
	edit("another version", func(h *block.Header) { h.ChainVersion = "2" })
	edit("another state root", func(h *block.Header) { h.StateRoot[0]++ })
	edit("another events hash", func(h *block.Header) { h.EventsHash[0]++ })
	edit("another events height", func(h *block.Header) { h.EventsHeight++ })
	edit("no events", func(h *block.Header) { h.EventsHeight, h.EventsHash = 0, block.Hash{} })
	edit("the parent's time", func(h *block.Header) { h.TimeMs = c.state.TimeMs() })
	edit("a time before the parent's", func(h *block.Header) { h.TimeMs = c.state.TimeMs() - 1 })
	empty := c.nextHeader()
	empty.StateRoot = c.state.Root()
	tr.check("block without transactions", apply(block.New(empty, nil)))
	wrongRoot := block.New(valid.Header, valid.Txs)
	wrongRoot.Header.TxRoot[0]++
	tr.check("header with another transaction root", apply(wrongRoot))

	tr.limit("proposer of %d bytes", 256, func(n int) outcome {
		h := valid.Header
		h.Proposer = text(n)
		_, err := block.DecodeHeader(h.Encode())
		return validity(err)
	})
	// Executing the largest blocks would take too long, so these cases only decode their size.
	tr.limit("header with %d transactions", 65_536, func(n int) outcome {
		h := valid.Header
		h.TxCount = uint32(n)
		_, err := block.DecodeHeader(h.Encode())
		return validity(err)
	})
	tr.limit("block of %d bytes", 8_388_608, func(n int) outcome {
		c.define("main", succeed)
		var txs []*block.Tx
		left := n - (valid.Size() - tx.Size())
		for _, w := range numberedWallets(8) {
			const message = `{"type":"call","name":"main","pad":"%s"}`
			pad := min(left, 1_048_576) - c.tx(w, fmt.Sprintf(message, "")).Size()
			txs = append(txs, c.tx(w, fmt.Sprintf(message, text(pad))))
			left -= txs[len(txs)-1].Size()
		}
		return c.build(txs...)
	})
}

// genesisCases covers block 0. A release that rejects or hashes a genesis file differently cannot run its chain.
func genesisCases(tr *transcript) {
	app := chain.App{Version: "1"}
	start := func(change func(g *chain.Genesis)) outcome {
		g := newGenesis()
		change(g)
		c, err := startChain(tr.t, g, app)
		o := validity(err)
		if err == nil {
			o.hash = shortHash(c.genesis)
		}
		return o
	}
	signers := func(n int) chain.SignerSet { return signerSet(1, numberedWallets(n)...) }
	assets := func(g *chain.Genesis, n, perAccount int) {
		clear(g.Balances)
		for i, w := range numberedWallets((n + perAccount - 1) / perAccount) {
			g.Balances[w.id] = map[string]chain.Amount{}
			for asset := i * perAccount; asset < min(n, (i+1)*perAccount); asset++ {
				g.Balances[w.id][fmt.Sprint(asset)] = chain.NewAmount(1)
			}
		}
	}
	limit := func(format string, n int, change func(g *chain.Genesis, n int)) {
		tr.limit(format, n, func(n int) outcome { return start(func(g *chain.Genesis) { change(g, n) }) })
	}

	tr.check("plain genesis", start(func(*chain.Genesis) {}))
	tr.check("signer sets", start(func(g *chain.Genesis) {
		wallets := numberedWallets(6)
		slices.Reverse(wallets)
		g.Listeners, g.Approvers, g.Root = signerSet(1, wallets[:2]...), signerSet(2, wallets[2:4]...), signerSet(2, wallets[4:]...)
	}))
	tr.check("balance of an unsafe key", start(func(g *chain.Genesis) { g.Balances[unsafeKey] = g.Balances[bob.id] }))
	tr.check("supply above 2^256-1", start(func(g *chain.Genesis) { g.Balances[bob.id]["gold"] = amount(maxAmount) }))
	tr.check("app section that nothing reads", start(func(g *chain.Genesis) { g.App = []byte(`{"a":1}`) }))
	limit("chain_id of %d bytes", 64, func(g *chain.Genesis, n int) { g.ChainID = text(n) })
	created := func(g *chain.Genesis, year int) { g.Created = time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
	limit("created in %d", 1969, created)
	limit("created in %d", 9999, created)
	limit("tx_accesses of %d", 10_000_000, func(g *chain.Genesis, n int) { g.TxAccesses = uint64(n) })
	limit("%d listeners", 1024, func(g *chain.Genesis, n int) { g.Listeners = signers(n) })
	limit("%d root keys", 16, func(g *chain.Genesis, n int) { g.Root = signers(n) })
	limit("quorum of %d with 2 keys", 2, func(g *chain.Genesis, n int) { g.Approvers = signerSet(n, alice, bob) })
	limit("account with %d assets", 10_694, func(g *chain.Genesis, n int) { assets(g, n, n) })
	tr.limit("%d assets", 65_535, func(n int) outcome {
		g := newGenesis()
		assets(g, n-1, 10_000) // the native asset always exists
		return validity(g.Validate())
	})

	app.Genesis = func(ctx *chain.Context, g *chain.Genesis) error {
		return observe(ctx, g.AppFields().String("b"), g.AppFields().Uint64("a"), ctx.Sender(), ctx.Height(), ctx.TimeMs())
	}
	tr.check("app section", start(func(g *chain.Genesis) { g.App = []byte(`{ "b": "\u00e9\n", "a": 1 }`) }))
	limit("app section of %d bytes", 1_048_576, func(g *chain.Genesis, n int) {
		g.App = []byte(`{"a":1,"b":"` + text(n-len(`{"a":1,"b":""}`)) + `"}`)
	})
	withEffects := all(mint(bob.id, "silver", "5"), schedule(time.Second, call{Name: "timer"}), spending(200_000))
	app.Genesis = func(ctx *chain.Context, _ *chain.Genesis) error { return withEffects(ctx) }
	tr.check("Genesis mints, schedules and has no access limit", start(func(*chain.Genesis) {}))
}
