package driver

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// Every datagram is encrypted and authenticated for one specific sender and receiver (R3 in PROTOCOL.md). The layout
// is:
//
//	14 bytes  "baton/raft/v1\n"
//	1         kind
//	16, 8     the sender's session id, and the datagram's sequence number in that session, big-endian
//	1 + n     length of the sender's id, followed by the id
//	8, 8      the receiver's challenge, the sender's challenge     | AES-256-GCM, with a key derived from the two
//	          payload                                              | nodes' shared secret and the session id; the
//	16        tag                                                  | preceding fields are authenticated too
//
// To prevent replays, a receiver accepts each sequence number of a session only once. It accepts a new session only if
// the datagram includes the challenge, a random number that the receiver generated for that purpose. A recorded
// datagram is therefore rejected even after the sender or the receiver has restarted. Every datagram also carries the
// challenge that the other side must use for its next session. If the sender's challenge is out of date, the receiver
// responds with the current challenge and the sender retransmits the message, which costs one round trip per restart.
const (
	datagramPrefix  = "baton/raft/v1\n"
	datagramPurpose = "datagram\n"
	sessionOffset   = len(datagramPrefix) + 1
	numberOffset    = sessionOffset + len(sessionID{})
	idOffset        = numberOffset + 8
	challengeBytes  = 2 * 8
	// the nonce is the session id's last 4 bytes and the sequence number; keys are per session
	nonceOffset = idOffset - 12

	// We keep the last maxRetainedMessages messages to each peer for messageRetention, so that we can retransmit them
	// if the peer responds with a challenge. Older messages have been superseded by newer election messages.
	maxRetainedMessages = 4
	messageRetention    = 500 * time.Millisecond
)

// The kinds of datagrams and streams.
const (
	kindMessage   byte = 1 + iota // an election message
	kindGossip                    // a memberlist packet
	kindChallenge                 // identifies a rejected datagram; its challenge field holds the expected challenge
	kindFallback                  // a TCP fallback stream, see fallback.go
	kindProbe                     // a stream or an empty datagram that tests the network, see probe.go
)

var (
	errOldSession = fmt.Errorf("%w: datagram belongs to an old or unknown session", errMalformed)
	errReplayed   = fmt.Errorf("%w: replayed datagram", errMalformed)
)

type sessionID [16]byte

// replayWindow is a sliding replay window. It tracks which of the latest 64 sequence numbers have been received, and
// treats all lower numbers as already received.
type replayWindow struct{ top, seen uint64 }

// accept reports whether n is new, and marks it as received.
func (w *replayWindow) accept(n uint64) bool {
	if n > w.top {
		w.seen = w.seen<<(n-w.top) | 1
		w.top = n
		return true
	}
	bit := uint64(1) << (w.top - n) // 0 if n is too old
	if bit == 0 || w.seen&bit != 0 {
		return false
	}
	w.seen |= bit
	return true
}

// peerSession holds the encryption and replay-protection state for one peer. It is replaced when the keys change.
type peerSession struct {
	id       core.NodeID
	roots    [][]byte // see [keyDeriver.keyMaterial]; to and from use the same order
	to, from []secret

	session       sessionID // id of the session in which we send to the peer
	seal          cipher.AEAD
	number        uint64
	peerChallenge uint64 // the challenge that the peer requires to accept a new session; 0 if unknown
	retained      [maxRetainedMessages]retainedMessage

	peerSession    sessionID // id of the session in which the peer sends to us
	open           cipher.AEAD
	window         replayWindow
	firstNumber    uint64 // sequence number of the first datagram received in the peer's session
	firstChallenge uint64 // challenge carried by that first datagram
	challenge      uint64 // the challenge that the peer must present to start its next session
}

type retainedMessage struct {
	number  uint64
	payload []byte
	addr    netip.AddrPort
	at      time.Time
}

// peerSessions encrypts and decrypts the datagrams of this node. It is safe for concurrent use.
type peerSessions struct {
	*keyDeriver

	mu  sync.Mutex
	all map[core.NodeID]*peerSession
}

func newPeerSessions(a *keyDeriver) *peerSessions {
	return &peerSessions{keyDeriver: a, all: map[core.NodeID]*peerSession{}}
}

// session returns the session for peer id, creating it if necessary. Without node keys, the id of a sender cannot be
// trusted yet, so the caller must store a new session with keep once the datagram has been authenticated.
func (p *peerSessions) session(id core.NodeID) (*peerSession, error) {
	x := p.all[id]
	if x != nil && p.isKeyCurrent(id, x.roots) {
		return x, nil
	}
	delete(p.all, id)
	x = &peerSession{id: id, roots: p.keyMaterial(id), challenge: newChallenge()}
	if len(x.roots) == 0 || id == p.id || id == "" {
		return nil, fmt.Errorf("%w: %q", errNoSecret, id)
	}
	_, _ = rand.Read(x.session[:]) // cannot fail
	for _, root := range x.roots {
		to, from, err := p.deriveSecrets(id, root)
		if err != nil {
			return nil, err
		}
		x.to, x.from = append(x.to, to), append(x.from, from)
	}
	var err error
	if x.seal, err = x.to[0].deriveCipher(datagramPurpose, x.session[:]); err != nil {
		return nil, err
	}
	if p.hasNodeKey() {
		p.retain(x) // cache it now: key exchange is expensive, and the known keys bound the number of sessions
	}
	return x, nil
}

// secretsWith returns the secrets for messages to and from peer id. The first secret in each slice is the one used for
// encryption.
func (p *peerSessions) secretsWith(id core.NodeID) (to, from []secret, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x, err := p.session(id)
	if err != nil {
		return nil, nil, err
	}
	return x.to, x.from, nil
}

func (p *peerSessions) retain(x *peerSession) {
	if p.all[x.id] == x {
		return
	}
	if len(p.all) >= 4*maxMembers {
		clear(p.all)
	}
	p.all[x.id] = x
}

func newChallenge() uint64 { return max(randomUint64(), 1) }

// seal encrypts payload into a datagram for node to. The caller must not modify payload afterwards, because it may be
// retransmitted to addr.
func (p *peerSessions) seal(to core.NodeID, kind byte, payload []byte, addr netip.AddrPort) ([]byte, error) {
	m := retainedMessage{payload: payload, addr: addr, at: time.Now()}
	p.mu.Lock()
	x, err := p.session(to)
	if err != nil {
		p.mu.Unlock()
		return nil, err
	}
	p.retain(x)
	h := x.nextHeader(kind, m)
	p.mu.Unlock()
	return p.buildDatagram(x.seal, h, m.payload), nil
}

// datagramHeader is the part of a datagram before the payload.
type datagramHeader struct {
	kind                     byte
	session                  sessionID
	number                   uint64
	peerChallenge, challenge uint64
}

// nextHeader returns the header for the next outgoing datagram. It also saves election messages for retransmission, in
// case the peer responds with a challenge.
func (x *peerSession) nextHeader(kind byte, m retainedMessage) datagramHeader {
	x.number++
	if kind == kindMessage {
		m.number = x.number
		x.retained[m.number%maxRetainedMessages] = m
	}
	return datagramHeader{kind, x.session, x.number, x.peerChallenge, x.challenge}
}

func (p *peerSessions) buildDatagram(a cipher.AEAD, h datagramHeader, payload []byte) []byte {
	head := idOffset + 1 + len(p.id)
	b := make([]byte, 0, head+challengeBytes+len(payload)+a.Overhead())
	b = append(append(b, datagramPrefix...), h.kind)
	b = append(b, h.session[:]...)
	b = binary.BigEndian.AppendUint64(b, h.number)
	b = append(append(b, byte(len(p.id))), p.id...)
	b = binary.BigEndian.AppendUint64(b, h.peerChallenge)
	b = binary.BigEndian.AppendUint64(b, h.challenge)
	b = append(b, payload...)
	return a.Seal(b[:head], b[nonceOffset:idOffset], b[head:], b[:head])
}

// openedDatagram is the result of decrypting an incoming datagram.
type openedDatagram struct {
	from    core.NodeID
	kind    byte
	payload []byte // aliases the datagram's buffer
	// authentic is set if the datagram really was created by from, even if it was then rejected, for example as a
	// replay.
	authentic bool
	// answer, if not nil, is a challenge that the caller must send to the datagram's source address, even if the
	// datagram was rejected.
	answer []byte
	// repeat, if not nil, is a datagram that the caller must send to addr. It retransmits a message that the peer
	// rejected, this time with the required challenge.
	repeat []byte
	addr   netip.AddrPort // destination of repeat
}

// open authenticates and decrypts the untrusted datagram b in place. The caller may use the payload only if err is
// nil.
func (p *peerSessions) open(b []byte) (o openedDatagram, err error) {
	if len(b) < idOffset+1 || string(b[:len(datagramPrefix)]) != datagramPrefix {
		return o, fmt.Errorf("%w: packet of %d bytes has no valid datagram header", errMalformed, len(b))
	}
	head := idOffset + 1 + int(b[idOffset])
	if head == idOffset+1 || head > idOffset+1+maxIDBytes || len(b) < head {
		return o, fmt.Errorf("%w: datagram has an invalid sender id length of %d bytes", errMalformed, b[idOffset])
	}
	o.kind, o.from = b[len(datagramPrefix)], core.NodeID(b[idOffset+1:head])
	session, number := sessionID(b[sessionOffset:]), binary.BigEndian.Uint64(b[numberOffset:])

	p.mu.Lock()
	x, err := p.session(o.from)
	if err != nil {
		p.mu.Unlock()
		return o, err
	}
	var known cipher.AEAD
	if session == x.peerSession {
		known = x.open
	}
	p.mu.Unlock()

	key, a, plain := x.decrypt(b, head, known)
	if len(plain) < challengeBytes {
		return o, fmt.Errorf("%w: failed to authenticate datagram from %s", errMalformed, o.from)
	}
	challenge, next := binary.BigEndian.Uint64(plain), binary.BigEndian.Uint64(plain[8:])
	o.payload = plain[challengeBytes:]
	o.authentic = true

	p.mu.Lock()
	defer p.mu.Unlock()
	if y := p.all[x.id]; y == nil {
		p.retain(x)
	} else if y != x { // another goroutine created a session in the meantime
		if !slices.EqualFunc(x.roots, y.roots, bytes.Equal) {
			return o, errNoSecret
		}
		x = y
	}
	switch {
	case o.kind == kindChallenge:
		o.repeat, o.addr = p.onChallenge(x, o.payload, next)
		return o, nil
	case session == x.peerSession:
		// A datagram numbered below the first one we received was merely reordered if both carry the same challenge.
		// If the challenge differs, the datagram was sent before this node restarted and may already have been
		// delivered, so treat it as a replay.
		earlier := number < x.firstNumber && challenge != x.firstChallenge
		if earlier || !x.window.accept(number) {
			return o, errReplayed
		}
	case challenge == x.challenge:
		x.peerSession = session
		x.open = a
		x.challenge = newChallenge()
		x.window = replayWindow{top: number, seen: 1}
		x.firstNumber = number
		x.firstChallenge = challenge
	default:
		o.answer, err = p.sendChallenge(x, key, b[sessionOffset:idOffset])
		return o, errors.Join(errOldSession, err)
	}
	x.peerChallenge = next
	return o, nil
}

// decrypt tries the cipher of the known session first, and then each key in turn. plain is empty if no key matches. A
// failed attempt clobbers the output buffer, so only the last attempt decrypts in place.
func (x *peerSession) decrypt(b []byte, head int, known cipher.AEAD) (key int, a cipher.AEAD, plain []byte) {
	try := func(a cipher.AEAD, last bool) []byte {
		var dst []byte
		if last {
			dst = b[head:head]
		}
		plain, err := a.Open(dst, b[nonceOffset:idOffset], b[head:], b[:head])
		if err != nil {
			return nil
		}
		return plain
	}
	if known != nil {
		if plain := try(known, len(x.from) == 1); plain != nil || len(x.from) == 1 {
			return 0, known, plain
		}
	}
	for i, s := range x.from {
		a, err := s.deriveCipher(datagramPurpose, b[sessionOffset:numberOffset])
		if err != nil {
			continue
		}
		if plain := try(a, i == len(x.from)-1); plain != nil {
			return i, a, plain
		}
	}
	return 0, nil, nil
}

// sendChallenge builds the response to a datagram that tried to start a session without the correct challenge. The
// response is encrypted with the same key as that datagram, because the peer may not have this node's new gossip key
// yet.
func (p *peerSessions) sendChallenge(x *peerSession, key int, refused []byte) ([]byte, error) {
	a := x.seal
	if key != 0 {
		var err error
		if a, err = x.to[key].deriveCipher(datagramPurpose, x.session[:]); err != nil {
			return nil, err
		}
	}
	return p.buildDatagram(a, x.nextHeader(kindChallenge, retainedMessage{}), refused), nil
}

// onChallenge records the challenge that the peer sent in response to a rejected datagram. If the rejected message is
// still recent, onChallenge returns a new datagram that retransmits it. A message is retransmitted at most once.
func (p *peerSessions) onChallenge(x *peerSession, which []byte, next uint64) ([]byte, netip.AddrPort) {
	if len(which) != idOffset-sessionOffset || sessionID(which) != x.session {
		return nil, netip.AddrPort{}
	}
	x.peerChallenge = next
	number := binary.BigEndian.Uint64(which[numberOffset-sessionOffset:])
	m := x.retained[number%maxRetainedMessages]
	if m.number != number || m.payload == nil || time.Since(m.at) > messageRetention {
		return nil, netip.AddrPort{}
	}
	x.retained[number%maxRetainedMessages] = retainedMessage{}
	return p.buildDatagram(x.seal, x.nextHeader(kindMessage, m), m.payload), m.addr
}
