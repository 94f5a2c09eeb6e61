// Package clustertest provides fake members for the tests of packages cluster, membership and upgrade.
package clustertest

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"sync"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// Key returns a node key that is derived from seed.
func Key(seed byte) ed25519.PublicKey {
	return ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), seed)).Public().(ed25519.PublicKey)
}

// Peers returns n peers, named node1, node2, and so on.
func Peers(n int) []peer.Peer {
	var out []peer.Peer
	for i := 1; i <= n; i++ {
		out = append(out, peer.Peer{
			ID: fmt.Sprintf("node%d", i), Addr: fmt.Sprintf("10.0.0.%d:7000", i),
			PublicKey: Key(byte(i)),
		})
	}
	return out
}

// Configuration returns the initial configuration of a cluster whose voters are Peers(n).
func Configuration(n int) core.Configuration {
	cfg := core.Configuration{Version: core.ConfigVersion{Ver: 1}}
	for _, p := range Peers(n) {
		cfg.Members = append(cfg.Members,
			core.Member{ID: core.NodeID(p.ID), Inc: core.Inc{1}, Addr: p.Addr, Voter: true})
		cfg.Admissions = append(cfg.Admissions, core.Admission{
			ID: core.NodeID(p.ID), State: core.AdmissionMember,
			Info: new(peerapi.Admission{Key: p.PublicKey, PeerAddr: p.Addr, Listed: true}).Encode(),
		})
	}
	return cfg
}

// Link is a peerapi.Link to members in the same process.
type Link struct {
	mu      sync.Mutex
	members map[string]peerapi.Service
}

// Client returns a client that sends requests as node1.
func (l *Link) Client() *peerapi.Client {
	return peerapi.NewClient(l, nil, counter(func() {}))
}

// Set connects member id, whose requests s serves.
func (l *Link) Set(id string, s peerapi.Service) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.members == nil {
		l.members = map[string]peerapi.Service{}
	}
	l.members[id] = s
}

// Request implements [peerapi.Link].
func (l *Link) Request(ctx context.Context, to string, kind byte, payload []byte) ([]byte, error) {
	l.mu.Lock()
	s := l.members[to]
	l.mu.Unlock()
	if s == nil {
		return nil, peer.ErrNotConnected
	}
	b, err := peerapi.Serve(ctx, s, "node1", kind, payload)
	if err != nil {
		return nil, &peer.RemoteError{Peer: to, Text: err.Error()}
	}
	return b, nil
}

// Send implements [peerapi.Link].
func (l *Link) Send(string, byte, []byte) error { return peer.ErrNotConnected }

// Arriving implements [peerapi.Link].
func (*Link) Arriving(string) (message, resp bool) { return false, false }

// Connected implements [peerapi.Link].
func (l *Link) Connected() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var ids []string
	for _, p := range Peers(9) { // sorted
		if l.members[p.ID] != nil {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// counter adapts a function to a metrics counter: Inc calls the function.
type counter func()

func (c counter) Inc() { c() }

// Publisher adapts a function to a publisher of API events.
type Publisher func(api.Event)

// Publish calls p.
func (p Publisher) Publish(e api.Event) { p(e) }

// View returns a published view that holds v.
func View(v *replication.View) *pubsub.Value[replication.View] {
	var out pubsub.Value[replication.View]
	out.Store(v)
	return &out
}
