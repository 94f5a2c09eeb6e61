package driver

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ed25519"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// memberlistEncrypt encrypts a message in memberlist's format. Version 0 uses padding, whose length is in the last
// byte.
func memberlistEncrypt(t *testing.T, key []byte, version byte, plain, data []byte) []byte {
	t.Helper()
	block, err := aes.NewCipher(key)
	if err != nil {
		t.Fatal(err)
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		t.Fatal(err)
	}
	return gcm.Seal(append([]byte{version}, make([]byte, 12)...), make([]byte, 12), plain, data)
}

// maliciousInput returns packets and stream prefixes that would crash a process running memberlist 0.7.0, or make it
// allocate 20 MB per connection. Creating some of them requires the gossip key.
func maliciousInput(t *testing.T, key []byte) (packets, streams [][]byte) {
	t.Helper()
	const encrypted = 10
	empty := binary.BigEndian.AppendUint32([]byte{encrypted}, 1+12+16)
	packets = [][]byte{
		nil,
		{0},
		{encrypted},
		{244},
		{244, 255},
		[]byte(datagramPrefix), []byte(noticePrefix),
		memberlistEncrypt(t, key, 0, bytes.Repeat([]byte{255}, 16), nil),
		memberlistEncrypt(t, key, 1, nil, nil),
	}
	streams = [][]byte{
		nil,
		{0},
		{244, 255},
		[]byte(streamPrefix),
		append(bytes.Clone(empty), memberlistEncrypt(t, key, 1, nil, empty)...),
		binary.BigEndian.AppendUint32([]byte{encrypted}, 20<<20),
	}
	return packets, streams
}

// attack keeps sending the packets and streams to addr until end is called. It also holds open more unauthenticated
// connections than a node allows.
func attack(t *testing.T, addr string, packets, streams [][]byte) (end func()) {
	t.Helper()
	stop := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		udp, err := net.Dial("udp", addr) //nolint:noctx // closed below
		if err != nil {
			t.Error(err)
			return
		}
		defer udp.Close() //nolint:errcheck // a test's
		var open []net.Conn
		pause := time.NewTicker(time.Millisecond)
		defer pause.Stop()
		for i := 0; ; i++ {
			_, _ = udp.Write(packets[i%len(packets)])           // refused while the node is down
			if conn, err := net.Dial("tcp", addr); err == nil { //nolint:noctx // closed below
				_, _ = conn.Write(streams[i%len(streams)])
				open = append(open, conn)
			}
			if len(open) > 2*maxUnauthenticated {
				_ = open[0].Close()
				open = open[1:]
			}
			select {
			case <-pause.C:
			case <-stop:
				for _, c := range open {
					_ = c.Close()
				}
				return
			}
		}
	})
	return func() {
		close(stop)
		wg.Wait()
	}
}

// An attacker who knows the gossip key and all addresses sends malicious packets, as well as forged votes and claims in
// the name of members. During the attack, the cluster loses its leader and must elect a new one.
func TestClusterElectsUnderAttack(t *testing.T) {
	g := newGossipCluster(t)
	const forgedTerm = 1 << 40
	keys := map[core.NodeID]ed25519.PublicKey{}
	for _, id := range g.ids {
		keys[id] = testPeerKey(id)
	}
	start := func(id core.NodeID) *Node {
		return g.startWith(id, g.config(id), func(o *Options) {
			o.NodeKey, o.PeerKey = testKey(id), func(id core.NodeID) ed25519.PublicKey { return keys[id] }
			o.Logger = slog.New(slog.DiscardHandler)
		})
	}
	for _, id := range g.ids {
		start(id)
	}
	leader := g.leader()
	packets, streams := maliciousInput(t, g.config("a").Encrypt)
	for i, to := range g.ids {
		mine := packets
		for _, from := range g.ids {
			for _, typ := range []core.MessageType{core.MsgHB, core.MsgVote, core.MsgTerm, core.MsgStale} {
				s := g.nodes[leader].Status()
				member, _ := s.Cfg.Member(from)
				m, err := EncodeMessage(&core.Message{Type: typ, Header: core.Header{
					ClusterID: s.ClusterID, From: from, To: to, Inc: member.Inc, Boot: 1 << 40, Session: 1,
					Term: forgedTerm,
				}})
				if err != nil {
					t.Fatal(err)
				}
				if from == to {
					continue
				}
				d, err := gossipSessions(t, from, string(g.config("a").Encrypt)).seal(to, kindMessage, m, testAddr)
				if err != nil {
					t.Fatal(err)
				}
				mine = append(slices.Clip(mine), d)
			}
		}
		defer attack(t, fmt.Sprintf("%s:%d", g.host, g.ports[i]), mine, streams)()
	}
	ctx := testContext(t)
	for range 2 {
		before := map[core.NodeID]uint64{}
		for id, n := range g.nodes {
			before[id] = n.Stats().Malformed
		}
		eventually(t, "all nodes have refused all of it", func() bool {
			for id, n := range g.nodes {
				if n.Stats().Malformed < before[id]+uint64(2*len(packets)+2*len(streams)+12) {
					return false
				}
			}
			return true
		})
		leader = g.leader()
		g.kill(leader)
		eventually(t, "a majority answers another leader", func() bool { return g.nodes[g.leader()].Round(ctx) == nil })
		if _, err := start(leader).WaitLeader(ctx); err != nil {
			t.Fatal(err)
		}
	}
	for id, n := range g.nodes {
		if s := n.Status(); s.Term >= forgedTerm {
			t.Errorf("%s is in term %d", id, s.Term)
		}
	}
}

// The same malicious input does not crash a node in a cluster without node keys.
func TestGossipKeyHolderCannotCrashNode(t *testing.T) {
	g := newGossipCluster(t)
	got := make(chan core.Message, 1024)
	var count [2]counters
	var open [2]*gossip
	for i, id := range g.ids[:2] {
		cfg := g.config(id)
		var err error
		if open[i], err = openGossip(&cfg, nodeKeys{}, nil, func(m core.Message) {
			got <- m
		}, &count[i], slog.New(slog.DiscardHandler)); err != nil {
			t.Fatal(err)
		}
		defer open[i].Close() //nolint:errcheck // a test's
	}
	packets, streams := maliciousInput(t, g.config("b").Encrypt)
	addr := fmt.Sprintf("%s:%d", g.host, g.ports[1])
	defer attack(t, addr, packets, streams)()
	eventually(t, "all of it is refused", func() bool {
		return count[1].malformed.Load() > uint64(2*len(packets)+2*len(streams))
	})
	for _, size := range []int{1, maxAttachmentBytes} {
		eventually(t, "a message arrives", func() bool {
			open[0].Send("b", addr, core.Message{
				Type: core.MsgHB, Header: core.Header{From: "a", To: "b"}, Attachment: bytes.Repeat([]byte{1}, size),
			})
			select {
			case m := <-got:
				return len(m.Attachment) == size
			default:
				return false
			}
		})
	}
	eventually(t, "memberlist works", func() bool { return open[0].Alive("b") && open[1].Alive("a") })
}
