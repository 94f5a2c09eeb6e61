package fundfile

import (
	"crypto/ed25519"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/chain"
)

// accounts expands the placeholders in the files of these tests.
var accounts = strings.NewReplacer("ANN", strings.Repeat("a1", 32), "BOB", strings.Repeat("b2", 32),
	"UPPER", strings.Repeat("A1", 32), "ZERO", strings.Repeat("0", 64), "HALF", "6"+strings.Repeat("0", 76))

func describe(f *File) string {
	var rows []string
	for _, b := range f.Balances {
		rows = append(rows, fmt.Sprintf("%s=%s:%s", b.Account, b.Amount, b.Asset))
	}
	return strings.Join(rows, " ")
}

func TestLayouts(t *testing.T) {
	for name, text := range map[string]string{
		"no header":        "ANN,5\nBOB,70",
		"header":           "account,amount\r\nANN,5\r\nBOB,70\r\n",
		"carriage returns": "account,amount\rANN,5\rBOB,70\r",
		"semicolons":       "sep=;\nPublic Key;Balance\nANN;5,00\nBOB;70\n",
		"tabs":             "note\taddress\tbalance\n\tANN\t5\nx\tBOB\t70\n",
		"title":            "Balances on 1 May,,\n,,\nAmount,Name,Account\n5,\"Ann, \nJr.\",UPPER\n,,\n70,Bob,BOB\n\n",
		"padding":          "account , amount\n ANN , \"5\"\nBOB,070 \n",
		"holders":          "\"HolderAddress\",\"Balance\",\"Pending\"\n\"ANN\",\"5\",\"No\"\n\"BOB\",\"70\",\"No\"\n",
		"asset":            "account,currency,amount\nANN,native,5\nANN,gold,0\nBOB,native,70\nBOB,,\nZERO,native,-\n",
	} {
		f, err := Parse(accounts.Replace(text), NumberFormat{})
		if want := accounts.Replace("ANN=5:native BOB=70:native"); err != nil || describe(f) != want {
			t.Errorf("%s: got %+v, %v, want %s", name, f, err, want)
		}
	}
}

func TestSummary(t *testing.T) {
	const wallet = "0x5aAeb6053F3E94C9b9A09f33669435E7Ef1BeAed"
	f, err := Parse(accounts.Replace("account,amount,asset,name\nANN,5,gold,\nBOB,0,gold,\n"+wallet+",2,gold,\n"),
		NumberFormat{})
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(f.Totals, f.Skipped, f.IgnoredColumns); got != "map[gold:7] 1 [name]" {
		t.Errorf("got %s, want 7 gold, one skipped row, and the ignored column", got)
	}
	if want, _ := chain.ParseAccount(wallet); f.Balances[1].Account != want {
		t.Errorf("the wallet's account is %s, want %s", f.Balances[1].Account, want)
	}
}

func TestAccountsThatMayNotBeSpendable(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public()
	offCurve, wallet := "02"+strings.Repeat("0", 62), "0x"+strings.Repeat("a", 40)
	f, err := Parse(fmt.Sprintf("%x,1\n%s,2\n%s,3\n", key, offCurve, wallet), NumberFormat{})
	if err != nil || !slices.Equal(f.Ownerless, []int{2}) || !slices.Equal(f.Wallets, []int{3}) {
		t.Errorf("got %+v, %v, want no owner on line 2, and a wallet on line 3", f, err)
	}
}

func TestErrorsNameTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"":                                            "no header",
		"who,what,note\nANN,5,x":                      "no header",
		"ANN,1,000":                                   "no header",
		"account,amount\nANN,0":                       "no balance",
		"ANN,5\nBOB,1,000":                            "line 2: want 2 fields",
		"account,amount,asset\nBOB,1,000,":            "line 2: want 3 fields",
		"xANN,5\nBOB,7":                               "line 1 is neither",
		"\nAccount,Balance (EUR)\nBOB,7":              "line 2 is neither",
		"account,amount\n\nANN,5\n,5":                 `line 4: the account is ""`,
		"account,amount\nANN,5\nTotal,5":              `line 3: the account is "Total"`,
		"account,amount\nZERO,5":                      "line 2: the account",
		"ANN,5\nBOB,6\nUPPER,5":                       "line 3: line 1 already",
		"ANN,0\nANN,5":                                "line 2: line 1 already",
		"ANN,HALF\nBOB,HALF":                          "line 2: the total",
		"title\naccount,amount,balance\nANN,1,2":      `line 2: both "amount" and "balance"`,
		"account,amount,asset\nANN,5,gold\nBOB,5,":    `line 3: the asset is ""`,
		"account,amount,asset\nANN,5,Native":          "line 2: Native and native",
		"account,amount,asset\nANN,5,eur\nBOB,5,EUR":  "line 3: EUR and eur",
		"account,amount,note\nANN,5,\"x\nBOB,5,y\n":   "line 2",
		"account,amount,note\nANN,5,\"x\ny\"\nBOB,x,": `line 4: the amount "x"`,
	} {
		if _, err := Parse(accounts.Replace(text), NumberFormat{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestAmounts(t *testing.T) {
	for _, c := range []struct {
		text       string
		format     NumberFormat
		want, fail string
	}{
		{text: "123456789012345678901234567890", want: "123456789012345678901234567890"},
		{text: "100.00", want: "100"},
		{text: "1,234,567", want: "1234567"},
		{text: "1.234.567", want: "1234567"},
		{text: "12,34,567", want: "1234567"},
		{text: "1\u202f234", want: "1234"},
		{text: "1'234.50", format: NumberFormat{Decimals: 2}, want: "123450"},
		{text: "1.234,5", format: NumberFormat{Decimals: 2}, want: "123450"},
		{text: "7", format: NumberFormat{Decimals: 2}, want: "700"},
		{text: "0,125", format: NumberFormat{Decimals: 3}, want: "125"},
		{text: "1,234", format: NumberFormat{DecimalMark: "."}, want: "1234"},
		{text: "1,234", format: NumberFormat{Decimals: 3, DecimalMark: ","}, want: "1234"},
		{text: "1,234", format: NumberFormat{Decimals: 3, DecimalMark: "."}, want: "1234000"},
		{text: "1,234", fail: "ambiguous"},
		{text: "1.000", fail: "ambiguous"},
		{text: "1,5", format: NumberFormat{Decimals: 2, DecimalMark: "."}, fail: "decimal mark"},
		{text: "12.34", fail: "--fund-decimals"},
		{text: "0.001", format: NumberFormat{Decimals: 2}, fail: "--fund-decimals"},
		{text: "1.23457E+18", fail: "exponent"},
		{text: "1\xa0234", fail: "CSV UTF-8"},
		{text: "-5", fail: "not a number"},
		{text: "(5)", fail: "not a number"},
		{text: "$5", fail: "not a number"},
		{text: "1 2", fail: "not a number"},
		{text: "#N/A", fail: "not a number"},
		{text: "2", format: NumberFormat{Decimals: MaxDecimals}, fail: "2^256"},
	} {
		got, err := c.format.parse(c.text)
		if c.fail == "" && (err != nil || got.String() != c.want) ||
			c.fail != "" && (err == nil || !strings.Contains(err.Error(), c.fail)) {
			t.Errorf("%q with %+v: got %s, %v, want %s%s", c.text, c.format, got, err, c.want, c.fail)
		}
	}
}
