package cluster

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"sync"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

func testKey(seed byte) ed25519.PublicKey {
	return ed25519.NewKeyFromSeed(append(make([]byte, ed25519.SeedSize-1), seed)).Public().(ed25519.PublicKey)
}

// testPeers returns n peers, named node1, node2, and so on.
func testPeers(n int) []peer.Peer {
	var out []peer.Peer
	for i := 1; i <= n; i++ {
		out = append(out, peer.Peer{
			ID: fmt.Sprintf("node%d", i), Addr: fmt.Sprintf("10.0.0.%d:7000", i),
			PublicKey: testKey(byte(i)),
		})
	}
	return out
}

// testConfiguration returns the initial configuration of a cluster whose voters are testPeers(n).
func testConfiguration(n int) core.Configuration {
	cfg := core.Configuration{Version: core.ConfigVersion{Ver: 1}}
	for _, p := range testPeers(n) {
		cfg.Members = append(cfg.Members,
			core.Member{ID: core.NodeID(p.ID), Inc: core.Inc{1}, Addr: p.Addr, Voter: true})
		cfg.Admissions = append(cfg.Admissions, core.Admission{
			ID: core.NodeID(p.ID), State: core.AdmissionMember,
			Info: InitialAdmissions([]peer.Peer{p})[core.NodeID(p.ID)],
		})
	}
	return cfg
}

// testLink is a peerapi.Link to members in the same process.
type testLink struct {
	mu      sync.Mutex
	members map[string]peerapi.Service
}

// client returns a client that sends requests as node1.
func (l *testLink) client() *peerapi.Client {
	return peerapi.NewClient(l, nil, counter(func() {}))
}

func (l *testLink) set(id string, s peerapi.Service) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.members == nil {
		l.members = map[string]peerapi.Service{}
	}
	l.members[id] = s
}

func (l *testLink) Request(ctx context.Context, to string, kind byte, payload []byte) ([]byte, error) {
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

func (l *testLink) Send(string, byte, []byte) error { return peer.ErrNotConnected }

func (*testLink) Arriving(string) (message, resp bool) { return false, false }

func (l *testLink) Connected() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var ids []string
	for _, p := range testPeers(9) { // sorted
		if l.members[p.ID] != nil {
			ids = append(ids, p.ID)
		}
	}
	return ids
}

// counter adapts a function to a metrics counter: Inc calls the function.
type counter func()

func (c counter) Inc() { c() }

type publisher func(api.Event)

func (p publisher) Publish(e api.Event) { p(e) }

func viewOf(v *replication.View) *pubsub.Value[replication.View] {
	var out pubsub.Value[replication.View]
	out.Store(v)
	return &out
}

// upgradeNode is a fake node, n1, that provides the dependencies of an UpgradeCoordinator or an UpgradeProposer.
type upgradeNode struct {
	st        *statemachine.State
	view      replication.View
	responses trials
	replicas  []adminapi.ReplicaList // the response of each member
	onTrial   func()
	switched  int    // number of InitiateUpgrade calls for version 2
	to        string // the value of upgrade.to
	proposed  []string
	refusal   error // returned by ProposeUpgrade
}

func (u *upgradeNode) config(members core.Configuration) UpgradeConfig {
	return UpgradeConfig{
		ID: "n1", Election: &fakeElection{cfg: members}, View: viewOf(&u.view), Client: u.responses,
		Chain: u, Engine: u, Members: u, Proposer: u,
	}
}

func (u *upgradeNode) State() *statemachine.State { return u.st }

func (u *upgradeNode) TryMigrate(ctx context.Context, on replication.Ref, v string) (peerapi.TrialResult, error) {
	if u.onTrial != nil {
		u.onTrial()
	}
	return u.responses.TryMigrate(ctx, "n1", on, v)
}

func (u *upgradeNode) Inspect(context.Context, adminapi.Topic) (all []adminapi.Inspection) {
	for _, list := range u.replicas {
		result, _ := json.Marshal(list) // cannot fail for this type
		all = append(all, adminapi.Inspection{Result: result})
	}
	return all
}

func (u *upgradeNode) InitiateUpgrade(p *statemachine.Proposal) {
	if p.Version == "2" {
		u.switched++
	}
}

func (u *upgradeNode) UpgradeTo() string { return u.to }

func (u *upgradeNode) ProposeUpgrade(_ context.Context, v string, _ bool) error {
	u.proposed = append(u.proposed, v)
	return u.refusal
}
