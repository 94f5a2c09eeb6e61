package statemachine

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// forAccount returns a transaction for account, signed by all the wallets in by. The first wallet is its public_key.
func forAccount(account chain.PublicKey, nonce uint64, messages string, by ...wallet) *block.Tx {
	payload := fmt.Sprintf(`{"chain_id":"test","public_key":"%s","account":"%s","nonce":%d,"messages":[%s]}`,
		by[0].pub, account, nonce, messages)
	tx := by[0].sign(payload)
	for _, w := range by[1:] {
		tx.Signatures = append(tx.Signatures, w.cosign(tx))
	}
	return tx
}

func (w wallet) cosign(tx *block.Tx) block.KeySignature {
	return block.KeySignature{PublicKey: block.Key(w.pub), Signature: w.sign(string(tx.Payload)).Signature}
}

func keyJSON(typ string, key chain.PublicKey, threshold int) string {
	if threshold == 0 {
		return fmt.Sprintf(`{"type":%q,"public_key":"%s"}`, typ, key)
	}
	return fmt.Sprintf(`{"type":%q,"public_key":"%s","threshold":%d}`, typ, key, threshold)
}

// try executes a transaction. It returns the next state and, if the transaction was rejected, the reason.
func try(t *testing.T, e *Executor, s *State, raw *block.Tx) (*State, string) {
	t.Helper()
	tx, err := e.Parse(raw)
	if err != nil {
		return s, err.Error()
	}
	b, next, results := mustBuild(t, e, s, tx)
	if b == nil {
		return s, results[0].Err.Error()
	}
	decoded, err := block.Decode(b.Encode())
	if err == nil {
		_, err = newExecutor(t, e.genesis).Apply(s, decoded)
	}
	if err != nil {
		return next, "others refuse: " + err.Error()
	}
	return next, ""
}

func TestAccountKeys(t *testing.T) {
	ws := newWallets(4)
	ann, bob, eve, shop := ws[0], ws[1], ws[2], ws[3]
	e, s := newChain(t, testGenesis(ws))
	pay := transferJSON(shop.pub, chain.NativeAsset, "5")
	nonce := uint64(0)
	for i, c := range []struct {
		messages, refusal string
		by                []wallet
	}{
		{pay, "is not a key of account", []wallet{bob}},
		{keyJSON(chain.RemoveKey, ann.pub, 0), "would be locked", []wallet{ann}},
		{keyJSON(chain.AddKey, bob.pub, 3), "would be locked", []wallet{ann}},
		{keyJSON(chain.AddKey, ann.pub, 0), "already", []wallet{ann}},
		{keyJSON(chain.AddKey, chain.PublicKey{2}, 0), "not a valid Ed25519 key", []wallet{ann}},
		{keyJSON(chain.AddKey, chain.EVMAccount(ethsig.Address{1}), 0), "only on a chain with a bridge", []wallet{ann}},
		{keyJSON(chain.AddKey, bob.pub, 0) + "," + transferJSON(shop.pub, "gold", "51"), "message 1", []wallet{ann}},
		{pay, "is not a key of account", []wallet{bob}},
		{keyJSON(chain.AddKey, bob.pub, 0), "", []wallet{ann}},
		{pay, "", []wallet{bob}},
		{keyJSON(chain.AddKey, eve.pub, 2), "", []wallet{bob}},
		{pay, "needs 2 signatures", []wallet{ann}},
		{pay, "signed twice", []wallet{ann, ann}},
		{pay, "is not a key of account", []wallet{ann, shop}},
		{pay, "", []wallet{eve, ann}},
		{keyJSON(chain.RemoveKey, ann.pub, 0), "", []wallet{bob, eve}},
		{pay, "is not a key of account", []wallet{ann, bob}},
		{keyJSON(chain.RemoveKey, eve.pub, 0), "would be locked", []wallet{bob, eve}},
		{keyJSON(chain.RemoveKey, shop.pub, 1), "is not a key of this account", []wallet{bob, eve}},
		{`{"type":"set_threshold","threshold":0}`, "must be between 1", []wallet{bob, eve}},
		{`{"type":"set_threshold","threshold":1}`, "", []wallet{bob, eve}},
		{pay, "", []wallet{eve}},
	} {
		var refusal string
		s, refusal = try(t, e, s, forAccount(ann.pub, nonce, c.messages, c.by...))
		if refusal == "" {
			nonce++
		}
		if !strings.Contains(refusal, c.refusal) || (refusal == "") != (c.refusal == "") {
			t.Fatalf("step %d: %q, want %q", i, refusal, c.refusal)
		}
	}
	if _, refusal := try(t, e, s, ann.transfer(nonce, shop.pub, "1")); refusal == "" {
		t.Error("the removed key pays with a payload without an account")
	}
	got := []string{balance(t, s, ann.pub, chain.NativeAsset), balance(t, s, bob.pub, chain.NativeAsset)}
	if fmt.Sprint(got) != "[985 1000]" {
		t.Errorf("balances %v", got)
	}
}

// Every signature in a transaction's signature list is verified. Having accepted the payload with a valid list must not
// make the executor accept it with a forged or incomplete list.
func TestMultipleSignatures(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	s, _ = try(t, e, s, ws[0].messages(0, 0, keyJSON(chain.AddKey, ws[1].pub, 2)))
	tx := ws[0].transfer(1, ws[1].pub, "1")
	list := []block.KeySignature{ws[0].cosign(tx), ws[1].cosign(tx)}
	if _, refusal := try(t, e, s, &block.Tx{Payload: tx.Payload, Signatures: list}); refusal != "" {
		t.Errorf("all signatures in the list: %s", refusal)
	}
	borrowed := block.KeySignature{PublicKey: list[1].PublicKey, Signature: list[0].Signature}
	for name, forged := range map[string]*block.Tx{
		"one of two":       {Signatures: list[:1]},
		"another's":        {Signatures: []block.KeySignature{list[0], borrowed}},
		"a wrong first":    {Signature: list[1].Signature, Signatures: list[1:]},
		"a key of nobody":  {Signatures: []block.KeySignature{list[0], {Signature: block.Signature{1}}}},
		"none, after both": {},
	} {
		forged.Payload = tx.Payload
		if next, _ := try(t, e, s, forged); next != s {
			t.Errorf("%s: executed", name)
		}
	}
}

func TestAccountsWithRolesKeepTheirKeys(t *testing.T) {
	ws := []wallet{newWallet(1_000_000), newWallet(1_000_001), newWallet(2)}
	g := testGenesis(ws)
	g.Approvers = chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{ws[2].pub}}
	e, s := newChain(t, g)
	for _, w := range ws {
		_, refusal := try(t, e, s, w.messages(0, 0, keyJSON(chain.AddKey, newWallet(1).pub, 0)))
		if !strings.Contains(refusal, "has a role") {
			t.Errorf("%s: %q", w.pub, refusal)
		}
	}
}

// rotationTo returns a transaction that rotates the processor key to the key of wallet to, with a grant signed by
// wallet by. It does not validate the grant.
func rotationTo(t *testing.T, e *Executor, s *State, to, by wallet, serial uint64, from block.Height) *Tx {
	t.Helper()
	genesis, _ := e.genesisHash()
	r := block.Rotation{Grant: block.Grant{PublicKey: block.Key(to.pub), Serial: serial}, From: from}
	r.Sign(genesis, by.key)
	tx, err := e.signBuiltin(s, to.key, rotationMessage{RotateProcessor, s.Signers().Accept(genesis, r, to.key)})
	if err != nil {
		t.Fatal(err)
	}
	return tx
}

func TestRotateProcessor(t *testing.T) {
	ws := newWallets(4)
	first, root, second := newWallet(1_000_000), ws[1], ws[2]
	g := testGenesis(ws)
	g.Root = chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{root.pub}}
	e, s := newChain(t, g)
	payment := mustParse(t, e, ws[0].transfer(0, root.pub, "1"))[0]
	for name, txs := range map[string][]*Tx{
		"granted by a stranger": {rotationTo(t, e, s, second, ws[3], 0, 1)},
		"for another height":    {rotationTo(t, e, s, second, first, 0, 2)},
		"after a payment":       {payment, rotationTo(t, e, s, second, first, 0, 1)},
	} {
		if _, _, results := mustBuild(t, e, s, txs...); results[len(txs)-1].Outcome != OutcomeRejected {
			t.Errorf("%s: %+v", name, results)
		}
	}
	tx := rotationTo(t, e, s, second, root, 7, 1)
	b, s, _ := mustBuild(t, e, s, tx)
	if !tx.LeaderOnly() || s.Signers().At(1) != block.Key(second.pub) || !s.Map().Frozen() ||
		ApplyRotation(g.Signers(), b).At(1) != block.Key(second.pub) {
		t.Fatalf("after the rotation: %+v", s.Signers())
	}
	const propose = `{"type":"propose_upgrade","version":"2"}`
	if _, refusal := try(t, e, s, first.messages(0, 0, propose)); !strings.Contains(refusal, "not signed by the") {
		t.Errorf("the old key proposes: %q", refusal)
	}
	if _, refusal := try(t, e, s, second.messages(1, 0, propose)); refusal != "" {
		t.Errorf("the new key proposes: %s", refusal)
	}
	g.Root.PublicKeys[0] = first.pub
	if err := g.Validate(); !errors.Is(err, chain.ErrBadGenesis) {
		t.Errorf("the processor key as the root key: %v", err)
	}
}

// TestForgedSignatureIsNeverCached parses each forgery twice, after the signature cache has seen the valid transaction.
func TestForgedSignatureIsNeverCached(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	valid := ws[0].transfer(0, ws[1].pub, "1")
	mustParse(t, e, valid)
	// The identity point accepts this signature for every payload.
	smallOrder := block.KeySignature{PublicKey: block.Key{1}, Signature: block.Signature{1}}
	for name, forged := range map[string]*block.Tx{
		"another key's signature":   {Signature: ws[1].cosign(valid).Signature},
		"an invalid cosignature":    {Signatures: []block.KeySignature{{PublicKey: block.Key(ws[0].pub)}}},
		"a cosigner of small order": {Signature: valid.Signature, Signatures: []block.KeySignature{smallOrder}},
	} {
		forged.Payload = valid.Payload
		if p := e.ParseRequest([]*block.Tx{forged})[0]; p.Fault == nil || p.Fault.Kind != BadSignature {
			t.Errorf("%s: %v", name, p.Fault)
		}
		_, err := e.DryRun(t.Context(), s, forged, 0)
		wantFault(t, name, err, BadSignature)
	}
}

func TestCheckSenderRequiresAnAccountKey(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	for i, by := range ws {
		tx := mustParse(t, e, forAccount(ws[0].pub, 0, `{"type":"noop"}`, by))[0]
		if _, fault, err := s.CheckSender(tx); err != nil || (fault == nil) != (i == 0) {
			t.Errorf("signed by wallet %d: %v, %v", i, fault, err)
		}
	}
}

func TestRotationCannotBeMisused(t *testing.T) {
	ws := newWallets(2)
	next, stranger := ws[0], ws[1]
	e, s := newChain(t, testGenesis(ws))
	valid := rotationTo(t, e, s, next, processor, 0, 1)
	b, _, _ := mustBuild(t, e, s, valid)
	for tx, want := range map[*Tx]int{
		valid: 1, rotationTo(t, e, s, next, stranger, 0, 1): 0, rotationTo(t, e, s, next, processor, 0, 2): 0,
	} {
		if got := ApplyRotation(s.Signers(), block.New(b.Header, []*block.Tx{tx.Raw()})); len(got.Rotations) != want {
			t.Errorf("%s: %d rotations, want %d", tx.Raw().Payload, len(got.Rotations), want)
		}
	}
	relayed, err := e.signBuiltin(s, stranger.key, valid.messages[0].Value)
	must(t, err)
	if _, refusal := try(t, e, s, relayed.Raw()); !strings.Contains(refusal, "sent by the new processor key") {
		t.Errorf("sent by a stranger: %q", refusal)
	}
	if _, err := e.SignRotation(s, block.Grant{PublicKey: block.Key(next.pub)}, 0, next.key); err == nil {
		t.Error("an unsigned grant was accepted")
	}
	if (ParseResult{Tx: valid}).FromClient().Fault == nil {
		t.Error("a client may submit the rotation")
	}
	_, err = e.DryRun(t.Context(), s, valid.Raw(), 0)
	wantFault(t, "dry run", err, Rejected)
}

func TestUnsafeKeyReceivesNoFeesOrMints(t *testing.T) {
	g := testGenesis(nil)
	_, s := newChain(t, g)
	for to, safe := range map[chain.PublicKey]bool{newWallet(0).pub: true, {1}: false} {
		ctx := callContext{overlay: newOverlay(s.tree)}
		if err := ctx.Mint(to, chain.NativeAsset, chain.NewAmount(1)); (err == nil) != safe {
			t.Errorf("mint to %s: %v", to, err)
		}
		g.App = fmt.Appendf(nil, `{"fee":"7","fee_to":"%s"}`, to)
		if _, _, err := newExecutor(t, g).Genesis(nil); (err == nil) != safe {
			t.Errorf("fees to %s: %v", to, err)
		}
	}
}
