package driver

import (
	"encoding/binary"
	"fmt"
	"io"
)

// frameKind identifies the content of a frame. The client of a [protoElection] connection sends a sequence of frames:
//
//	4 bytes  length of the payload, big-endian, at most [maxMessageBytes]
//	1 byte   kind
//	rest     payload
//
// The server sends nothing but the byte [kindPing] in response to each ping.
type frameKind byte

const (
	kindMessage frameKind = 1 + iota // an election message
	kindGossip                       // a memberlist packet
	kindPing                         // has no payload
)

const frameHeaderBytes = 5

// encodeFrame returns a frame that contains a copy of payload.
func encodeFrame(kind frameKind, payload []byte) []byte {
	b := make([]byte, 0, frameHeaderBytes+len(payload))
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	b = append(b, byte(kind))
	return append(b, payload...)
}

// readFrame reads one frame. It returns [errMalformed], without reading the payload, if the header is invalid.
func readFrame(r io.Reader) (kind frameKind, payload []byte, err error) {
	var header [frameHeaderBytes]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, nil, err
	}
	size, kind := binary.BigEndian.Uint32(header[:]), frameKind(header[4])
	if kind < kindMessage || kind > kindPing || size > maxMessageBytes || (kind == kindPing) != (size == 0) {
		return 0, nil, fmt.Errorf("%w: frame of kind %d with %d bytes", errMalformed, kind, size)
	}
	payload = make([]byte, size)
	if _, err := io.ReadFull(r, payload); err != nil {
		return 0, nil, err
	}
	return kind, payload, nil
}
