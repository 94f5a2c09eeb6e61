package execution

import (
	"cmp"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
)

// meter measures access charges by their only effect on the chain: whether a transaction exceeds its limit.
type meter struct {
	tr    *transcript
	chain testChain
	limit int       // the chain's tx_accesses
	first *block.Tx // if not nil, it precedes the measured transaction in its block
}

// smallLimit is the tx_accesses of the chains that do not need the default, which takes longer to reach.
const smallLimit = 1000

func newSmallGenesis() *chain.Genesis {
	g := newGenesis()
	g.TxAccesses = smallLimit
	return g
}

// charge checks that steps succeed with cost accesses left, and fail with one fewer. They run last, so that they must
// enforce the limit themselves. The sender holds no assets.
func (m meter) charge(name string, cost int, steps ...handler) {
	m.tr.t.Helper()
	withBudget := func(left int) (string, outcome) {
		txs := []*block.Tx{m.chain.tx(nobody, m.chain.message("main", func(ctx *chain.Context) error {
			return cmp.Or(spend(ctx, m.limit-left), all(steps...)(ctx))
		}))}
		if m.first != nil {
			txs = []*block.Tx{m.first, txs[0]}
		}
		return fmt.Sprintf("%s, with %d accesses left", name, left), m.chain.build(txs...)
	}
	enoughName, enough := withBudget(cost)
	shortName, short := withBudget(cost - 1)
	m.tr.checkPair(enoughName, enough, shortName, short)
}

// spending returns a handler that makes n state accesses.
func spending(n int) handler {
	return func(ctx *chain.Context) error { return spend(ctx, n) }
}

func balance(of chain.PublicKey) handler {
	return func(ctx *chain.Context) error {
		_, err := ctx.Balance(of, "native")
		return err
	}
}

func accessCases(tr *transcript) {
	standard := newChain(tr.t, newGenesis())
	tr.limit("%d accesses by default", 100_000, func(n int) outcome { return standard.run(spending(n)) })

	c := newChain(tr.t, newSmallGenesis(), chain.App{Version: "1", Loader: loader{}})
	spends := func(name string, n int) string { return c.message(name, spending(n)) }
	tr.limit("%d accesses of 1000", 1000, func(n int) outcome { return c.run(spending(n)) })
	tr.limit("%d accesses in two messages", 1000, func(n int) outcome { return c.send(alice, spends("a", 500), spends("b", n-500)) })
	tr.limit("%d accesses after another transaction", 1000, func(n int) outcome {
		return c.build(c.tx(bob, spends("a", 1000)), c.tx(alice, spends("b", n)))
	})
	tr.limit("%d accesses with an idempotency key", 1000, func(n int) outcome {
		return c.sendWith(alice, `,"idempotency_key":"a"`, spends("a", n))
	})
	tr.limit("%d accesses and a first no-op", 999, func(n int) outcome { return c.send(alice, spends("a", n), noop) })
	tr.limit("%d accesses and a new key", 999, func(n int) outcome { return c.send(alice, spends("a", n), addKey(bob.id)) })
	tr.check("handler cannot recover from the limit", c.run(func(ctx *chain.Context) error {
		defer func() { _ = recover() }()
		return spend(ctx, 1001)
	}))
	admitting := newChain(tr.t, newSmallGenesis(), chain.App{Version: "1", Handlers: chain.Handlers{
		chain.OnAdmit(func(ctx *chain.Context, _ chain.TxInfo) error { return spend(ctx, 400) }),
	}})
	tr.limit("%d accesses after 400 in OnAdmit", 600, func(n int) outcome { return admitting.run(spending(n)) })

	entryCharges(tr, c)
	callCharges(tr, c)
	moduleCharges(tr)
}

// entryCharges covers raw entries, whose size is that of the value and the whole state key.
func entryCharges(tr *transcript, c testChain) {
	const keyBytes = len("x/test\x00a")
	rangeOver := func(walk rangeMethod, from, to string) handler {
		return func(ctx *chain.Context) error {
			return walk(ctx, []byte(from), []byte(to), func(_, _ []byte) bool { return true })
		}
	}
	forward, backward := (*chain.Context).Range, (*chain.Context).RangeReverse

	m := meter{tr: tr, chain: c, limit: smallLimit}
	m.charge("write 99 bytes", 1, set("a", 99-keyBytes))
	m.charge("write 100 bytes", 2, set("a", 100-keyBytes))
	m.charge("write 9999 bytes", 100, set("a", 9999-keyBytes))
	m.charge("write 10000 bytes", 101, set("a", 10_000-keyBytes))
	m.charge("write 150 bytes twice", 4, set("a", 150-keyBytes), set("a", 150-keyBytes))
	m.charge("write 100 bytes and roll back", 3, ignoring(try(set("a", 100-keyBytes), reject)))
	m.charge("write 1000 bytes and read them", 13, set("a", 1000-keyBytes), get("a"))
	m.charge("read a missing key", 1, get("a"))
	m.charge("read a missing key of 1000 bytes", 2, get(text(1000-len("x/test\x00"))))
	m.charge("delete a missing key of 100 bytes", 1, remove(text(100-len("x/test\x00"))))
	m.charge("write and delete a key of 100 bytes", 4, set(text(93), 0), remove(text(93)))
	m.charge("empty range with bounds of 999 bytes", 1, rangeOver(forward, text(499), text(500)))
	m.charge("empty range with bounds of 1000 bytes", 2, rangeOver(forward, text(499), text(501)))

	for _, e := range []struct{ bytes, extra int }{{999, 0}, {1000, 1}, {49_999, 49}, {50_000, 50}} {
		m.chain = c.run(set("a", e.bytes-keyBytes)).prepared()
		name := func(format string) string { return fmt.Sprintf(format, e.bytes) }
		m.charge(name("read %d bytes"), 1+e.extra, get("a"))
		m.charge(name("read %d bytes twice"), 2+2*e.extra, get("a"), get("a"))
		m.charge(name("replace %d bytes"), 1+e.extra, set("a", 1))
		m.charge(name("delete %d bytes"), 1+e.extra, remove("a"))
		m.charge(name("range over %d bytes"), 2+e.extra, rangeOver(forward, "a", "b"))
		m.charge(name("reverse range over %d bytes"), 2+e.extra, rangeOver(backward, "a", "b"))
	}

	m.chain = c.run(all(set("a", 1), set("b", 1), set("c", 1))).prepared()
	m.charge("range over 3 entries", 4, rangeOver(forward, "a", "z"))
	m.charge("delete 1 of 3 entries and range over the rest", 4, remove("b"), rangeOver(forward, "a", "z"))
	m.chain = c.run(set("a", 1000-keyBytes)).prepared()
	m.first = m.chain.tx(bob, c.message("first", get("a")))
	m.charge("read 1000 bytes that the block has already read", 2, get("a"))
}

func callCharges(tr *transcript, c testChain) {
	m := meter{tr: tr, chain: c, limit: smallLimit}
	m.charge("Balance", 1, balance(alice.id))
	m.charge("Supply", 1, func(ctx *chain.Context) error {
		_, _, err := ctx.Supply("gold")
		return err
	})
	m.charge("Transfer", 1, transfer(alice.id, bob.id, "gold", 1))
	m.charge("failed Transfer", 1, ignoring(transfer(alice.id, bob.id, "gold", 51)))
	m.charge("PayFee", 1, payFee(alice.id, bob.id, "gold", 1))
	m.charge("Mint", 1, mint(alice.id, text(64), maxAmount)) // the largest supply entry has 99 bytes
	m.charge("Burn", 1, burn(alice.id, "gold", 1))
	m.charge("Emit", 1, emit("note", 5000))
	m.charge("failed Emit", 0, ignoring(emit("transfer", 50)))
	m.charge("Set with an invalid key", 0, ignoring(set("", 1)))
	m.charge("Try", 1, try())
	m.charge("call a missing module", 1, func(ctx *chain.Context) error {
		_, _ = ctx.Call("missing", nil)
		return nil
	})
	m.charge("Load 999 bytes", 1, load("999"))
	m.charge("Load 1000 bytes", 2, load("1000"))
	m.charge("Load 1000 bytes twice", 4, load("1000"), load("1000"))
	m.charge("Load with 5 accesses in CheckResponse", 6, load("expensive"))

	// The state entry of a scheduled message has a key of 12 bytes, and 54 bytes before the message.
	m.charge("Schedule 33 bytes", 1, schedule(time.Hour, call{Name: text(33 - len(`{"type":"call","name":""}`))}))
	m.charge("Schedule 34 bytes", 2, schedule(time.Hour, call{Name: text(34 - len(`{"type":"call","name":""}`))}))
	m.charge("failed Schedule", 0, ignoring(schedule(time.Hour, struct{}{})))
	m.charge("CancelTimer without a message", 1, cancel(1))
	m.chain = c.run(all(schedule(time.Hour, callOfSize(999)), schedule(time.Hour, callOfSize(1000)))).prepared()
	m.charge("CancelTimer of 999 bytes", 1, cancel(1))
	m.charge("CancelTimer of 1000 bytes", 2, cancel(2))
}

// moduleCharges covers a module's own work, which counts towards the limit only if it is rolled back.
func moduleCharges(tr *transcript) {
	g := newSmallGenesis()
	g.Modules = []chain.Module{worker{}}
	m := meter{tr: tr, chain: newChain(tr.t, g), limit: smallLimit}
	work := func(ctx *chain.Context) error {
		_, err := ctx.Call("worker", 100)
		return err
	}
	m.charge("module works for 100 accesses", 1, work)
	m.charge("module works for 100 accesses in Try", 2, try(work))
	m.charge("module works for 100 accesses that are rolled back", 102, ignoring(try(work, reject)))
}

// worker is a module that charges the requested number of accesses.
type worker struct{ emitter }

func (worker) Name() string          { return "worker" }
func (w worker) Clone() chain.Module { return w }

func (w worker) Params(func([]byte) ([]byte, bool, error), statemachine.CoreParams) (any, error) {
	return w, nil
}

func (worker) Call(h statemachine.Host, accesses any) (any, error) {
	h.Charge(accesses.(int))
	return nil, nil
}

// holdingCases covers the limit and the charges for accounts that hold many assets.
func holdingCases(tr *transcript) {
	g := newGenesis()
	asset := func(i int) string { return fmt.Sprintf("%064d", i) }
	newAccount := func(name string, holdings int, each chain.Amount) chain.PublicKey {
		id := newWallet(name).id
		g.Balances[id] = make(map[string]chain.Amount, holdings)
		for i := range holdings {
			g.Balances[id][asset(i)] = each
		}
		return id
	}
	// With the longest asset name and an amount of 32 bytes, a holding takes 98 bytes.
	large, one := chain.AmountFromBytes32([32]byte{0: 1, 31: 9}), chain.NewAmount(1)
	var big []chain.PublicKey
	var readFive []handler
	for i := range 5 {
		big = append(big, newAccount(fmt.Sprint("big ", i), 10_000, large))
		readFive = append(readFive, balance(big[i]))
	}
	single, nine, ten := newAccount("single", 1, one), newAccount("nine", 9, one), newAccount("ten", 10, one)
	// Four big accounts and 2,798 holdings take 4 MiB less 100 bytes. A holding of 1 takes 3 bytes and its asset name.
	rest, restAndOneByte := newAccount("rest", 2798, large), newAccount("rest and one byte", 2798, large)
	g.Balances[rest][text(30)], g.Balances[rest][text(64)] = one, one
	g.Balances[restAndOneByte][text(31)], g.Balances[restAndOneByte][text(64)] = one, one
	g.TxAccesses = 5000
	c := newChain(tr.t, g)

	m := meter{tr: tr, chain: c, limit: 5000}
	readFree := all(readFive...)
	m.charge("read 50000 holdings", 5, readFree)
	m.charge("read 1 and then 50000 holdings", 6+1000, balance(single), readFree)
	m.charge("read 50000 and then 9 holdings", 6, readFree, balance(nine))
	m.charge("read 50000 and then 10 holdings", 6+1, readFree, balance(ten))
	m.charge("read 50000 holdings twice", 10, readFree, readFree)
	writeFour := all(transfer(big[0], big[1], asset(0), 1), transfer(big[2], big[3], asset(0), 1))
	m.charge("write 4194304 bytes of holdings", 3, writeFour, burn(rest, asset(0), 1))
	m.charge("write 4194305 bytes of holdings", 3+2743, writeFour, burn(restAndOneByte, asset(0), 1))
	tr.limit("%d accesses after a sender with 1 holding reads 50000", 5000-5-1000, func(n int) outcome {
		return c.send(bob, c.message("main", all(readFree, spending(n))))
	})
	m.first = c.tx(bob, c.message("first", all(readFree, burn(restAndOneByte, asset(0), 1))))
	m.charge("read 50010 holdings after the block has read 50000", 6+1, readFree, balance(ten))
	m.charge("write 4194305 bytes of holdings after the block has written some", 3, writeFour, burn(restAndOneByte, asset(0), 1))

	g = newGenesis()
	almostFull := newAccount("almost full", 10_693, one)
	c = newChain(tr.t, g)
	full := tr.check("receive the 10694th asset", c.run(transfer(alice.id, almostFull, "gold", 1)))
	tr.check("receive the 10695th asset", full.run(transfer(alice.id, almostFull, "native", 1)))
	tr.check("mint the 10695th asset", full.run(mint(almostFull, "native", "1")))
	tr.check("mint nothing of the 10695th asset", full.run(mint(almostFull, "native", "0")))
	tr.check("receive more of the 10694th asset", full.run(transfer(alice.id, almostFull, "gold", 1)))
}
