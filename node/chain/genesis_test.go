package chain

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

func TestGenesisFile(t *testing.T) {
	g := testGenesis(newWallets(3))
	data, err := json.MarshalIndent(*g, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	back, err := ParseGenesis(data)
	if err != nil {
		t.Fatalf("%v in %s", err, data)
	}
	back.Approvers.PublicKeys = nil // nil in the original
	if !reflect.DeepEqual(back, g) {
		t.Errorf("%s\nread back as %+v", data, back)
	}
}

func TestPackedGenesisDescribesTheSameChain(t *testing.T) {
	g, errPlain := ParseGenesis([]byte(genesisText()))
	packed, errPacked := ParsePackedGenesis([]byte(genesisText()))
	if err := errors.Join(errPlain, errPacked); err != nil {
		t.Fatal(err)
	}
	want, errPlain := json.Marshal(g)
	got, errPacked := json.Marshal(packed)
	if err := errors.Join(errPlain, errPacked); err != nil || string(got) != string(want) {
		t.Errorf("the packed genesis is written as %s, %v, want %s", got, err, want)
	}
	copied := g.Packed()
	clear(g.Balances[newWallet(0).pub])
	clear(packed.Unpacked().Balances[newWallet(0).pub])
	if !reflect.DeepEqual(copied, packed) || packed.Validate() != nil {
		t.Errorf("a change to one copy has affected another: %+v, %+v", copied, packed)
	}
}

func TestAppSectionMayHaveItsOwnBalances(t *testing.T) {
	const app = `{"balances":{"x":{"y":1}}}`
	g, err := ParseGenesis([]byte(strings.TrimSuffix(genesisText(), "}") + `,"app":` + app + "}"))
	if err != nil || string(g.App) != app || len(g.Balances) != 2 {
		t.Errorf("got %+v, %v, want the app section and two accounts", g, err)
	}
}

func genesisText() string {
	a, b := newWallet(0).pub, newWallet(1).pub
	return fmt.Sprintf(`{"chain_id":"c1","chain_version":"1","created":"2026-01-02T03:04:05Z",
		"processor":{"public_key":"%s"},
		"listeners":{"quorum":1,"public_keys":["%s","%s"]},"approvers":{"quorum":0,"public_keys":[]},
		"balances":{"%s":{"native":"5"},"%s":{"gold":"6","native":"7"}}}`, a, a, b, a, b)
}

func TestParseGenesisErrors(t *testing.T) {
	good := genesisText()
	if _, err := ParseGenesis([]byte(good)); err != nil {
		t.Fatal(err)
	}
	a, b := newWallet(0).pub.String(), newWallet(1).pub.String()
	largest, _ := Amount{}.Sub(NewAmount(1))
	for _, c := range []struct{ name, from, to, text string }{
		{"not JSON", `{"chain_id"`, `{chain_id`, "field name"},
		{"unknown field", `"chain_id"`, `"extra":1,"chain_id"`, `"extra"`},
		{"missing field", `"chain_version":"1",`, ``, `"chain_version"`},
		{"missing listeners", `"listeners"`, `"listener"`, `"listeners" is missing`},
		{"twice", `"chain_id":"c1"`, `"chain_id":"c1","chain_id":"c1"`, "repeated"},
		{"empty id", `"c1"`, `""`, "chain_id"},
		{"id with a space", `"c1"`, `"c 1"`, "chain_id"},
		{"created", `2026-01-02T03:04:05Z`, `yesterday`, "created"},
		{"created long ago", `2026-`, `1926-`, "created"},
		{"processor", `"processor":{"public_key":"` + a, `"processor":{"public_key":"` + a[2:], "processor"},
		{
			"zero processor", `"processor":{"public_key":"` + a,
			`"processor":{"public_key":"` + strings.Repeat("0", 64),
			"processor",
		},
		{"unknown field in processor", `"processor":{`, `"processor":{"x":1,`, "processor"},
		{"quorum above", `"quorum":1`, `"quorum":3`, "listeners: quorum 3"},
		{"quorum zero", `"quorum":1`, `"quorum":0`, "listeners: quorum must be at least 1"},
		{"quorum negative", `"quorum":1`, `"quorum":-1`, "quorum"},
		{"listener twice", `["` + a + `","` + b + `"]`, `["` + a + `","` + strings.ToUpper(a) + `"]`, "twice"},
		{"listener bad", `["` + a, `["` + a[1:], "public_keys[0]"},
		{"listener no text", `["` + a + `"`, `[5`, "public_keys[0]"},
		{"account name", `"` + a + `":{`, `"` + a[1:] + `":{`, "balances"},
		{"account twice", `"` + b + `":{`, `"` + strings.ToUpper(a) + `":{`, "twice"},
		{"account repeated", `"` + b + `":{`, `"` + a + `":{`, "twice"},
		{"balances twice", `"balances":`, `"balances":{},"balances":`, "repeated"},
		{"asset twice", `"gold"`, `"native"`, "repeated"},
		{"balance is a number", `"5"`, `5`, "native"},
		{"balance negative", `"5"`, `"-5"`, "native"},
		{"balance zero", `"5"`, `"0"`, "zero"},
		{"no balance", `{"native":"5"}`, `{}`, "empty"},
		{"bad asset", `{"native":"5"}`, `{"na tive":"5"}`, "asset"},
		{"too much in all", `"5"`, `"` + largest.String() + `"`, "2^256"},
	} {
		text := strings.Replace(good, c.from, c.to, 1)
		if text == good {
			t.Fatalf("%s: nothing replaced", c.name)
		}
		if _, err := ParseGenesis([]byte(text)); !errors.Is(err, ErrBadGenesis) ||
			!strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: %v, want %q", c.name, err, c.text)
		}
	}
}

// The genesis file limits the number of assets per account. Otherwise the account could exceed the maximum size of a
// state entry, and no node could build another block.
func TestGenesisLimitsAssetsPerAccount(t *testing.T) {
	w := newWallet(0)
	g := testGenesis([]wallet{w})
	for i := range appdef.MaxHoldings - len(g.Balances[w.pub]) {
		g.Balances[w.pub][fmt.Sprint("a", i)] = NewAmount(1)
	}
	if err := g.Validate(); err != nil {
		t.Error(err)
	}
	g.Balances[w.pub]["more"] = NewAmount(1)
	if err := g.Validate(); !errors.Is(err, ErrBadGenesis) || !strings.Contains(err.Error(), w.pub.String()) {
		t.Errorf("one asset more: %v", err)
	}
}

func TestValidateReportsEverything(t *testing.T) {
	err := (&Genesis{Listeners: SignerSet{Quorum: 2}}).Validate()
	for _, field := range []string{"chain_id", "chain_version", "created", "processor", "listeners"} {
		if err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("%s is not named: %v", field, err)
		}
	}
}
