package driver

import (
	"bytes"
	"errors"
	"testing"
)

// An invalid header is rejected without waiting for the payload that it declares.
func TestInvalidFrameHeaders(t *testing.T) {
	for name, frame := range map[string][]byte{
		"too long":            encodeFrame(kindMessage, make([]byte, maxMessageBytes+1)),
		"kind 0":              encodeFrame(0, []byte{1}),
		"unknown kind":        encodeFrame(kindPing+1, []byte{1}),
		"empty packet":        encodeFrame(kindGossip, nil),
		"ping with a payload": encodeFrame(kindPing, []byte{1}),
	} {
		if _, _, err := readFrame(bytes.NewReader(frame[:frameHeaderBytes])); !errors.Is(err, errMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzReadFrame checks that an accepted frame is within the size limit, and encodes as exactly the bytes consumed.
func FuzzReadFrame(f *testing.F) {
	f.Add(append(encodeFrame(kindMessage, []byte("payload")), encodeFrame(kindPing, nil)...))
	f.Add(encodeFrame(kindPing, nil))
	f.Add([]byte{255, 255, 255, 255, byte(kindGossip)})
	f.Fuzz(func(t *testing.T, input []byte) {
		r := bytes.NewReader(input)
		kind, payload, err := readFrame(r)
		if err != nil {
			return
		}
		consumed := input[:len(input)-r.Len()]
		if len(payload) > maxMessageBytes || !bytes.Equal(encodeFrame(kind, payload), consumed) {
			t.Fatalf("read %x as kind %d with the payload %x", consumed, kind, payload)
		}
	})
}
