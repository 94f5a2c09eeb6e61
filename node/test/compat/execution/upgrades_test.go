package execution

import (
	"fmt"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

func propose(version string) string { return `{"type":"propose_upgrade","version":"` + version + `"}` }

func initiate(version string) string {
	return `{"type":"initiate_upgrade","version":"` + version + `"}`
}

func activate(version string) string {
	return `{"type":"activate_upgrade","version":"` + version + `"}`
}

func confirm(version string, proposedAt int) string {
	return fmt.Sprintf(`{"type":"confirm_upgrade","version":"%s","proposed_at":%d}`, version, proposedAt)
}

// initiated returns the chain after the last block before version. The chain must need no confirmations.
func (c testChain) initiated(version string) testChain {
	c.t.Helper()
	return c.send(processor, propose(version)).prepared().send(processor, initiate(version)).prepared()
}

// upgrade returns the outcome of the first block of version.
func (c testChain) upgrade(version string) outcome {
	c.t.Helper()
	return c.initiated(version).send(processor, activate(version))
}

func upgradeCases(tr *transcript) {
	confirmationCases(tr)

	migrating := func(version, from string, migrate handler) chain.App {
		return chain.App{Version: version, Handlers: chain.Handlers{chain.OnMigrate(from, migrate)}}
	}
	c := newChain(tr.t, newSmallGenesis(),
		chain.App{Version: "1", Handlers: chain.Handlers{chain.OnTime("remind", func(*chain.Context, reminder) error { return nil })}},
		chain.App{Version: "2", Handlers: chain.Handlers{chain.On("new", func(*chain.Context, struct{}) error { return nil })}},
		migrating("context", "1", func(ctx *chain.Context) error {
			return observe(ctx, ctx.Sender(), ctx.Signers(), ctx.TxHash(), ctx.IdempotencyKey(), ctx.Height(), ctx.TimeMs())
		}),
		migrating("expensive", "1", spending(200_000)), migrating("fails", "1", fail), migrating("3", "2", succeed))
	const cancelUpgrade, newMessage = `{"type":"cancel_upgrade"}`, `{"type":"new"}`

	tr.check("propose from another account", c.send(alice, propose("2")))
	tr.check("propose the running version", c.send(processor, propose("1")))
	tr.check("propose an invalid name", c.send(processor, propose("not valid")))
	tr.check("propose with another message", c.send(processor, propose("2"), noop))
	tr.check("propose with force", c.send(processor, `{"type":"propose_upgrade","version":"2","force":true}`))
	tr.limit("propose a name of %d bytes", 64, func(n int) outcome { return c.send(processor, propose(text(n))) })
	tr.check("cancel without a proposal", c.send(processor, cancelUpgrade))
	tr.check("initiate without a proposal", c.send(processor, initiate("2")))
	tr.check("activate the running version", c.send(processor, activate("1")))

	proposed := tr.check("propose", c.send(processor, propose("2")))
	tr.check("replace the proposal", proposed.send(processor, propose("3")))
	tr.check("cancel", proposed.send(processor, cancelUpgrade))
	tr.check("cancel from another account", proposed.send(alice, cancelUpgrade))
	tr.check("initiate another version", proposed.send(processor, initiate("3")))
	tr.check("initiate from another account", proposed.send(alice, initiate("2")))
	tr.check("new message before the upgrade", proposed.send(alice, newMessage))
	last := proposed.tx(processor, initiate("2"))
	tr.check("transaction before initiate", proposed.build(proposed.tx(alice, noop), last))
	tr.check("transaction after initiate", proposed.forge(last, proposed.tx(alice, noop)))

	initiated := tr.check("initiate", proposed.build(last))
	first := initiated.tx(processor, activate("2"))
	tr.check("transaction before activate", initiated.forge(initiated.tx(alice, noop), first))
	tr.check("new message after activate", initiated.build(first, initiated.tx(alice, newMessage)))
	tr.check("activate another version", initiated.send(processor, activate("3")))
	tr.check("activate from another account", initiated.send(alice, activate("2")))
	upgraded := tr.check("activate", initiated.build(first))
	tr.check("activate twice in a block", initiated.forge(first, upgraded.tx(processor, activate("2"))))
	tr.check("propose an earlier version", upgraded.send(processor, propose("1")))
	tr.check("second upgrade", upgraded.upgrade("3"))

	tr.check("context of OnMigrate", c.upgrade("context"))
	tr.check("OnMigrate has no access limit", c.upgrade("expensive"))
	tr.check("OnMigrate fails", c.upgrade("fails"))
	tr.check("OnMigrate is for another version", c.upgrade("3"))
	tr.limit("OnMigrate emits %d bytes of events", 65_536, func(n int) outcome {
		return newChain(tr.t, newGenesis(), chain.App{Version: "1"}, migrating("2", "1", emit("note", n))).upgrade("2")
	})

	waiting := c.scheduled(succeed)
	tr.check("propose before a due message", waiting.forge(waiting.tx(processor, propose("2"))))
	waiting = proposed.scheduled(succeed)
	tr.check("cancel before a due message", waiting.forge(waiting.tx(processor, cancelUpgrade)))
	tr.check("initiate before a due message", waiting.forge(waiting.tx(processor, initiate("2"))))

	// The message becomes due in the last block of the old version, but waits until the new version is active.
	due := c.run(schedule(2*time.Second, c.define("timer", emit("note", 50)))).prepared().initiated("2")
	tr.check("due message waits for activate", due.build())
	tr.check("due message runs after activate", due.build(due.tx(processor, activate("2")), due.tx(alice, noop)))
	postponed := c.scheduled(fail).build().prepared().upgrade("2").prepared()
	retried := tr.check("upgrade retries a postponed message", postponed.build())
	tr.limit("upgrade resets the delay, after %d ms", 59_999, retried.afterMs)
	stranded := c.run(schedule(time.Hour, reminder{})).prepared().upgrade("2").prepared()
	tr.check("new version cannot decode a scheduled message", stranded.after(time.Hour).build().withoutHash())
}

func confirmationCases(tr *transcript) {
	signers := numberedWallets(4)
	listeners, approvers := signers[:2], signers[2:]
	g := newGenesis()
	g.Listeners, g.Approvers = signerSet(2, listeners...), signerSet(2, approvers...)
	c := newChain(tr.t, g)
	tr.check("confirm without a proposal", c.send(listeners[0], confirm("2", 1)))
	c = c.send(processor, propose("2")).prepared()
	tr.check("confirm another version", c.send(listeners[0], confirm("3", 1)))
	tr.check("confirm another height", c.send(listeners[0], confirm("2", 2)))
	tr.check("confirm from another account", c.send(processor, confirm("2", 1)))
	once := tr.check("confirm", c.send(listeners[0], confirm("2", 1)))
	tr.check("confirm twice", once.send(listeners[0], confirm("2", 1)))
	tr.check("new proposal drops the confirmations", once.send(processor, propose("2")))
	initiateAfter := func(confirming ...wallet) outcome {
		var txs []*block.Tx
		for _, w := range confirming {
			txs = append(txs, c.tx(w, confirm("2", 1)))
		}
		return c.build(append(txs, c.tx(processor, initiate("2")))...)
	}
	tr.check("initiate with 1 of 2 listeners and 1 of 2 approvers", initiateAfter(listeners[0], approvers[0]))
	tr.check("initiate with 2 of 2 listeners", initiateAfter(listeners...))
	tr.check("initiate with 2 of 2 approvers", initiateAfter(approvers...))

	first, second := c.tx(listeners[0], confirm("2", 1)), c.tx(listeners[1], confirm("2", 1))
	tr.check("two confirmations", c.build(first, second))
	tr.check("two confirmations in reverse order", c.build(second, first))

	forced := newChain(tr.t, g).send(processor, `{"type":"propose_upgrade","version":"2","force":true}`).prepared()
	last := forced.tx(processor, initiate("2"))
	tr.check("initiate a forced upgrade without confirmations", forced.build(last))
	tr.check("initiate a forced upgrade with 2 of 2 listeners", forced.build(first, second, last))
}

func rotationCases(tr *transcript) {
	roots, successor := numberedWallets(2), newWallet("successor")
	g := newGenesis()
	g.Root = signerSet(2, roots...)
	c := newChain(tr.t, g, chain.App{Version: "1", Loader: loader{}})
	grant := func(key wallet, serial uint64, by ...wallet) block.Grant {
		g := block.Grant{PublicKey: block.Key(key.id), Serial: serial}
		for _, w := range by {
			g.Sign(c.genesis, w.key)
		}
		return g
	}
	// message returns a rotation that takes effect in the next block of c. acceptedBy signs its acceptance.
	message := func(c testChain, g block.Grant, acceptedBy wallet) string {
		r := c.state.Signers().Accept(c.genesis, block.Rotation{Grant: g, From: c.state.Height() + 1, FoundedTerm: 2}, acceptedBy.key)
		var signatures []string
		for _, s := range g.Signatures {
			signatures = append(signatures, fmt.Sprintf(`{"public_key":"%s","signature":"%s"}`, s.PublicKey, s.Signature))
		}
		return fmt.Sprintf(`{"type":"rotate_processor","public_key":"%s","serial":%d,"from":%d,"founded":2,"acceptance":"%s","signatures":[%s]}`,
			g.PublicKey, g.Serial, r.From, r.Acceptance, strings.Join(signatures, ","))
	}
	rotate := func(c testChain, key wallet, serial uint64, by ...wallet) outcome {
		return c.send(key, message(c, grant(key, serial, by...), key))
	}

	valid := grant(successor, 0, processor)
	tr.check("rotation sent by the old key", c.send(processor, message(c, valid, successor)))
	tr.check("rotation accepted by another key", c.send(successor, message(c, valid, bob)))
	tr.check("rotation for another height", c.send(bob, noop).prepared().send(successor, message(c, valid, successor)))
	tr.check("rotation after another transaction", c.forge(c.tx(bob, noop), c.tx(successor, message(c, valid, successor))))
	tr.check("grant without signatures", rotate(c, successor, 0))
	tr.check("grant by a stranger", rotate(c, successor, 0, bob))
	tr.check("grant with an invalid signature", rotate(c, successor, 0, wallet{bob.key, processor.id}))
	tr.check("grant by the processor with a new serial", rotate(c, successor, 1, processor))
	tr.check("grant to a root key", rotate(c, roots[0], 0, processor))
	tr.check("grant by 1 of 2 root keys", rotate(c, successor, 1, roots[0]))
	twice := grant(successor, 1, roots[0])
	twice.Signatures = append(twice.Signatures, twice.Signatures...)
	tr.check("grant by one root key twice", c.send(successor, message(c, twice, successor)))
	tr.check("grant with a serial of 2^40", rotate(c, successor, 1<<40, roots...))
	tr.check("grant with a serial of 2^40+1", rotate(c, successor, 1<<40+1, roots...))

	rotated := tr.check("grant by the processor", rotate(c, successor, 0, processor))
	tr.check("old key proposes an upgrade", rotated.send(processor, propose("2")))
	tr.check("new key proposes an upgrade", rotated.send(successor, propose("2")))
	tr.check("grant by the old key", rotate(rotated, nobody, 0, processor))
	tr.check("grant to the old key", rotate(rotated, processor, 0, successor))
	tr.check("second rotation", rotate(rotated, nobody, 0, successor))
	byRoot := tr.check("grant by 2 of 2 root keys", rotate(c, successor, 5, roots...))
	tr.check("root grant with a lower serial", rotate(byRoot, nobody, 4, roots...))
	tr.check("root grant with the same serial", rotate(byRoot, nobody, 5, roots...))
	tr.check("root grant with a higher serial", rotate(byRoot, nobody, 6, roots...))

	due := c.scheduled(succeed)
	tr.check("rotation before a due message", due.forge(due.tx(successor, message(due, valid, successor))))

	// Only an account with a balance can change its keys.
	addsKey := func(w wallet) outcome {
		return rotated.run(mint(w.id, "native", "1")).prepared().send(w, addKey(bob.id))
	}
	tr.check("root key adds an account key", addsKey(roots[0]))
	tr.check("old key adds an account key", addsKey(processor))
	tr.check("new key adds an account key", addsKey(successor))

	respond := func(w wallet) outcome {
		tx := rotated.tx(alice, rotated.message("main", load("price")))
		responses := fmt.Sprintf(`{"type":"oracle_responses","tx":"%s","responses":[{"request":"price","response":"MjA="}]}`, tx.Hash())
		return rotated.forge(tx, w.sign(c.payload(w, "", responses)))
	}
	tr.check("old key signs oracle responses", respond(processor))
	tr.check("new key signs oracle responses", respond(successor))

	// Executing thousands of rotations would take too long, so these cases call the check that execution uses.
	nthRotation := func(g block.Grant) func(int) outcome {
		return func(n int) outcome {
			signers := c.state.Signers()
			signers.Rotations = make([]block.Rotation, n-1)
			signers.Rotations[n-2].PublicKey = block.Key(processor.id)
			return validity(signers.CheckGrant(c.genesis, &g))
		}
	}
	tr.limit("rotation %d, granted by the processor", 3840, nthRotation(valid))
	tr.limit("rotation %d, granted by the root keys", 4096, nthRotation(grant(successor, 1, roots...)))
}
