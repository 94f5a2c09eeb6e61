package chain

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

type side string

func (s *side) UnmarshalText(text []byte) error {
	if *s = side(text); *s != "buy" && *s != "sell" {
		return fmt.Errorf("%q is neither buy nor sell", text)
	}
	return nil
}

type leg struct {
	Asset string `json:"asset"`
	Count uint8  `json:"count"`
}

type everything struct {
	To     PublicKey  `json:"to"`
	Amount Amount     `json:"amount"`
	Fee    Amount     `json:"fee,omitzero"`
	Order  block.Hash `json:"order"`
	Side   side       `json:"side"`
	Urgent bool       `json:"urgent,omitempty"`
	Legs   []leg      `json:"legs"`
	Best   leg        `json:"best"`
	Tags   []string
}

func decodeEverything(t *testing.T, text string) (everything, error) {
	t.Helper()
	v, err := jsonscan.Scan([]byte(text), appLimits())
	if err != nil {
		t.Fatal(err)
	}
	f, err := newFields(v, "it")
	if err != nil {
		t.Fatal(err)
	}
	return ReadFields[everything](f)
}

// A struct that encoding/json has encoded decodes to the same value.
func TestReadFieldsRoundTrip(t *testing.T) {
	want := everything{
		To: newWallet(1).pub, Amount: NewAmount(5), Order: block.Hash{7}, Side: "buy", Urgent: true,
		Legs: []leg{{"gold", 3}, {"a\"<", 255}},
		Best: leg{"x", 0}, Tags: []string{"1", ""},
	}
	text, err := codec.CompactJSON(want)
	if err != nil {
		t.Fatal(err)
	}
	got, err := decodeEverything(t, string(text))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v %v", got, err)
	}
	for from, to := range map[string]string{
		`"count":3`:                       `"count":256`,
		`"count":255`:                     `"count":1.0`,
		`"side":"buy"`:                    `"side":"hold"`,
		`"urgent":true`:                   `"urgent":1`,
		`"amount":"5"`:                    `"amount":"0"`,
		`"best":{"asset":"x"`:             `"best":{"asset":"x","more":1`,
		`"Tags":["1"`:                     `"Tags":[1`,
		`"Tags"`:                          `"tags"`,
		want.To.String():                  strings.Repeat("0", 64),
		`"order":"` + want.Order.String(): `"order":"`,
		`"asset":"gold",`:                 ``,
		`{"to"`:                           `{"other":1,"to"`,
	} {
		changed := strings.Replace(string(text), from, to, 1)
		if changed == string(text) {
			t.Errorf("%s is not in %s", from, text)
		}
		if _, err := decodeEverything(t, changed); !errors.Is(err, ErrBadField) {
			t.Errorf("%s: %v", to, err)
		}
	}
}

func TestSignedIntegersAndNull(t *testing.T) {
	type message struct {
		N    int8       `json:"n"`
		List [][]string `json:"list"`
	}
	for text, want := range map[string]string{
		`{"n":-128,"list":null}`: "{-128 []}", `{"n":127,"list":[null,["a"]]}`: "{127 [[] [a]]}",
		`{"n":128,"list":[]}`: "", `{"n":-0,"list":[]}`: "", `{"n":1.0,"list":[]}`: "", `{"n":null,"list":[]}`: "",
	} {
		f, err := ParseFields([]byte(text), "it")
		must(t, err)
		if m, err := ReadFields[message](f); (err == nil) != (want != "") || err == nil && fmt.Sprint(m) != want {
			t.Errorf("%s: %v, %v", text, m, err)
		}
	}
}
