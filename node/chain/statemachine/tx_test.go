package statemachine

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

func kindOf(err error) ErrorKind {
	if fault, ok := errors.AsType[*TxError](err); ok {
		return fault.Kind
	}
	return 0
}

func TestParse(t *testing.T) {
	ws := newWallets(2)
	e := newExecutor(t, testGenesis(ws))
	raw := ws[0].messages(18446744073709551614, 77, transferJSON(ws[1].pub, "gold", "12")+","+
		strings.ReplaceAll(transferJSON(ws[0].pub, chain.NativeAsset, "3"), `"type"`, `"t\u0079pe"`))
	tx, err := e.Parse(raw)
	if err != nil {
		t.Fatal(err)
	}
	if tx.Raw() != raw || tx.Hash() != raw.Hash() || tx.Sender() != ws[0].pub || tx.Nonce() != 18446744073709551614 ||
		tx.MaxHeight() != 77 || tx.Size() != raw.Size() {
		t.Errorf("%+v", tx)
	}
	want := []chain.Transfer{
		{To: ws[1].pub, Asset: "gold", Amount: chain.NewAmount(12)},
		{To: ws[0].pub, Asset: chain.NativeAsset, Amount: chain.NewAmount(3)},
	}
	if len(tx.messages) != 2 {
		t.Fatalf("messages %+v", tx.messages)
	}
	for i, m := range tx.Messages() {
		if m.Type != "transfer" || m.Value != any(want[i]) {
			t.Errorf("message %d: %+v, want %+v", i, m, want[i])
		}
	}
}

// TestParseErrors changes one part of a valid payload at a time, and signs the result.
func TestParseErrors(t *testing.T) {
	ws := newWallets(2)
	e := newExecutor(t, testGenesis(ws))
	good := fmt.Sprintf(`{"chain_id":"test","public_key":"%s","nonce":0,"messages":[%s],"max_height":0}`,
		ws[0].pub, transferJSON(ws[1].pub, chain.NativeAsset, "5"))
	message := transferJSON(ws[1].pub, chain.NativeAsset, "5")
	key, to := ws[0].pub.String(), ws[1].pub.String()
	for _, c := range []struct {
		name, from, to string
		want           ErrorKind // 0: valid
	}{
		{"as it is", "", "", 0},
		{"upper-case hex", key, strings.ToUpper(key), 0},
		{"no max_height", `,"max_height":0`, ``, 0},
		{"spaces", `"nonce":0`, " \"nonce\" :\n0\t", 0},
		{"another chain", `"test"`, `"Test"`, WrongChain},
		{"empty chain", `"test"`, `""`, WrongChain},
		{"chain is a number", `"test"`, `1`, Malformed},
		{"unknown field", `"nonce"`, `"memo":"","nonce"`, Malformed},
		{"duplicate field", `"nonce":0`, `"nonce":0,"nonce":0`, Malformed},
		{"duplicate field, escaped", `"nonce":0`, `"nonce":0,"n\u006fnce":0`, Malformed},
		{"field in other case", `"nonce"`, `"Nonce"`, Malformed},
		{"missing nonce", `"nonce":0,`, ``, Malformed},
		{"missing key", `"public_key":"` + key + `",`, ``, Malformed},
		{"short key", key, key[2:], Malformed},
		{"long key", key, key + "00", Malformed},
		{"key not hex", key, "g" + key[1:], Malformed},
		{"negative nonce", `"nonce":0`, `"nonce":-1`, Malformed},
		{"negative zero", `"nonce":0`, `"nonce":-0`, Malformed},
		{"nonce as float", `"nonce":0`, `"nonce":0.0`, Malformed},
		{"nonce with exponent", `"nonce":0`, `"nonce":1e1`, Malformed},
		{"nonce as text", `"nonce":0`, `"nonce":"0"`, Malformed},
		{"nonce is null", `"nonce":0`, `"nonce":null`, Malformed},
		{"nonce too large", `"nonce":0`, `"nonce":18446744073709551616`, Malformed},
		{"nonce that is never used", `"nonce":0`, `"nonce":18446744073709551615`, Malformed},
		{"max_height is null", `"max_height":0`, `"max_height":null`, Malformed},
		{"max_height negative", `"max_height":0`, `"max_height":-1`, Malformed},
		{"messages is an object", `"messages":[`, `"messages":{`, Malformed},
		{"no messages", message, ``, Malformed},
		{"message is a text", message, `"transfer"`, Malformed},
		{"empty message", message, `{}`, Malformed},
		{"64 messages", message, message + strings.Repeat(","+message, 63), 0},
		{"65 messages", message, message + strings.Repeat(","+message, 64), Malformed},
		{"unknown type", `"transfer"`, `"mint"`, Malformed},
		{"type is null", `"transfer"`, `null`, Malformed},
		{"unknown field in a message", `"asset"`, `"memo":1,"asset"`, Malformed},
		{"duplicate field in a message", `"asset"`, `"amount":"5","asset"`, Malformed},
		{"missing asset", `"asset":"native",`, ``, Malformed},
		{"an unknown asset is not an error of Parse", `"native"`, `"?"`, 0},
		{"short to", to, to[1:], Malformed},
		{"amount is a number", `"5"`, `5`, Malformed},
		{"amount with a sign", `"5"`, `"+5"`, Malformed},
		{"amount negative", `"5"`, `"-5"`, Malformed},
		{"amount zero", `"5"`, `"0"`, Malformed},
		{"amount with a leading zero", `"5"`, `"05"`, Malformed},
		{"amount with a space", `"5"`, `"5 "`, Malformed},
		{"amount empty", `"5"`, `""`, Malformed},
		{"amount hex", `"5"`, `"0x5"`, Malformed},
		{"amount fraction", `"5"`, `"5.0"`, Malformed},
		{"amount 2^256", `"5"`, `"` + two256.String() + `"`, Malformed},
		{"amount escaped", `"5"`, `"\u0035"`, 0},
		{"trailing text", `,"max_height":0}`, `} {}`, Malformed},
		{"a list", good, `[` + good + `]`, Malformed},
		{"a text", good, `"x"`, Malformed},
		{"nothing", good, ``, Malformed},
	} {
		payload := strings.Replace(good, c.from, c.to, 1)
		_, err := e.Parse(ws[0].sign(payload))
		if got := kindOf(err); got != c.want || (err == nil) != (c.want == 0) {
			t.Errorf("%s: %v, want kind %d", c.name, err, c.want)
		}
		if err != nil && strings.ContainsAny(err.Error(), "\n\r") {
			t.Errorf("%s: the message has more than one line: %q", c.name, err)
		}
	}
}

func TestParseSignature(t *testing.T) {
	ws := newWallets(2)
	e := newExecutor(t, testGenesis(ws))
	good := ws[0].transfer(0, ws[1].pub, "5")
	for i := range 3 { // later rounds find the valid signature in the cache
		for name, tx := range map[string]*block.Tx{
			"other signer": {Payload: good.Payload, Signature: block.SignTx(ws[1].key, good.Payload).Signature},
			"no signature": {Payload: good.Payload},
			"other payload": {
				Payload:   []byte(strings.Replace(string(good.Payload), `"5"`, `"6"`, 1)),
				Signature: good.Signature,
			},
			"other signature": {Payload: good.Payload, Signature: ws[0].transfer(1, ws[1].pub, "5").Signature},
		} {
			if _, err := e.Parse(tx); kindOf(err) != BadSignature {
				t.Errorf("%s, round %d: %v", name, i, err)
			}
		}
		if _, err := e.Parse(good); err != nil {
			t.Error(err)
		}
	}
}

func TestParseTooLarge(t *testing.T) {
	ws := newWallets(2)
	e := newExecutor(t, counterGenesis(ws), counter("c1"))
	put := func(value string) *block.Tx {
		return ws[0].messages(0, 0, `{"type":"put","key":"k","value":"`+value+`"}`)
	}
	fill := strings.Repeat("x", block.MaxPayloadBytes-len(put("").Payload))
	if _, err := e.Parse(put(fill)); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if _, err := e.Parse(put(fill + "x")); kindOf(err) != TooLarge {
		t.Errorf("above the limit: %v", err)
	}
}

func TestPaddingIsAtMostHalf(t *testing.T) {
	ws := newWallets(2)
	e := newExecutor(t, testGenesis(ws))
	text := string(ws[0].transfer(0, ws[1].pub, "5").Payload)
	var indented bytes.Buffer
	if err := json.Indent(&indented, []byte(text), "", "    "); err != nil {
		t.Fatal(err)
	}
	asset := func(name string) string { return strings.Replace(text, `"native"`, `"`+name+`"`, 1) }
	for _, c := range []struct {
		name, payload string
		want          ErrorKind
	}{
		{"indented", indented.String(), 0},
		{"half", text + strings.Repeat(" ", len(text)), 0},
		{"a byte more than half", text + strings.Repeat(" ", len(text)+1), Malformed},
		{
			"of all kinds", strings.Repeat("\n", 100) + strings.Replace(text, ":", strings.Repeat(" \r\t", 200)+":", 1),
			Malformed,
		},
		{"in a string", asset(strings.Repeat(" ", codec.MaxNameBytes)), 0},
		{"a name longer than any asset has", asset(strings.Repeat("x", codec.MaxNameBytes+1)), Malformed},
		{"some letters escaped", asset(strings.Repeat(`\u0078`, 10)), 0},
		{"all letters escaped", asset(strings.Repeat(`\u0078`, codec.MaxNameBytes)), Malformed},
		{"other characters escaped", asset(strings.Repeat(`\u0026`, codec.MaxNameBytes)), 0},
	} {
		if _, err := e.Parse(ws[0].sign(c.payload)); kindOf(err) != c.want {
			t.Errorf("%s: %v, want kind %d", c.name, err, c.want)
		}
	}
}

// forgeTransfer returns a transfer from the account with the all-zero public key, signed without a private key.
func forgeTransfer(t *testing.T, to chain.PublicKey) *block.Tx {
	t.Helper()
	for nonce := range uint64(100) { // about every fourth payload works
		var w wallet
		raw := &block.Tx{
			Payload: fmt.Appendf(nil,
				`{"chain_id":"test","public_key":"%s","nonce":0,"messages":[%s],"max_height":%d}`, w.pub,
				transferJSON(to, chain.NativeAsset, "1"), nonce),
			Signature: block.Signature{0: 1},
		}
		if raw.Verify(w.pub[:]) {
			return raw
		}
	}
	t.Fatal("no payload was found")
	return nil
}

func TestUnsafeKeysAreRefused(t *testing.T) {
	ws := newWallets(1)
	g := testGenesis(ws)
	e := newExecutor(t, g)
	if _, err := e.Parse(forgeTransfer(t, ws[0].pub)); kindOf(err) != BadSignature ||
		!strings.Contains(err.Error(), "anybody") {
		t.Errorf("sender: %v", err)
	}
	notCanonical := chain.PublicKey(bytes.Repeat([]byte{0xff}, len(chain.PublicKey{})))
	for _, k := range []chain.PublicKey{{}, {1}, {31: 0x80}, notCanonical} {
		if _, err := e.Parse(ws[0].transfer(0, k, "1")); kindOf(err) != Malformed ||
			!strings.Contains(err.Error(), chain.ErrUnsafeKey.Error()) {
			t.Errorf("receiver %s: %v", k, err)
		}
		_, s := newChain(t, g)
		ctx := callContext{overlay: newOverlay(s.tree)}
		if err := ctx.Transfer(ws[0].pub, k, chain.NativeAsset, chain.NewAmount(1)); !errors.Is(err,
			chain.ErrUnsafeKey) {
			t.Errorf("an App pays %s: %v", k, err)
		}
		for name, change := range map[string]func(*chain.Genesis){
			"balances": func(g *chain.Genesis) {
				g.Balances[k] = map[string]chain.Amount{chain.NativeAsset: chain.NewAmount(1)}
			},
			"processor": func(g *chain.Genesis) { g.Processor.PublicKey = k },
			"listeners": func(g *chain.Genesis) {
				g.Listeners = chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{k}}
			},
			"approvers:": func(g *chain.Genesis) {
				g.Approvers = chain.SignerSet{Quorum: 1, PublicKeys: []chain.PublicKey{k}}
			},
		} {
			bad := g.Unpacked()
			change(bad)
			if err := bad.Validate(); !errors.Is(err, chain.ErrBadGenesis) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s in a genesis as %s: %v", k, name, err)
			}
		}
	}
}

// naming returns a signed transfer whose genesis field is set to the hash zero.
func (w wallet) naming(zero string, to chain.PublicKey) *block.Tx {
	return w.sign(fmt.Sprintf(`{"chain_id":"test","genesis":"%s","public_key":"%s","nonce":0,"messages":[%s]}`,
		zero, w.pub, transferJSON(to, chain.NativeAsset, "1")))
}

func TestGenesisHashBindsATransaction(t *testing.T) {
	ws := newWallets(2)
	e := newExecutor(t, testGenesis(ws)) // builds its genesis block on demand
	zero, _, err := newExecutor(t, testGenesis(ws)).Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	hash := zero.Hash().String()
	for _, text := range []string{hash, strings.ToUpper(hash)} {
		if tx, err := e.Parse(ws[0].naming(text, ws[1].pub)); err != nil || !tx.HasGenesisHash() {
			t.Errorf("own chain: %v", err)
		}
	}
	if tx, err := e.Parse(ws[0].transfer(0, ws[1].pub, "1")); err != nil || tx.HasGenesisHash() {
		t.Errorf("none: %v", err)
	}
	twin := testGenesis(ws)
	twin.Created = twin.Created.Add(1)
	other, s := newChain(t, twin)
	tx := ws[0].naming(hash, ws[1].pub)
	if _, err := other.Parse(tx); kindOf(err) != WrongChain {
		t.Errorf("another chain of the same id: %v", err)
	}
	// A block that contains the transaction is rejected too.
	b := block.New(block.Header{
		ChainID: "test", Height: 1, Parent: s.BlockHash(), TimeMs: s.TimeMs(),
		ChainVersion: chain.LedgerVersion, Genesis: s.BlockHash(),
	}, []*block.Tx{tx})
	if _, err := other.Apply(s, b); !errors.Is(err, errInvalidBlock) || !strings.Contains(err.Error(), "wrong_chain") {
		t.Errorf("in a block: %v", err)
	}
	recorded := testGenesis(ws)
	recorded.BlockZero = chain.BlockZeroRecord{Source: e.GenesisSource(), StateRoot: block.Hash{1}}
	known := newExecutor(t, recorded)
	if _, err := known.Parse(tx); kindOf(err) != WrongChain {
		t.Errorf("a hash that was recorded: %v", err)
	}
	for _, bad := range []string{"", hash[1:], hash + "00", strings.Repeat("g", 64)} {
		if _, err := e.Parse(ws[0].naming(bad, ws[1].pub)); kindOf(err) != Malformed {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// Parse must return an untyped nil, so that callers can compare the error with nil.
func TestParseReturnsUntypedNil(t *testing.T) {
	ws := newWallets(1)
	e := newExecutor(t, testGenesis(ws))
	if tx, err := e.Parse(ws[0].sign("{")); tx != nil || err == nil {
		t.Errorf("%v, %v", tx, err)
	}
}

func FuzzParse(f *testing.F) {
	ws := newWallets(2)
	e, s := newChain(f, testGenesis(ws))
	f.Add(ws[0].transfer(0, ws[1].pub, "5").Payload)
	f.Add(ws[0].messages(1, 2, transferJSON(ws[1].pub, "gold", "1")+","+transferJSON(ws[0].pub, chain.NativeAsset,
		"2")).Payload)
	f.Add([]byte(`{"chain_id":"test","public_key":"\u0030","nonce":1.5,"messages":[[]]}`))
	f.Fuzz(func(t *testing.T, payload []byte) {
		raw := block.SignTx(ws[0].key, payload)
		tx, err := e.Parse(raw)
		if err != nil {
			if kindOf(err) == 0 {
				t.Errorf("not a TxError: %v", err)
			}
			return
		}
		if tx.Sender() != ws[0].pub {
			t.Fatalf("signed by another: %s", tx.Sender())
		}
		for _, m := range tx.Messages() {
			if m.Value.(chain.Transfer).Amount.IsZero() {
				t.Error("nothing is moved")
			}
		}
		b, next, results, err := e.Build(s, BuildSpec{}, []*Tx{tx})
		if err != nil {
			t.Fatal(err)
		}
		if b == nil {
			if results[0].Err == nil {
				t.Errorf("no reason: %+v", results[0])
			}
			return
		}
		applied, err := newExecutor(t, testGenesis(ws)).Apply(s, b)
		if err != nil || applied.Root() != next.Root() {
			t.Errorf("Apply differs: %v", err)
		}
	})
}
