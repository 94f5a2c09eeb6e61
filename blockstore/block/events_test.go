package block

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func testEvents() *Events {
	return &Events{Height: 7, Previous: Hash{1, 2}, List: []Event{
		{Tx: 0, Type: "trade", Fields: json.RawMessage(`{"price":3}`)},
		{Tx: 0, Type: "trade", Fields: json.RawMessage(`{"price":4}`)},
		{Tx: 9, Type: "closed", Fields: json.RawMessage(`{}`)},
	}}
}

func TestEventsRoundTrip(t *testing.T) {
	e := testEvents()
	got, err := decodeEvents(7, e.Encode())
	if err != nil || !reflect.DeepEqual(got, e) {
		t.Fatalf("%+v %v", got, err)
	}
	for n := range e.Encode() {
		if _, err := decodeEvents(7, e.Encode()[:n]); !errors.Is(err, ErrMalformed) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
	if _, err := decodeEvents(7, append(e.Encode(), 0)); !errors.Is(err, ErrMalformed) {
		t.Errorf("a trailing byte: %v", err)
	}
}

func TestOnlyStoredEventsSkipJSONValidation(t *testing.T) {
	e := testEvents()
	e.List[len(e.List)-1].Fields = json.RawMessage(`{"a":`)
	if _, err := decodeEvents(7, e.Encode()); !errors.Is(err, ErrMalformed) {
		t.Errorf("decodeEvents: %v, want ErrMalformed", err)
	}
	if got, err := DecodeStoredEvents(7, e.Encode()); err != nil || !reflect.DeepEqual(got, e) {
		t.Errorf("DecodeStoredEvents: %+v, %v", got, err)
	}
}

// Hash processes the encoding in chunks. The result must not depend on where the chunk boundaries fall.
func TestEventsHashMatchesEncoding(t *testing.T) {
	e := testEvents()
	for n := range 60 {
		e.List = append(e.List, Event{Tx: 9, Type: "t", Fields: fmt.Appendf(nil, `{"a":"%*s"}`, n*n, "")})
		want := sha256.Sum256(append([]byte(eventsDomain+"\x00\x00\x00\x00\x00\x00\x00\x07"), e.Encode()...))
		if e.Hash() != want || e.Size() != len(e.Encode()) {
			t.Fatalf("%d events: hash %s, want %x; size %d", len(e.List), e.Hash(), want, e.Size())
		}
	}
}

// Changing any part of the events must change their hash.
func TestEventsHashCoversEverything(t *testing.T) {
	seen := map[Hash]string{testEvents().Hash(): "unchanged"}
	for name, change := range map[string]func(e *Events){
		"height":   func(e *Events) { e.Height++ },
		"previous": func(e *Events) { e.Previous[31]++ },
		"tx":       func(e *Events) { e.List[0].Tx++ },
		"type":     func(e *Events) { e.List[0].Type = "trada" },
		"fields":   func(e *Events) { e.List[2].Fields = json.RawMessage(`[]`) },
		"order":    func(e *Events) { e.List[0], e.List[1] = e.List[1], e.List[0] },
		"count":    func(e *Events) { e.List = e.List[:2] },
	} {
		e := testEvents()
		change(e)
		if same, ok := seen[e.Hash()]; ok {
			t.Errorf("%s: the hash is that of %s", name, same)
		}
		seen[e.Hash()] = name
	}
}

func FuzzDecodeEvents(f *testing.F) {
	f.Add(testEvents().Encode())
	f.Fuzz(func(t *testing.T, data []byte) {
		e, err := decodeEvents(1, data)
		if err == nil && string(e.Encode()) != string(data) {
			t.Errorf("%x is encoded as %x", data, e.Encode())
		}
	})
}

func TestEventsMustMatchHeader(t *testing.T) {
	e := testEvents()
	h := Header{Genesis: Hash{1}, Height: e.Height, EventsHeight: e.Height, EventsHash: e.Hash()}
	if _, err := DecodeEventsOf(&h, e.Encode()); err != nil {
		t.Fatal(err)
	}
	forged := testEvents()
	forged.List[0].Tx++
	for name, data := range map[string][]byte{"missing": nil, "forged": forged.Encode()} {
		if _, err := DecodeEventsOf(&h, data); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s events: %v", name, err)
		}
	}
	h.Height++ // a block without events repeats the hash of the latest events
	if err := h.CheckEvents(e); !errors.Is(err, ErrMalformed) {
		t.Errorf("an earlier block's events: %v", err)
	}
}

func TestEventsMustBeJSON(t *testing.T) {
	nested := func(levels int) string { return strings.Repeat("[", levels) + strings.Repeat("]", levels) }
	for fields, valid := range map[string]bool{
		nested(maxDecoderDepth + 1): true, `{"a":"` + "\xff" + `","a":` + nested(maxDecoderDepth) + "}": true,
		"": false, "{}{}": false, `{"a":}`: false, nested(maxDecoderDepth - 1)[:maxDecoderDepth]: false,
	} {
		e := testEvents()
		e.List[0].Fields = []byte(fields)
		if _, err := decodeEvents(e.Height, e.Encode()); (err == nil) != valid {
			t.Errorf("%.20q: error %v, want valid = %t", fields, err, valid)
		}
	}
}
