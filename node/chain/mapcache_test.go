package chain

import (
	"encoding/json/jsontext"
	"errors"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"
)

// jsonCounter, streamCounter and textCounter are plain types with custom unmarshalers.
type (
	jsonCounter   int
	streamCounter int
	textCounter   int
)

func (c *jsonCounter) UnmarshalJSON(text []byte) error {
	*c = jsonCounter(len(text))
	return nil
}

func (c *streamCounter) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	text, err := dec.ReadValue()
	*c = streamCounter(len(text))
	return err
}

func (c *textCounter) UnmarshalText(text []byte) error {
	*c = textCounter(len(text))
	return nil
}

func TestIsCacheable(t *testing.T) {
	type payment struct {
		To      PublicKey
		Amounts [2]Amount
	}
	for want, values := range map[bool][]any{
		true: {"", false, int8(0), time.Second, payment{}, struct{ payment }{}},
		false: {
			[]byte{},
			map[string]int{},
			new(int),
			[1][]int{},
			struct{ *payment }{},
			time.Time{},
			big.Int{},
			jsonCounter(0), streamCounter(0), textCounter(0),
			[1]jsonCounter{},
			struct{ C textCounter }{},
		},
	} {
		for _, v := range values {
			if got := isCacheable(reflect.TypeOf(v)); got != want {
				t.Errorf("isCacheable(%T) = %v, want %v", v, got, want)
			}
		}
	}
}

func TestValueCacheSkipsInvalidAndLargeValues(t *testing.T) {
	m := NewMap[int, string]("m")
	for _, c := range []struct {
		text   string
		err    error
		cached bool
	}{
		{`"small"`, nil, true},
		{`7`, ErrMapChanged, false},
		{`"` + strings.Repeat("x", maxCachedValueBytes) + `"`, nil, false},
	} {
		_, err := m.decodeValue([]byte(c.text))
		if _, cached := m.decoded.get([]byte(c.text)); cached != c.cached || !errors.Is(err, c.err) {
			t.Errorf("%.10s: cached %v, error %v, want %v, %v", c.text, cached, err, c.cached, c.err)
		}
	}
}
