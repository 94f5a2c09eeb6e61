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

// Every datagram is encrypted and authenticated for one sender and one receiver (PROTOCOL R3):
//
//	14 bytes  "baton/raft/v1\n"
//	1         kind
//	16, 8     the sender's session and the number of the datagram in it, big-endian
//	1 + n     length of the sender's id, the id
//	8, 8      challenge of the receiver, challenge of the sender   | AES-256-GCM; the key is derived from the secret
//	          payload                                              | of the two nodes and from the session; everything
//	16        tag                                                  | before it is authenticated as well
//
// A receiver accepts each number of a session once. It accepts a new session of a sender only with the challenge, a
// random number that the receiver has made for that session. So a recorded datagram does not count again, also not
// after a restart of the sender or the receiver. Each datagram carries the challenge for the next session of the other
// side. If the sender has an outdated challenge, the receiver answers with the present one, and the sender repeats the
// message: this costs one round trip for each restart.
const (
	datagramPrefix  = "baton/raft/v1\n"
	datagramPurpose = "datagram\n"
	sessionAt       = len(datagramPrefix) + 1
	numberAt        = sessionAt + len(sessionID{})
	idAt            = numberAt + 8
	challengeBytes  = 2 * 8
	nonceAt         = idAt - 12 // the number and the end of the session; each session has its own key

	// keptMessages is how many messages to a node are kept, and keptFor for how long. They are repeated when the node
	// answers with its challenge. After keptFor the election has sent newer ones.
	keptMessages = 4
	keptFor      = 500 * time.Millisecond
)

// The kinds of datagrams and streams.
const (
	kindMessage   byte = 1 + iota // a message of the election
	kindGossip                    // a packet of memberlist
	kindChallenge                 // the number of a refused datagram; the challenge is in its usual place
	kindFallback                  // a stream with copies of messages, see fallback.go
	kindProbe                     // a stream or an empty datagram that tests the network, see probe.go
)

var (
	errOldSession = fmt.Errorf("%w: a datagram of an old or unknown session", ErrMalformed)
	errRepeated   = fmt.Errorf("%w: a repeated datagram", ErrMalformed)
)

type sessionID [16]byte

// window remembers which of the newest 64 numbers were received. All smaller numbers count as received.
type window struct{ top, seen uint64 }

// accept reports whether n is new, and marks it as received.
func (w *window) accept(n uint64) bool {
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

// peerSession is the state that this node shares with one other. A change of keys makes a new one.
type peerSession struct {
	id       core.NodeID
	roots    [][]byte // see authority; to and from have the same order
	to, from []secret

	session       sessionID // this node's session with that peer
	seal          cipher.AEAD
	number        uint64
	peerChallenge uint64 // the peer asks for it in a new session; 0: unknown
	kept          [keptMessages]keptMessage

	peerSession    sessionID // the session of the peer
	open           cipher.AEAD
	window         window
	firstNumber    uint64 // number of the first datagram that was received in it
	firstChallenge uint64 // the challenge in that datagram
	challenge      uint64 // the peer's next session must have it
}

type keptMessage struct {
	number  uint64
	payload []byte
	addr    netip.AddrPort
	at      time.Time
}

// peerSessions encrypts and decrypts the datagrams of this node. It is safe for concurrent use.
type peerSessions struct {
	*authority

	mu  sync.Mutex
	all map[core.NodeID]*peerSession
}

func newPeerSessions(a *authority) *peerSessions {
	return &peerSessions{authority: a, all: map[core.NodeID]*peerSession{}}
}

// session returns the session with a node. A session that was made for the datagram of an unknown sender is kept only
// once the datagram is verified: see keep.
func (p *peerSessions) session(id core.NodeID) (*peerSession, error) {
	x := p.all[id]
	if x != nil && p.current(id, x.roots) {
		return x, nil
	}
	delete(p.all, id)
	x = &peerSession{id: id, roots: p.roots(id), challenge: newChallenge()}
	if len(x.roots) == 0 || id == p.id || id == "" {
		return nil, fmt.Errorf("%w: %q", errNoSecret, id)
	}
	_, _ = rand.Read(x.session[:]) // cannot fail
	for _, root := range x.roots {
		to, from, err := p.secrets(id, root)
		if err != nil {
			return nil, err
		}
		x.to, x.from = append(x.to, to), append(x.from, from)
	}
	var err error
	if x.seal, err = x.to[0].cipher(datagramPurpose, x.session[:]); err != nil {
		return nil, err
	}
	if p.hasNodeKey() {
		p.keep(x) // there are no more than known keys, and the key exchange is expensive
	}
	return x, nil
}

// secretsWith returns the secrets for messages to a node and from it. The first ones encrypt.
func (p *peerSessions) secretsWith(id core.NodeID) (to, from []secret, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	x, err := p.session(id)
	if err != nil {
		return nil, nil, err
	}
	return x.to, x.from, nil
}

func (p *peerSessions) keep(x *peerSession) {
	if p.all[x.id] == x {
		return
	}
	if len(p.all) >= 4*maxMembers {
		clear(p.all)
	}
	p.all[x.id] = x
}

func newChallenge() uint64 { return max(randomUint64(), 1) }

// seal returns a datagram for a node. The payload must not be modified afterwards, since it may be sent again to
// addr.
func (p *peerSessions) seal(to core.NodeID, kind byte, payload []byte, addr netip.AddrPort) ([]byte, error) {
	m := keptMessage{payload: payload, addr: addr, at: time.Now()}
	p.mu.Lock()
	x, err := p.session(to)
	if err != nil {
		p.mu.Unlock()
		return nil, err
	}
	p.keep(x)
	h := x.next(kind, m)
	p.mu.Unlock()
	return p.datagram(x.seal, h, m.payload), nil
}

// datagramHeader is the part of a datagram before the payload.
type datagramHeader struct {
	kind                     byte
	session                  sessionID
	number                   uint64
	peerChallenge, challenge uint64
}

// next returns the header of the next datagram. It keeps a message, in case the peer answers with its challenge.
func (x *peerSession) next(kind byte, m keptMessage) datagramHeader {
	x.number++
	if kind == kindMessage {
		m.number = x.number
		x.kept[m.number%keptMessages] = m
	}
	return datagramHeader{kind, x.session, x.number, x.peerChallenge, x.challenge}
}

func (p *peerSessions) datagram(a cipher.AEAD, h datagramHeader, payload []byte) []byte {
	head := idAt + 1 + len(p.id)
	b := make([]byte, 0, head+challengeBytes+len(payload)+a.Overhead())
	b = append(append(b, datagramPrefix...), h.kind)
	b = append(b, h.session[:]...)
	b = binary.BigEndian.AppendUint64(b, h.number)
	b = append(append(b, byte(len(p.id))), p.id...)
	b = binary.BigEndian.AppendUint64(b, h.peerChallenge)
	b = binary.BigEndian.AppendUint64(b, h.challenge)
	b = append(b, payload...)
	return a.Seal(b[:head], b[nonceAt:idAt], b[head:], b[:head])
}

// openedDatagram is the content of a datagram.
type openedDatagram struct {
	from    core.NodeID
	kind    byte
	payload []byte // uses the memory of the datagram
	// authentic is set if from has made the datagram, even if it does not count.
	authentic bool
	// answer, if not nil, is sent to the address that the datagram came from, even if the datagram did not count.
	answer []byte
	// repeat, if not nil, is a message that the peer has refused, with the challenge that it asks for.
	repeat []byte
	addr   netip.AddrPort // of repeat
}

// open decrypts a datagram in place. The datagram counts only if err is nil. b may have any content.
func (p *peerSessions) open(b []byte) (o openedDatagram, err error) {
	if len(b) < idAt+1 || string(b[:len(datagramPrefix)]) != datagramPrefix {
		return o, fmt.Errorf("%w: no datagram in %d bytes", ErrMalformed, len(b))
	}
	head := idAt + 1 + int(b[idAt])
	if head == idAt+1 || head > idAt+1+maxIDBytes || len(b) < head {
		return o, fmt.Errorf("%w: a datagram with an id of %d bytes", ErrMalformed, b[idAt])
	}
	o.kind, o.from = b[len(datagramPrefix)], core.NodeID(b[idAt+1:head])
	session, number := sessionID(b[sessionAt:]), binary.BigEndian.Uint64(b[numberAt:])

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
		return o, fmt.Errorf("%w: a datagram that is not from %s", ErrMalformed, o.from)
	}
	challenge, next := binary.BigEndian.Uint64(plain), binary.BigEndian.Uint64(plain[8:])
	o.payload = plain[challengeBytes:]
	o.authentic = true

	p.mu.Lock()
	defer p.mu.Unlock()
	if y := p.all[x.id]; y == nil {
		p.keep(x)
	} else if y != x { // it was made concurrently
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
		// A datagram with a smaller number than the first one was overtaken by it if both have the same challenge. With
		// another challenge it was sent to an earlier run of this node, which may have received it.
		earlier := number < x.firstNumber && challenge != x.firstChallenge
		if earlier || !x.window.accept(number) {
			return o, errRepeated
		}
	case challenge == x.challenge:
		x.peerSession = session
		x.open = a
		x.challenge = newChallenge()
		x.window = window{top: number, seen: 1}
		x.firstNumber = number
		x.firstChallenge = challenge
	default:
		o.answer, err = p.sendChallenge(x, key, b[sessionAt:idAt])
		return o, errors.Join(errOldSession, err)
	}
	x.peerChallenge = next
	return o, nil
}

// decrypt tries the cipher of the known session first, and then all keys. A failed attempt destroys its output, so
// only the last one works in place. The result is empty if no key fits.
func (x *peerSession) decrypt(b []byte, head int, known cipher.AEAD) (key int, a cipher.AEAD, plain []byte) {
	try := func(a cipher.AEAD, last bool) []byte {
		var dst []byte
		if last {
			dst = b[head:head]
		}
		plain, err := a.Open(dst, b[nonceAt:idAt], b[head:], b[:head])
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
		a, err := s.cipher(datagramPurpose, b[sessionAt:numberAt])
		if err != nil {
			continue
		}
		if plain := try(a, i == len(x.from)-1); plain != nil {
			return i, a, plain
		}
	}
	return 0, nil, nil
}

// sendChallenge returns the answer to a datagram of a new session without the right challenge. It is encrypted with
// the key of that datagram, because the peer may not have this node's new gossip key yet.
func (p *peerSessions) sendChallenge(x *peerSession, key int, refused []byte) ([]byte, error) {
	a := x.seal
	if key != 0 {
		var err error
		if a, err = x.to[key].cipher(datagramPurpose, x.session[:]); err != nil {
			return nil, err
		}
	}
	return p.datagram(a, x.next(kindChallenge, keptMessage{}), refused), nil
}

// onChallenge notes the challenge of the peer. It returns the refused message again if that was sent a moment ago.
// Each message is repeated once.
func (p *peerSessions) onChallenge(x *peerSession, which []byte, next uint64) ([]byte, netip.AddrPort) {
	if len(which) != idAt-sessionAt || sessionID(which) != x.session {
		return nil, netip.AddrPort{}
	}
	x.peerChallenge = next
	number := binary.BigEndian.Uint64(which[numberAt-sessionAt:])
	m := x.kept[number%keptMessages]
	if m.number != number || m.payload == nil || time.Since(m.at) > keptFor {
		return nil, netip.AddrPort{}
	}
	x.kept[number%keptMessages] = keptMessage{}
	return p.datagram(x.seal, x.next(kindMessage, m), m.payload), m.addr
}
