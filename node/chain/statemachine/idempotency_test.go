package statemachine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

const cancelJSON = `{"type":"noop"}`

// keyed returns a signed transaction with an idempotency key. key is inserted into the JSON without escaping.
func (w wallet) keyed(nonce uint64, key, messages string) *block.Tx {
	return w.sign(fmt.Sprintf(`{"chain_id":"test","public_key":"%s","nonce":%d,"idempotency_key":"%s","messages":[%s]}`,
		w.pub, nonce, key, messages))
}

// parseLeniently returns the transactions as a leader gets them, including those whose messages are invalid.
func parseLeniently(t *testing.T, e *Executor, raw ...*block.Tx) (txs []*Tx) {
	t.Helper()
	for _, p := range e.ParseAll(raw) {
		if p.Tx == nil {
			t.Fatalf("parse %s: %v", p.Raw.Payload, p.Fault)
		}
		txs = append(txs, p.Tx)
	}
	return txs
}

// storedRecord returns the record of an idempotency key, or nil if the key is unused.
func storedRecord(t *testing.T, s *State, account chain.PublicKey, key string) *api.KeyRecord {
	t.Helper()
	value, used, err := s.Map().Get(KeyRecordKey(account, key))
	if must(t, err); !used {
		return nil
	}
	record, err := api.DecodeKeyRecord(value)
	must(t, err)
	return &record
}

func wantKeyUsed(t *testing.T, name string, fault *TxError, want *api.KeyRecord) {
	t.Helper()
	if fault == nil || fault.Kind != KeyUsed || *fault.Record != *want {
		t.Errorf("%s: got %+v, want key_used with the record %+v", name, fault, want)
	}
}

func TestIdempotencyKeyFormat(t *testing.T) {
	ws := newWallets(1)
	e := newExecutor(t, testGenesis(ws))
	longest := strings.Repeat("é", MaxIdempotencyKeyBytes/len("é"))
	for text, want := range map[string]string{ // "" means malformed
		"a": "a", `\u0061\/\u0000`: "a/\x00", longest: longest,
		strings.Repeat(`\u00e9`, MaxIdempotencyKeyBytes/len("é")): longest,
		"": "", longest + "a": "", `\ud800`: "", "\xff": "", `a","idempotency_key":"a`: "",
	} {
		tx, err := e.Parse(ws[0].keyed(0, text, cancelJSON))
		if want == "" {
			wantFault(t, text, err, Malformed)
		} else if err != nil || tx.IdempotencyKey() != want {
			t.Errorf("%q: %+v, %v", text, tx, err)
		}
	}
	for _, notString := range []string{"17", "null"} {
		payload := strings.Replace(string(ws[0].keyed(0, "a", cancelJSON).Payload), `"a"`, notString, 1)
		_, err := e.Parse(ws[0].sign(payload))
		wantFault(t, notString, err, Malformed)
	}
}

func TestMessagesDigestRejectsInvalidJSON(t *testing.T) {
	for _, text := range []string{``, cancelJSON, `[{"a":1,"a":1}]`, `["\ud800"]`, `[] []`} {
		if digest, err := MessagesDigest([]byte(text)); err == nil {
			t.Errorf("%q has the digest %s", text, digest)
		}
	}
}

// Only a transaction that succeeds leaves a record, which says where it is and whether it was a cancellation.
func TestKeyRecord(t *testing.T) {
	ws := newWallets(2)
	e, s := newChain(t, testGenesis(ws))
	pay, overdraft := transferJSON(ws[1].pub, chain.NativeAsset, "5"),
		transferJSON(ws[1].pub, chain.NativeAsset, "5000")
	included := []struct {
		key, messages string
		canceled      bool
	}{
		{"paid", pay, false},
		{"Paid", pay, false},
		{"canceled", cancelJSON, true},
		{"two no-ops", cancelJSON + "," + cancelJSON, false},
		{"no-op and payment", cancelJSON + "," + pay, false},
	}
	raw := []*block.Tx{ws[0].keyed(0, "rejected", pay+","+overdraft), ws[0].keyed(0, "paid", overdraft)}
	for nonce, c := range included {
		raw = append(raw, ws[0].keyed(uint64(nonce), c.key, c.messages))
	}
	b, next, _ := mustBuild(t, e, s, mustParse(t, e, raw...)...)
	if len(b.Txs) != len(included) {
		t.Fatalf("the block contains %d transactions, want %d", len(b.Txs), len(included))
	}
	for i, c := range included {
		digest, err := MessagesDigest([]byte("[ " + c.messages + " ]"))
		must(t, err)
		want := api.KeyRecord{Hash: b.Txs[i].Hash(), Height: 1, Index: uint32(i), Digest: digest, Canceled: c.canceled}
		if got := storedRecord(t, next, ws[0].pub, c.key); got == nil || *got != want {
			t.Errorf("%s: got %+v, want %+v", c.key, got, want)
		}
	}
	if got := storedRecord(t, next, ws[0].pub, "rejected"); got != nil {
		t.Errorf("a rejected transaction left the record %+v", got)
	}
	_, err := e.Apply(s, b)
	must(t, err)
}

// The record's index counts the transactions that the leader inserts, and a transaction that the leader rolls back
// after it has succeeded leaves no record.
func TestKeyRecordWithOracleResponses(t *testing.T) {
	ws := newWallets(3)
	e, s := newChain(t, testGenesis(ws), newOracleApp())
	const ask, roomFor = `{"type":"ask","for":"price"}`, 5 // two transactions with their responses, and one without
	b, _ := buildLoading(t, e, s, roomFor, ws[0].keyed(0, "k", ask), ws[1].keyed(0, "k", ask), ws[2].keyed(0, "k", ask))
	next, err := e.Apply(s, b)
	must(t, err)
	if got := storedRecord(t, next, ws[1].pub, "k"); got == nil || got.Index != 2 || got.Hash != b.Txs[2].Hash() {
		t.Errorf("the second transaction has the record %+v", got)
	}
	if got := storedRecord(t, next, ws[2].pub, "k"); got != nil {
		t.Errorf("the transaction that did not fit has the record %+v", got)
	}
}

// A retry gets the record, even if it would otherwise be rejected for another reason. Only the nonce and the signers
// are checked first.
func TestUsedKeyIsCheckedBeforeTheMessages(t *testing.T) {
	ws := newWallets(2)
	broke := chain.OnAdmit(func(ctx *chain.Context, _ chain.TxInfo) error {
		if ctx.Height() > 1 {
			return errors.New("the sender cannot pay the fee")
		}
		return nil
	})
	e, s := newChain(t, testGenesis(ws), chain.Renamed(newShop(broke), []string{chain.LedgerVersion})...)
	const put = `{"type":"put","key":"a"}`
	first := ws[0].keyed(0, "k", put)
	_, s, results := mustBuild(t, e, s, mustParse(t, e, first, ws[0].keyed(1, "k", put))...)
	record := storedRecord(t, s, ws[0].pub, "k")
	wantKeyUsed(t, "in the same block", results[1].Err, record)

	veto := func(block.Hash) string { return "poison" }
	for name, c := range map[string]struct {
		messages string
		spec     BuildSpec
	}{
		"no fee":             {messages: put},
		"a cancellation":     {messages: cancelJSON},
		"a failing message":  {messages: `{"type":"fail","key":"a"}`},
		"an unknown type":    {messages: `{"type":"removed"}`},
		"a duplicate field":  {messages: `{"type":"put","key":"a","key":"a"}`},
		"a privileged type":  {messages: `{"type":"cancel_upgrade"}`},
		"a disabled type":    {put, BuildSpec{Disabled: []string{"put"}}},
		"a poisoned message": {put, BuildSpec{Veto: veto}},
	} {
		b, _, results, err := e.Build(s, c.spec, parseLeniently(t, e, ws[0].keyed(1, "k", c.messages)))
		if err != nil || b != nil {
			t.Fatalf("%s: %v, %v", name, b, err)
		}
		wantKeyUsed(t, name, results[0].Err, record)
	}

	_, _, results = mustBuild(t, e, s, mustParse(t, e, first, ws[0].keyed(2, "k", put))...)
	if results[0].Outcome != OutcomeNonceTooLow || results[1].Outcome != OutcomeNonceTooHigh {
		t.Errorf("with wrong nonces: %+v", results)
	}

	_, err := e.DryRun(t.Context(), s, unsigned(ws[0].keyed(1, "k", put)), 0, "put")
	fault, _ := errors.AsType[*TxError](err)
	wantKeyUsed(t, "a dry run of a disabled type", fault, record)
}

// acceptsReusedKey reports whether the follower accepts the transactions of a block that uses a key for the second
// time, either after an earlier block or after an earlier transaction of the same block.
func acceptsReusedKey(t *testing.T, follower *Executor, ws []wallet, sameBlock bool) bool {
	t.Helper()
	leader, s := newChain(t, testGenesis(ws))
	pay := transferJSON(ws[1].pub, chain.NativeAsset, "5")
	txs := []*block.Tx{ws[0].keyed(0, "k", pay), ws[0].keyed(1, "k", pay)}
	if !sameBlock {
		_, s, _ = mustBuild(t, leader, s, mustParse(t, leader, txs[0])...)
		txs = txs[1:]
	}
	valid, _, _ := mustBuild(t, leader, s, mustParse(t, leader, ws[1].transfer(0, ws[0].pub, "1"))...)
	_, err := follower.Apply(s, block.New(valid.Header, txs))
	if fault, ok := errors.AsType[*TxError](err); ok && fault.Kind == KeyUsed && IsInvalidBlock(err) {
		return false
	}
	// The header comes from another block, so a follower that executes all transactions computes a different root.
	if _, executed := errors.AsType[*rootMismatchError](err); !executed {
		t.Fatalf("the follower returned %v", err)
	}
	return true
}

func TestFollowerRefusesReusedKey(t *testing.T) {
	ws := newWallets(2)
	for _, sameBlock := range []bool{false, true} {
		if acceptsReusedKey(t, newExecutor(t, testGenesis(ws)), ws, sameBlock) {
			t.Errorf("the follower accepts a reused key (in the same block: %t)", sameBlock)
		}
	}
}

// A key belongs to the account. A stranger cannot use it up, and it stays used when the account replaces its signer.
func TestKeyBelongsToTheAccount(t *testing.T) {
	ws := newWallets(3)
	owner, stranger, successor := ws[0], ws[1], ws[2]
	e, s := newChain(t, testGenesis(ws))
	pay := transferJSON(stranger.pub, chain.NativeAsset, "5")
	forOwner := func(by wallet, nonce uint64) *block.Tx {
		payload := string(by.keyed(nonce, "k", pay).Payload)
		return by.sign(strings.Replace(payload, `"nonce"`, fmt.Sprintf(`"account":"%s","nonce"`, owner.pub), 1))
	}
	payment := owner.keyed(0, "k", pay)
	_, s, results := mustBuild(t, e, s, mustParse(t, e,
		stranger.keyed(0, "k", cancelJSON), forOwner(stranger, 0), payment,
		owner.messages(1, 0, keyJSON(chain.AddKey, successor.pub, 0)+","+keyJSON(chain.RemoveKey, owner.pub, 0)),
		forOwner(successor, 2), forOwner(stranger, 2))...)
	wantOutcomes(t, results, "", "rejected", "", "", "key_used", "rejected")
	record := storedRecord(t, s, owner.pub, "k")
	if record.Hash != payment.Hash() || record.Canceled {
		t.Errorf("the owner's record is %+v", record)
	}
	wantKeyUsed(t, "signed by the new key", results[4].Err, record)
}

func keyedProposal() *block.Tx {
	return processor.keyed(0, "k", `{"type":"propose_upgrade","version":"2"}`)
}

func TestPrivilegedMessageHasNoKey(t *testing.T) {
	e := newExecutor(t, testGenesis(nil))
	_, err := e.Parse(keyedProposal())
	if wantFault(t, ProposeUpgrade, err, Malformed); !strings.Contains(fmt.Sprint(err), "idempotency key") {
		t.Errorf("the error is %v", err)
	}
}

func TestApplicationSeesTheKey(t *testing.T) {
	ws := newWallets(1)
	var seen []string
	app := newShop(
		chain.OnAdmit(func(_ *chain.Context, tx chain.TxInfo) error {
			seen = append(seen, "admit "+tx.IdempotencyKey)
			return nil
		}),
		chain.On("look", func(ctx *chain.Context, _ struct{}) error {
			seen = append(seen, "look "+ctx.IdempotencyKey())
			return nil
		}))
	e, s := newChain(t, testGenesis(ws), chain.Renamed(app, []string{chain.LedgerVersion})...)
	const look = `{"type":"look"}`
	mustBuild(t, e, s, mustParse(t, e,
		ws[0].keyed(0, "a", look), ws[0].messages(1, 0, look), ws[0].keyed(2, "b", cancelJSON))...)
	if want := []string{"admit a", "look a", "admit ", "look ", "admit b"}; !slices.Equal(seen, want) {
		t.Errorf("the application saw %q, want %q", seen, want)
	}
}

func TestPoisonID(t *testing.T) {
	ws := newWallets(2)
	e := newExecutor(t, testGenesis(ws))
	pay := transferJSON(ws[1].pub, chain.NativeAsset, "5")
	id := func(raw *block.Tx, version string) block.Hash { return mustParse(t, e, raw)[0].PoisonID(version) }
	first := id(ws[0].keyed(0, "k", pay), "1")
	if id(ws[0].keyed(7, "k", " "+pay), "1") != first {
		t.Error("a retry has a different ID")
	}
	for name, other := range map[string]block.Hash{
		"the cancellation": id(ws[0].keyed(0, "k", cancelJSON), "1"),
		"another key":      id(ws[0].keyed(0, "l", pay), "1"),
		"another account":  id(ws[1].keyed(0, "k", pay), "1"),
		"another version":  id(ws[0].keyed(0, "k", pay), "2"),
	} {
		if other == first {
			t.Errorf("%s has the same ID", name)
		}
	}
	if plain := ws[0].messages(0, 0, pay); id(plain, "1") != plain.Hash() {
		t.Error("the ID of a transaction without a key is not its hash")
	}
}
