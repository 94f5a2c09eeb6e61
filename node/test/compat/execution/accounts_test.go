package execution

import (
	"fmt"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

func accountCases(tr *transcript) {
	c := newChain(tr.t, newGenesis())
	nonceCases(tr, c)
	idempotencyCases(tr, c)
	accountKeyCases(tr, c)
	admissionCases(tr, c)
}

func nonceCases(tr *transcript, c testChain) {
	first := c.tx(alice, noop)
	used := tr.check("first nonce", c.build(first))
	second := used.tx(alice, noop)
	tr.check("used nonce", used.build(first))
	tr.check("skipped nonce", c.build(second))
	tr.check("two nonces in one block", c.build(first, second))
	tr.check("one nonce twice in a block", c.forge(first, first))
	tr.check("rejection leaves the nonce unused", c.build(c.tx(alice, c.message("reject", reject)), first))
	for _, height := range []string{"0", "1", "2", "18446744073709551615"} {
		tr.check("max_height "+height+" in block 2", used.sendWith(alice, `,"max_height":`+height, noop))
	}
}

func idempotencyCases(tr *transcript, c testChain) {
	key := func(key string) string { return `,"idempotency_key":"` + key + `"` }
	order := c.message("order", func(ctx *chain.Context) error { return observe(ctx, ctx.IdempotencyKey()) })
	used := tr.check("new idempotency key", c.sendWith(alice, key("order-é"), order))
	tr.check("used idempotency key", used.sendWith(alice, key("order-é"), order))
	tr.check("used idempotency key with other messages", used.sendWith(alice, key("order-é"), noop))
	tr.check("used idempotency key with an escape", used.sendWith(alice, key(`order-\u00e9`), order))
	tr.check("idempotency key in another case", used.sendWith(alice, key("Order-é"), order))
	tr.check("idempotency key in another normal form", used.sendWith(alice, key(`order-e\u0301`), order))
	tr.check("idempotency key of another account", used.sendWith(bob, key("order-é"), order))
	tr.check("idempotency key used in the same block", c.build(
		alice.sign(c.payload(alice, key("a"), order)), alice.sign(used.payload(alice, key("a"), order))))
	tr.check("rejection leaves the idempotency key unused", c.build(
		alice.sign(c.payload(alice, key("a"), c.message("reject", reject))), alice.sign(c.payload(alice, key("a"), order))))
	tr.check("idempotency key in the second transaction", c.build(c.tx(bob, noop), alice.sign(c.payload(alice, key("a"), order))))
	tr.check("digest of unsorted and escaped fields", c.sendWith(alice, key("a"),
		`{ "type":"call", "pad":"\u00e9\n\"\\\/<\u001F\u007f", "name":"order" }`))
	canceled := tr.check("no-op cancels an idempotency key", c.sendWith(alice, key("a"), noop))
	tr.check("canceled idempotency key", canceled.sendWith(alice, key("a"), order))
	tr.check("two no-ops do not cancel an idempotency key", c.sendWith(alice, key("a"), noop, noop))
	tr.check("idempotency key with an upgrade message", c.sendWith(processor, key("a"), propose("2")))
}

func addKey(key chain.PublicKey) string {
	return fmt.Sprintf(`{"type":"add_key","public_key":"%s"}`, key)
}

func removeKey(key chain.PublicKey) string {
	return fmt.Sprintf(`{"type":"remove_key","public_key":"%s"}`, key)
}

func setThreshold(n int) string { return fmt.Sprintf(`{"type":"set_threshold","threshold":%d}`, n) }

func withThreshold(message string, n int) string {
	return fmt.Sprintf(`%s,"threshold":%d}`, strings.TrimSuffix(message, "}"), n)
}

// cosign adds signatures to the list of tx.
func cosign(tx *block.Tx, signers ...wallet) *block.Tx {
	for _, w := range signers {
		tx.Signatures = append(tx.Signatures,
			block.KeySignature{PublicKey: block.Key(w.id), Signature: block.SignTx(w.key, tx.Payload).Signature})
	}
	return tx
}

func numberedWallets(n int) []wallet {
	wallets := make([]wallet, n)
	for i := range wallets {
		wallets[i] = newWallet(fmt.Sprint("key ", i))
	}
	return wallets
}

func accountKeyCases(tr *transcript, c testChain) {
	whoSigned := c.message("who", func(ctx *chain.Context) error { return observe(ctx, ctx.Sender(), ctx.Signers()) })
	bobForAlice := func(c testChain) *block.Tx {
		payload := c.payload(alice, fmt.Sprintf(`,"account":"%s"`, alice.id), whoSigned)
		return bob.sign(strings.Replace(payload, alice.id.String(), bob.id.String(), 1))
	}
	tr.check("signer that is not a key of the account", c.build(bobForAlice(c)))
	tr.check("add a key twice", c.send(alice, addKey(alice.id)))
	tr.check("add an unsafe key", c.send(alice, addKey(unsafeKey)))
	tr.check("add a key off the curve", c.send(alice, addKey(offCurveKey)))
	tr.check("add an Ethereum wallet without a bridge", c.send(alice, addKey(chain.PublicKey{12: 1, 31: 1})))
	tr.check("remove an unknown key", c.send(alice, removeKey(bob.id)))
	tr.check("remove the only key", c.send(alice, removeKey(alice.id)))
	tr.check("threshold 0", c.send(alice, setThreshold(0)))

	shared := tr.check("add a key", c.send(alice, addKey(bob.id)))
	tr.check("added key signs", shared.build(bobForAlice(shared)))
	tr.check("remove the added key", shared.send(alice, removeKey(bob.id)))
	tr.limit("threshold %d with 2 keys", 2, func(n int) outcome { return shared.send(alice, setThreshold(n)) })
	replaced := tr.check("remove the first key", shared.send(alice, removeKey(alice.id)))
	tr.check("removed key signs", replaced.send(alice, whoSigned))

	both := tr.check("add a key with a threshold", c.send(alice, withThreshold(addKey(bob.id), 2)))
	tx := func() *block.Tx { return both.tx(alice, whoSigned) }
	tr.check("1 of 2 signatures", both.build(tx()))
	tr.check("2 of 2 signatures", both.build(cosign(tx(), bob)))
	tr.check("2 of 2 signatures, both in the list", both.build(cosign(&block.Tx{Payload: tx().Payload}, bob, alice)))
	tr.check("one key signs twice", both.build(cosign(tx(), alice)))
	tr.check("surplus signature by a stranger", both.build(cosign(tx(), bob, nobody)))
	tr.check("invalid signature in the list", both.build(cosign(tx(), wallet{nobody.key, bob.id})))
	tr.check("unsafe key in the list", both.build(cosign(tx(), wallet{bob.key, unsafeKey})))
	tr.check("remove a key below the threshold", both.build(cosign(both.tx(alice, removeKey(bob.id)), bob)))
	tr.check("remove a key and lower the threshold",
		both.build(cosign(both.tx(alice, withThreshold(removeKey(bob.id), 1)), bob)))

	others := numberedWallets(16)
	withKeys := func(n int) outcome {
		var messages []string
		for _, w := range others[:n-1] {
			messages = append(messages, addKey(w.id))
		}
		return c.send(alice, messages...)
	}
	tr.limit("account with %d keys", 16, withKeys)
	full := withKeys(16).prepared()
	tr.limit("threshold %d with 16 keys", 16, func(n int) outcome { return full.send(alice, setThreshold(n)) })
	tr.limit("list of %d signatures", 16, func(n int) outcome {
		return full.build(cosign(&block.Tx{Payload: full.tx(alice, noop).Payload}, append([]wallet{alice}, others[:n-1]...)...))
	})

	g := newGenesis()
	g.Listeners, g.Approvers = signerSet(1, alice), signerSet(1, bob)
	g.Balances[processor.id] = g.Balances[bob.id]
	roles := newChain(tr.t, g)
	tr.check("listener adds a key", roles.send(alice, addKey(nobody.id)))
	tr.check("approver adds a key", roles.send(bob, addKey(nobody.id)))
	tr.check("processor adds a key", roles.send(processor, addKey(nobody.id)))
}

func signerSet(quorum int, wallets ...wallet) chain.SignerSet {
	s := chain.SignerSet{Quorum: quorum}
	for _, w := range wallets {
		s.PublicKeys = append(s.PublicKeys, w.id)
	}
	return s
}

func admissionCases(tr *transcript, c testChain) {
	tr.check("empty account sends a no-op first", c.send(nobody, noop))
	tr.check("empty account adds a key", c.send(nobody, addKey(bob.id)))
	started := tr.check("empty account sends the application's message", c.send(nobody, c.message("main", succeed)))
	tr.check("empty account sends a no-op later", started.send(nobody, noop))
	tr.check("empty account adds a key later", started.send(nobody, addKey(bob.id)))

	open := newChain(tr.t, newGenesis(), chain.App{Version: "1", Handlers: chain.Handlers{
		chain.AdmitEmptyAccounts(),
		chain.OnAdmit(func(ctx *chain.Context, tx chain.TxInfo) error {
			if ctx.Sender() == bob.id || ctx.Sender() == processor.id {
				return reject(ctx)
			}
			return observe(ctx, len(tx.Messages), tx.Messages[0].Type, tx.Bytes, tx.IdempotencyKey)
		}),
	}})
	tr.check("AdmitEmptyAccounts admits a no-op", open.send(nobody, noop))
	tr.check("AdmitEmptyAccounts admits a new key", open.send(nobody, addKey(bob.id)))
	tr.check("OnAdmit sees the transaction", open.sendWith(alice, `,"idempotency_key":"a"`, open.message("main", succeed), noop))
	shared := open.send(alice, addKey(bob.id)).prepared()
	tr.check("OnAdmit sees a cosigned transaction", shared.build(cosign(shared.tx(alice, noop), bob)))
	tr.check("OnAdmit rejects a no-op", open.send(bob, noop))
	tr.check("OnAdmit does not see an upgrade message", open.send(processor, propose("2")))
}
