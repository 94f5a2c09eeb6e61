package chain

import (
	"bytes"
	"encoding/json/jsontext"
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"
)

// checkKeyOrder checks that keys, given in ascending order, have encodings that sort in the same order and decode to
// the original keys.
func checkKeyOrder[K any](t *testing.T, keys ...K) {
	t.Helper()
	layout, err := keyLayoutOf(reflect.TypeFor[K]())
	must(t, err)
	var last []byte
	for i, key := range keys {
		data := layout.encode(nil, key)
		var back K
		if !layout.decode(data, reflect.ValueOf(&back).Elem()) || !reflect.DeepEqual(back, key) {
			t.Errorf("%#v returns as %#v", key, back)
		}
		if layout.decode(data[:len(data)-1], reflect.ValueOf(&back).Elem()) {
			t.Errorf("%#v is decoded without its last byte", key)
		}
		if i > 0 && bytes.Compare(last, data) >= 0 {
			t.Errorf("%#v is not after %#v", key, keys[i-1])
		}
		last = data
	}
}

func TestKeyOrder(t *testing.T) {
	type pair struct {
		Name string `order:"desc"`
		N    int8
	}
	checkKeyOrder(t, "", "\x00", "\x00\x00", "\x00\x01", "\x00\xff", "\x01", "a", "a\x00", "ab", "\xff")
	checkKeyOrder[int64](t, math.MinInt64, -256, -1, 0, 1, 256, math.MaxInt64)
	checkKeyOrder[uint16](t, 0, 9, 10, 255, 256)
	checkKeyOrder(t, false, true)
	checkKeyOrder(t, PublicKey{31: 1}, PublicKey{1}, PublicKey{0xff})
	checkKeyOrder(t, Amount{}, NewAmount(9), NewAmount(256), AmountFromBytes32([32]byte{1}))
	checkKeyOrder(t, time.Time{}, time.Unix(-1, 5).UTC(), time.Unix(0, 0).UTC(), time.Unix(0, 1).UTC())
	checkKeyOrder(t, pair{"ab", 5}, pair{"a\x00", 0}, pair{"a", -1}, pair{"a", 1}, pair{"", -128})
}

// item is the value type of the Maps in these tests.
type item struct {
	Group string
	Price uint64
}

// StreamLabel and AppendedLabel have the marshalers that encoding/json calls since Go 1.27.
type (
	StreamLabel   struct{ Text string }
	AppendedLabel struct{ Text string }
)

func (l StreamLabel) MarshalJSONTo(enc *jsontext.Encoder) error {
	return enc.WriteToken(jsontext.String(l.Text))
}

func (l AppendedLabel) AppendText(b []byte) ([]byte, error) { return append(b, l.Text...), nil }

// pointerKey and pointerEnum have text marshalers that encoding/json does not call for the key of a Go map.
type (
	pointerKey  struct{ Text string }
	pointerEnum int
)

func (e *pointerEnum) MarshalText() ([]byte, error) { return fmt.Append(nil, "e", int(*e)), nil }

func (k *pointerKey) MarshalText() ([]byte, error) { return []byte(k.Text), nil }

func (k *pointerKey) UnmarshalText(text []byte) error {
	k.Text = string(text)
	return nil
}

func TestInvalidMapDeclarations(t *testing.T) {
	NewMap[string, struct {
		At     time.Time
		Big    big.Int
		Shares map[PublicKey]Amount
	}]("good")
	type deposit struct {
		Amount // its MarshalText is promoted to the whole struct
		Owner  PublicKey
	}
	type repriced struct {
		item
		Price Amount
	}
	type streamed struct {
		StreamLabel
		Owner PublicKey
	}
	type appended struct {
		AppendedLabel
		Owner PublicKey
	}
	type inlined struct {
		Item  item `json:",embed"` // Price would hide Item.Price
		Price Amount
	}
	type formatted struct {
		At time.Time `json:",format:unix"`
	}
	type percent struct{ big.Rat } // its AppendText would override a MarshalText of percent
	type Grouped struct{ Group string }
	type regrouped struct {
		*Grouped
		Group int
	}
	type List struct {
		*List
		N int
	}
	NewValue[List]("recursive")
	NewValue[struct{ time.Time }]("promoted")
	NewValue[map[string]struct{ N *big.Int }]("pointers")
	NewValue[map[string][]big.Int]("slices")
	NewValue[struct{ Amount }]("alone")
	index := NewIndex("i", func(int, int) int { return 0 })
	NewMap("first", index)
	for want, declare := range map[string]func(){
		"the name":                              func() { NewMap[int, int]("a\x00") },
		"in a key":                              func() { NewMap[float64, int]("a") },
		"rounded":                               func() { NewMap[int, []struct{ Rate float32 }]("a") },
		"not be stored":                         func() { NewValue[struct{ n int }]("a") },
		"cannot be store":                       func() { NewValue[any]("a") },
		"use a named field":                     func() { NewValue[deposit]("a") },
		"two fields":                            func() { NewValue[repriced]("a") },
		"only the embedded field StreamLabel":   func() { NewValue[streamed]("a") },
		"only the embedded field AppendedLabel": func() { NewValue[appended]("a") },
		"keys of map[*string]":                  func() { NewValue[map[*string]int]("a") },
		"keys of map[float64]":                  func() { NewValue[map[float64]int]("a") },
		"field Rat can":                         func() { NewValue[percent]("a") },
		"field Addr can":                        func() { NewValue[map[struct{ netip.Addr }]int]("a") },
		"keys of map[chain.pointerKey":          func() { NewValue[map[pointerKey]int]("a") },
		"inside a Go map":                       func() { NewValue[map[string][1]struct{ N big.Int }]("a") },
		"needs UnmarshalText":                   func() { NewValue[AppendedLabel]("a") },
		"JSON name Group":                       func() { NewValue[regrouped]("a") },
		"marshaler of chain.pointerEnum":        func() { NewValue[map[pointerEnum]int]("a") },
		"formatted.At":                          func() { NewValue[formatted]("a") },
		"inlined.Item":                          func() { NewValue[inlined]("a") },
		"another Map":                           func() { NewMap("second", index) },
		"requires an oldKey": func() {
			MovedMap("b", NewMap[int, int]("a"), func(_, v int) (string, int) { return "", v }, nil)
		},
	} {
		func() {
			defer func() {
				if got := fmt.Sprint(recover()); !strings.Contains(got, want) {
					t.Errorf("%s, want %s", got, want)
				}
			}()
			declare()
		}()
	}
}
