package driver

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"math/rand/v2"
	"net/netip"
	"testing"

	"github.com/hashicorp/memberlist"

	"github.com/baton-ha/baton/raftify/core"
)

var testAddr = netip.MustParseAddrPort("192.0.2.1:7000")

// gossipSessions returns the peer sessions of a node that has gossip keys but no node key.
func gossipSessions(tb testing.TB, id core.NodeID, keys ...string) *peerSessions {
	tb.Helper()
	var also [][]byte
	for _, k := range keys[1:] {
		also = append(also, []byte(k))
	}
	ring, err := memberlist.NewKeyring(also, []byte(keys[0]))
	if err != nil {
		tb.Fatal(err)
	}
	a, err := newKeyDeriver(id, ring, nil, nil)
	if err != nil {
		tb.Fatal(err)
	}
	return newPeerSessions(a)
}

// keyedSessions returns the peer sessions of a node that uses its test node key. peer looks up the other nodes' keys.
func keyedSessions(tb testing.TB, id core.NodeID, peer func(core.NodeID) ed25519.PublicKey) *peerSessions {
	tb.Helper()
	a, err := newKeyDeriver(id, nil, testKey(id), peer)
	if err != nil {
		tb.Fatal(err)
	}
	return newPeerSessions(a)
}

// wire delivers datagrams under the test's control, and records all of them.
type wire struct {
	t     testing.TB
	taken [][]byte // datagrams as they were sent
}

func (w *wire) seal(from, to *peerSessions, text string) []byte {
	w.t.Helper()
	b, err := from.seal(to.id, kindMessage, []byte(text), testAddr)
	if err != nil {
		w.t.Fatal(err)
	}
	return b
}

// receive decrypts a copy of a datagram.
func (w *wire) receive(at *peerSessions, b []byte) (openedDatagram, error) {
	w.taken = append(w.taken, b)
	return at.open(bytes.Clone(b))
}

// exchange sends a message and delivers all resulting responses. It returns whether the message arrived, and how many
// datagrams that took.
func (w *wire) exchange(from, to *peerSessions, text string) (ok bool, datagrams int) {
	w.t.Helper()
	o, err := w.receive(to, w.seal(from, to, text))
	if err == nil {
		return string(o.payload) == text && o.from == from.id && o.kind == kindMessage, 1
	}
	if o.answer == nil {
		return false, 1
	}
	o, err = w.receive(from, o.answer)
	if err != nil || o.repeat == nil || o.addr != testAddr {
		return false, 2
	}
	o, err = w.receive(to, o.repeat)
	return err == nil && string(o.payload) == text, 3
}

func (w *wire) must(from, to *peerSessions, text string, datagrams int) {
	w.t.Helper()
	if ok, n := w.exchange(from, to, text); !ok || n != datagrams {
		w.t.Errorf("%s to %s, %q: arrived %v with %d datagrams, want %d", from.id, to.id, text, ok, n, datagrams)
	}
}

// replay sends all recorded datagrams to the given nodes again, and fails the test if any is accepted.
func (w *wire) replay(nodes ...*peerSessions) {
	w.t.Helper()
	for i, b := range w.taken {
		for _, p := range nodes {
			if o, err := p.open(bytes.Clone(b)); err == nil && (o.kind == kindMessage || o.repeat != nil) {
				w.t.Errorf("datagram %d counts again at %s: %q", i, p.id, o.payload)
			}
		}
	}
}

// TestDatagramsCountOnce records all datagrams between two nodes that restart in turn. After a restart, a new message
// needs at most one extra round trip, and no replayed datagram is accepted.
func TestDatagramsCountOnce(t *testing.T) {
	for name, node := range map[string]func(core.NodeID) *peerSessions{
		"gossip key": func(id core.NodeID) *peerSessions { return gossipSessions(t, id, "0123456789abcdef") },
		"node keys":  func(id core.NodeID) *peerSessions { return keyedSessions(t, id, testPeerKey) },
	} {
		t.Run(name, func(t *testing.T) {
			a, b := node("a"), node("b")
			w := &wire{t: t}
			w.must(a, b, "one", 3) // neither node knows the other's challenge
			w.must(b, a, "two", 1) // b has received a's challenge with "one"
			w.must(a, b, "three", 1)
			w.replay(a, b)
			for i := range 3 {
				a = node(a.id)
				w.replay(a, b)
				if i%2 == 0 {
					w.must(a, b, "from a node that has restarted", 3)
					w.must(b, a, "to a node that has restarted", 1)
				} else {
					w.must(b, a, "to a node that has restarted", 3)
					w.must(a, b, "from a node that has restarted", 1)
				}
				w.replay(a, b)
				a, b = b, a
			}
			w.must(a, b, "still", 1)
			w.must(b, a, "still", 1)
			w.replay(a, b)
		})
	}
}

// Node b sends first, so node a already knows the challenge for its own session. The second datagram of that session
// then arrives before the first. Both must be accepted, and each only once.
func TestReorderingAtSessionStart(t *testing.T) {
	a, b := keyedSessions(t, "a", testPeerKey), keyedSessions(t, "b", testPeerKey)
	w := &wire{t: t}
	w.must(b, a, "hello", 3)
	first, second := w.seal(a, b, "first"), w.seal(a, b, "second")
	for _, d := range [][]byte{second, first} {
		if _, err := w.receive(b, d); err != nil {
			t.Error(err)
		}
	}
	w.replay(a, b)
	b = keyedSessions(t, "b", testPeerKey) // b restarts and forgets what it has received
	w.must(a, b, "third", 3)
	w.replay(a, b)
}

// TestDatagramsOutOfOrder checks the replay window against a reference implementation that uses a set.
func TestDatagramsOutOfOrder(t *testing.T) {
	w, seen := replayWindow{top: 1000, seen: ^uint64(0)}, map[uint64]bool{} // all up to 1000 were received
	for range 20000 {
		n := w.top + 5 - min(rand.Uint64N(90), w.top)
		top := w.top
		want := !seen[n] && n > 1000 && n+64 > top
		if got := w.accept(n); got != want {
			t.Fatalf("number %d, the newest is %d: accepted %v", n, top, got)
		}
		seen[n] = true
	}
}

// A node rejects datagrams that were modified, that are addressed to another node, or that come from a node that has
// only the gossip key.
func TestForeignDatagrams(t *testing.T) {
	w := &wire{t: t}
	a, b := keyedSessions(t, "a", testPeerKey), keyedSessions(t, "b", testPeerKey)
	c := keyedSessions(t, "c", testPeerKey)
	w.must(a, b, "hello", 3)
	d := w.seal(a, b, "x")
	if over := len(d) - 1; over > idOffset+2+challengeBytes+16 {
		t.Errorf("%d bytes around a message", over)
	}
	for i := range d {
		d[i] ^= 1
		if o, err := b.open(bytes.Clone(d)); err == nil || o.answer != nil {
			t.Errorf("byte %d is another one, answer %x", i, o.answer)
		}
		if _, err := b.open(bytes.Clone(d[:i])); err == nil {
			t.Errorf("only %d bytes", i)
		}
		d[i] ^= 1
	}
	for name, p := range map[string]*peerSessions{"for another": c, "back at its sender": a} {
		if o, err := p.open(bytes.Clone(d)); err == nil || o.answer != nil {
			t.Errorf("%s: %+v, %v", name, o, err)
		}
	}
	if ok, _ := w.exchange(gossipSessions(t, "a", "0123456789abcdef"), b, "forged"); ok {
		t.Error("a datagram with only the gossip key counts as one of a")
	}
	attacker, err := newKeyDeriver("a", nil, testKey("c"), testPeerKey)
	if err != nil {
		t.Fatal(err)
	}
	if ok, _ := w.exchange(newPeerSessions(attacker), b, "forged"); ok {
		t.Error("a datagram with the key of c counts as one of a")
	}
	if _, err := b.open(d); err != nil {
		t.Errorf("the datagram itself: %v", err)
	}
	// A public key of small order would make the key exchange produce a secret that everyone knows.
	zero := keyedSessions(t, "a", func(core.NodeID) ed25519.PublicKey {
		return make(ed25519.PublicKey, ed25519.PublicKeySize)
	})
	if _, err := zero.seal("b", kindMessage, []byte("x"), testAddr); err == nil {
		t.Error("a key of small order is used")
	}
}

// If PeerKey returns a new key, that key applies from the next datagram, even in existing sessions.
func TestPeerKeyIsChanged(t *testing.T) {
	keys := map[core.NodeID]ed25519.PublicKey{"a": testPeerKey("a"), "b": testPeerKey("b")}
	peer := func(id core.NodeID) ed25519.PublicKey { return keys[id] }
	a, b := keyedSessions(t, "a", testPeerKey), keyedSessions(t, "b", peer)
	w := &wire{t: t}
	w.must(a, b, "member", 3)
	delete(keys, "a")
	for range 2 {
		if ok, n := w.exchange(a, b, "removed"); ok || n != 1 {
			t.Errorf("arrived %v, %d datagrams", ok, n)
		}
	}
	if _, err := b.seal("a", kindMessage, []byte("x"), testAddr); !errors.Is(err, errNoSecret) {
		t.Errorf("sent to a removed member: %v", err)
	}
	keys["a"] = testPeerKey("c") // a returns with another key
	if ok, _ := w.exchange(a, b, "the old key"); ok {
		t.Error("the old key still counts")
	}
	next, err := newKeyDeriver("a", nil, testKey("c"), testPeerKey)
	if err != nil {
		t.Fatal(err)
	}
	a = newPeerSessions(next)
	w.must(a, b, "the new key", 3)
	w.replay(a, b)
}

// During a gossip key rotation, a node with both keys accepts messages encrypted with either key.
func TestGossipKeyOfDatagramsIsChanged(t *testing.T) {
	const old, next = "0123456789abcdef", "ABCDEFGHIJKLMNOP"
	a, b := gossipSessions(t, "a", old), gossipSessions(t, "b", next, old)
	w := &wire{t: t}
	w.must(a, b, "under the old key", 3)
	if ok, _ := w.exchange(b, a, "under the new key"); ok {
		t.Error("opened with a key that a does not have")
	}
	if err := errors.Join(a.ring.AddKey([]byte(next)), a.ring.UseKey([]byte(next))); err != nil {
		t.Fatal(err)
	}
	w.must(b, a, "under the new key", 3)
	w.must(a, b, "under the new key", 1)
	w.replay(a, b)
	if err := errors.Join(a.ring.RemoveKey([]byte(old)), b.ring.RemoveKey([]byte(old))); err != nil {
		t.Fatal(err)
	}
	w.must(a, b, "without the old key", 3)
	if ok, _ := w.exchange(gossipSessions(t, "c", old), b, "under the old key"); ok {
		t.Error("the old key still counts")
	}
	w.replay(a, b)
}

// A replayed challenge does not make a node resend an old message, or a message that it has already resent.
func TestRefusedMessageIsRepeatedOnce(t *testing.T) {
	a, b := keyedSessions(t, "a", testPeerKey), keyedSessions(t, "b", testPeerKey)
	w := &wire{t: t}
	var responses [][]byte
	for range 2 * maxRetainedMessages {
		o, err := w.receive(b, w.seal(a, b, "x"))
		if !errors.Is(err, errOldSession) || o.answer == nil {
			t.Fatalf("%+v, %v", o, err)
		}
		responses = append(responses, o.answer)
	}
	again := 0
	for range 2 {
		for _, answer := range responses {
			if o, err := w.receive(a, answer); err != nil {
				t.Error(err)
			} else if o.repeat != nil {
				again++
			}
		}
	}
	if again != maxRetainedMessages {
		t.Errorf("%d messages were sent again, want the newest %d", again, maxRetainedMessages)
	}
}

// FuzzDatagram sends arbitrary bytes to a node, both raw and as the payload of a valid datagram.
func FuzzDatagram(f *testing.F) {
	a, b := gossipSessions(f, "a", "0123456789abcdef"), gossipSessions(f, "b", "0123456789abcdef")
	good, err := a.seal("b", kindMessage, []byte("x"), testAddr)
	if err != nil {
		f.Fatal(err)
	}
	f.Add([]byte{})
	f.Add([]byte(datagramPrefix))
	f.Add(good)
	f.Add(make([]byte, idOffset-sessionOffset))
	f.Fuzz(func(t *testing.T, in []byte) {
		if o, err := b.open(bytes.Clone(in)); err == nil && o.kind == kindMessage && !bytes.Equal(in, good) {
			t.Errorf("%x counts", in)
		}
		for _, kind := range []byte{0, kindMessage, kindGossip, kindChallenge, 255} {
			d, err := a.seal("b", kind, in, testAddr)
			if err != nil {
				t.Fatal(err)
			}
			o, _ := b.open(d)
			if o.answer != nil {
				if o, err = a.open(o.answer); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// BenchmarkDatagram encrypts and decrypts a heartbeat.
func BenchmarkDatagram(b *testing.B) {
	keys := map[core.NodeID]ed25519.PublicKey{"a": testPeerKey("a"), "b": testPeerKey("b")}
	peer := func(id core.NodeID) ed25519.PublicKey { return keys[id] }
	from, to := keyedSessions(b, "a", peer), keyedSessions(b, "b", peer)
	w := &wire{t: b}
	w.must(from, to, "first", 3)
	message := make([]byte, 300)
	b.ReportAllocs()
	for b.Loop() {
		d, err := from.seal("b", kindMessage, message, testAddr)
		if err != nil {
			b.Fatal(err)
		}
		if _, err := to.open(d); err != nil {
			b.Fatal(err)
		}
	}
}
