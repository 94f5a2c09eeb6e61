package driver

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Each long message and each memberlist exchange uses its own TCP connection, which starts with this handshake:
//
//	client   "baton/call/v1\n", kind, 16 random bytes, length of its id, its id
//	server   16 random bytes, length of its id, its id
//	client   an empty record
//
// The rest of the connection consists of records. Each is a 4-byte big-endian length followed by AES-256-GCM
// ciphertext, with a separate sequence number for each direction. The key is derived from the two nodes' shared secret
// and the handshake. A recorded connection therefore cannot be replayed, and the server reads only about 120 bytes
// before the client has proven its identity.
const (
	streamPrefix   = "baton/call/v1\n"
	streamPurpose  = "stream\n"
	maxRecordBytes = maxMessageBytes
	greetingBytes  = 16 + 1 // random bytes and the length of the id
	// emptyRecordBytes is the size of an empty record, which consists only of the authentication tag.
	emptyRecordBytes = 16
)

var streamKinds = []byte{kindMessage, kindGossip, kindFallback, kindProbe}

// stream is an authenticated, encrypted connection. It supports one concurrent reader and one concurrent writer.
type stream struct {
	net.Conn
	sessions       *peerSessions
	peer           core.NodeID
	secret         secret // the secret from which the out cipher is derived
	out, in        cipher.AEAD
	sent, received uint64
	rest           []byte // decrypted data that [stream.Read] has not returned yet
}

// greeting returns this node's part of the handshake: 16 random bytes and its length-prefixed id.
func (d *keyDeriver) greeting() []byte {
	b := make([]byte, 16, greetingBytes+len(d.id))
	_, _ = rand.Read(b) // cannot fail
	return append(append(b, byte(len(d.id))), d.id...)
}

// readGreeting reads the peer's greeting, and returns its raw bytes and the node id that it contains.
func readGreeting(r io.Reader) ([]byte, core.NodeID, error) {
	b := make([]byte, greetingBytes, greetingBytes+maxIDBytes)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, "", err
	}
	n := int(b[greetingBytes-1])
	if n == 0 || n > maxIDBytes {
		return nil, "", fmt.Errorf("%w: handshake has an invalid id length of %d bytes", errMalformed, n)
	}
	b = b[:greetingBytes+n]
	_, err := io.ReadFull(r, b[greetingBytes:])
	return b, core.NodeID(b[greetingBytes:]), err
}

// connect performs the client side of the handshake on conn, and returns the resulting stream. The caller must set a
// deadline.
func (p *peerSessions) connect(conn net.Conn, kind byte) (*stream, error) {
	hello := append(append([]byte(streamPrefix), kind), p.greeting()...)
	if _, err := conn.Write(hello); err != nil {
		return nil, err
	}
	answer, peer, err := readGreeting(conn)
	if err != nil {
		return nil, err
	}
	to, from, err := p.secretsWith(peer)
	if err != nil {
		return nil, err
	}
	s, err := p.newStream(conn, peer, to[0], from[0], hello, answer)
	if err != nil {
		return nil, err
	}
	return s, s.writeRecord(nil)
}

// accept performs the server side of the handshake on conn, and returns the stream once the client has proven its
// identity. The caller must set a deadline.
func (p *peerSessions) accept(conn net.Conn) (s *stream, kind byte, err error) {
	first := make([]byte, len(streamPrefix)+1)
	if _, err := io.ReadFull(conn, first); err != nil {
		return nil, 0, err
	}
	kind = first[len(streamPrefix)]
	if string(first[:len(streamPrefix)]) != streamPrefix || !slices.Contains(streamKinds, kind) {
		return nil, 0, fmt.Errorf("%w: connection starts with the unknown prefix %q", errMalformed, first)
	}
	greeting, peer, err := readGreeting(conn)
	if err != nil {
		return nil, 0, err
	}
	to, from, err := p.secretsWith(peer)
	if err != nil {
		return nil, 0, err
	}
	answer := p.greeting()
	if _, err := conn.Write(answer); err != nil {
		return nil, 0, err
	}
	proof := make([]byte, 4+emptyRecordBytes)
	if _, err := io.ReadFull(conn, proof); err != nil {
		return nil, 0, err
	}
	// Do not allocate a larger record for a client that has not authenticated yet.
	if n := binary.BigEndian.Uint32(proof); n != emptyRecordBytes {
		return nil, 0, fmt.Errorf("%w: first record has an unexpected size of %d bytes", errMalformed, n)
	}
	for i := range from {
		s, err := p.newStream(conn, peer, to[i], from[i], append(first, greeting...), answer)
		if err != nil {
			return nil, 0, err
		}
		if b, err := s.readRecord(bytes.NewReader(proof)); err == nil && len(b) == 0 {
			return s, kind, nil
		}
	}
	return nil, 0, fmt.Errorf("%w: failed to authenticate connection from %s", errMalformed, peer)
}

func (p *peerSessions) newStream(
	conn net.Conn, peer core.NodeID, to, from secret, hello, answer []byte,
) (*stream, error) {
	s := &stream{Conn: conn, sessions: p, peer: peer, secret: to}
	var err error
	if s.out, err = to.deriveCipher(streamPurpose, hello, answer); err != nil {
		return nil, err
	}
	s.in, err = from.deriveCipher(streamPurpose, hello, answer)
	return s, err
}

func recordNonce(number uint64) []byte {
	return binary.BigEndian.AppendUint64(make([]byte, 4, 12), number)
}

func (s *stream) writeRecord(b []byte) error {
	out := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(b)+s.out.Overhead()), uint32(len(b)+s.out.Overhead()))
	out = s.out.Seal(out, recordNonce(s.sent), b, nil)
	s.sent++
	_, err := s.Conn.Write(out)
	return err
}

// readRecord reads and decrypts the next record. It returns io.EOF if there are no more records.
func (s *stream) readRecord(r io.Reader) ([]byte, error) {
	var length [4]byte
	if _, err := io.ReadFull(r, length[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n < uint32(s.in.Overhead()) || n > uint32(maxRecordBytes+s.in.Overhead()) {
		return nil, fmt.Errorf("%w: record has an invalid size of %d bytes", errMalformed, n)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, noEOF(err)
	}
	b, err := s.in.Open(b[:0], recordNonce(s.received), b, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: failed to authenticate record from %s", errMalformed, s.peer)
	}
	s.received++
	if err := s.checkKeys(); err != nil {
		return nil, err
	}
	return b, nil
}

// checkKeys returns an error if the key that the stream was opened with has since been revoked. An open connection
// must not outlive its key.
func (s *stream) checkKeys() error {
	to, _, err := s.sessions.secretsWith(s.peer)
	if err == nil && !slices.ContainsFunc(to, func(x secret) bool { return bytes.Equal(x, s.secret) }) {
		err = fmt.Errorf("%w: the keys shared with %s have changed", errMalformed, s.peer)
	}
	return err
}

// nextRecord returns the next record, or false if none arrives within patience. It sets the connection's deadline,
// which also applies to subsequent writes.
func (s *stream) nextRecord(patience time.Duration) ([]byte, bool) {
	if s.SetDeadline(time.Now().Add(patience)) != nil {
		return nil, false
	}
	b, err := s.readRecord(s.Conn)
	return b, err == nil
}

// remoteIP returns the IP address of the peer, without a port.
func (s *stream) remoteIP() netip.AddrPort {
	ap, _ := netip.ParseAddrPort(s.RemoteAddr().String()) // stays zero if this is not an IP connection
	return netip.AddrPortFrom(ap.Addr(), 0)
}

func noEOF(err error) error {
	if err == io.EOF { //nolint:errorlint // io returns it unwrapped
		return io.ErrUnexpectedEOF
	}
	return err
}

// Read implements net.Conn.
func (s *stream) Read(p []byte) (int, error) {
	for len(s.rest) == 0 && len(p) > 0 {
		b, err := s.readRecord(s.Conn)
		if err != nil {
			return 0, err
		}
		s.rest = b
	}
	n := copy(p, s.rest)
	s.rest = s.rest[n:]
	return n, nil
}

// Write implements net.Conn.
func (s *stream) Write(p []byte) (int, error) {
	for n := 0; n < len(p); {
		part := p[n:min(n+maxRecordBytes, len(p))]
		if err := s.writeRecord(part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return len(p), nil
}
