package recovery

import (
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/archive"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// connect returns a connection to the agent on which the peer has proved that it holds secret.
func (f *fixture) connect(a *Agent, secret block.Key) net.Conn {
	local, remote := net.Pipe()
	go func() {
		a.ServeConn(f.t.Context(), remote, secret)
		_ = remote.Close()
	}()
	f.t.Cleanup(func() { _ = local.Close() })
	return local
}

func (f *fixture) send(a *Agent, secret block.Key, q request) (reply response, err error) {
	conn := f.connect(a, secret)
	if err = writeMessage(conn, q); err == nil {
		err = readMessage(conn, &reply)
	}
	return reply, err
}

// stateAfter sends a status to the agent, and returns the agent's resulting state.
func (f *fixture) stateAfter(a *Agent, secret block.Key, s *NodeStatus) State {
	_, err := f.send(a, secret, request{Op: opStatus, Status: s})
	must(f.t, errors.Join(err, a.store.Write(blockstore.Batch{})))
	own, err := a.Status()
	must(f.t, err)
	return own.State
}

func TestAgentRequiresProcessorKey(t *testing.T) {
	valid := block.KeyOf(secondKey)
	for name, secret := range map[string]block.Key{"valid": valid, "revoked": block.KeyOf(firstKey), "none": {}} {
		runFixture(t, name, func(f *fixture) {
			f.joinCluster()
			f.revokeFirstKey()
			a, trusted := f.startAgent(), secret == valid
			reply, err := f.send(a, secret, request{Op: opBlocks, Range: archive.Range{From: 1, To: 1}})
			if err != nil || (len(reply.Blocks) > 0) != trusted {
				f.t.Errorf("got %d blocks, %v", len(reply.Blocks), err)
			}
			reply, err = f.send(a, secret, request{Op: opStatus})
			if err != nil || (len(reply.Status.Addresses) > 0) != trusted {
				f.t.Errorf("got the status %+v, %v", reply.Status, err)
			}
			if _, err := f.send(a, secret, request{Op: opStatus, Proof: make([]byte, maxBriefBytes)}); (err == nil) != trusted {
				f.t.Errorf("a large request returns %v", err)
			}
			rival := &NodeStatus{Cluster: block.Hash{9}, Leader: "b"}
			if got := f.stateAfter(a, secret, rival).Disputes; (len(got) > 0) != trusted {
				f.t.Errorf("another cluster causes the disputes %v", got)
			}
		})
	}
}

func TestAgentChecksRootGrant(t *testing.T) {
	for name, tt := range map[string]struct {
		serial        uint64
		forged, halts bool
	}{
		"newer":       {serial: 2, halts: true},
		"same serial": {serial: 1},
		"forged":      {serial: 2, forged: true},
	} {
		runFixture(t, name, func(f *fixture) {
			own := f.joinCluster().Cluster
			f.revokeFirstKey()
			rival := &NodeStatus{Cluster: block.Hash{9}, Leader: "b"}
			rival.Root = f.genesis.withRootGrant(tt.serial, thirdKey).rotations()
			rival.Disputes = []Dispute{{With: own, Round: 7}} // a grant does not authenticate the rest of the status
			if tt.forged {
				rival.Root[0].Signatures[0].Signature[0]++
			}
			got := f.stateAfter(f.startAgent(), block.Key{}, rival).Disputes
			if (len(got) > 0) != tt.halts || tt.halts && got[0].Round != 0 {
				f.t.Errorf("got the disputes %#v", got)
			}
		})
	}
}

func TestAgentChecksRelayedDisputes(t *testing.T) {
	for name, tt := range map[string]struct {
		sender, signer     string
		serial             uint64
		replayed, accepted bool
	}{
		"member":                     {sender: "b", signer: "b", serial: 1, accepted: true},
		"removed member":             {sender: "c", signer: "c", serial: 1},
		"unknown node":               {sender: "d", signer: "d", serial: 1},
		"wrong key":                  {sender: "b", signer: "c", serial: 1},
		"before the revocation":      {sender: "b", signer: "b"},
		"signed for another cluster": {sender: "b", signer: "b", serial: 1, replayed: true},
	} {
		runFixture(t, name, func(f *fixture) {
			f.revokeFirstKey()
			s := NodeStatus{Node: testNode(tt.sender), Cluster: f.joinCluster().Cluster}
			s.Disputes = []Dispute{{With: block.Hash{9}, Serial: tt.serial}}
			signed := s
			if tt.replayed {
				signed.Cluster[0]++
			}
			s.Signature = ed25519.Sign(nodeKey(tt.signer), signed.signedBytes())
			if got := f.stateAfter(f.startAgent(), block.KeyOf(secondKey), &s).Disputes; (len(got) > 0) != tt.accepted {
				f.t.Errorf("got the disputes %v", got)
			}
		})
	}
}

func TestAgentChecksFormation(t *testing.T) {
	for name, altered := range map[string]bool{"genuine": false, "altered": true} {
		runFixture(t, name, func(f *fixture) {
			formation := f.joinCluster()
			if altered {
				formation.LostFrom++
			}
			s := &NodeStatus{Cluster: formation.Cluster, State: State{Formation: formation}}
			if got := f.stateAfter(f.startAgent(), block.KeyOf(firstKey), s).Formation; (got == nil) != altered {
				f.t.Errorf("got the formation %v", got)
			}
		})
	}
}

// An older cluster without a leader is a rival only if a majority of its voters responds and it has its own blocks.
func TestAgentDetectsRival(t *testing.T) {
	voter := core.Inc{1}
	for name, tt := range map[string]struct {
		proposer    string
		incarnation core.Inc
		halts       bool
	}{
		"same block":        {"a", voter, false},
		"other block":       {"b", voter, true},
		"other incarnation": {"b", core.Inc{2}, false},
	} {
		runFixture(t, name, func(f *fixture) {
			f.joinCluster()
			s := &NodeStatus{Cluster: block.Hash{9}}
			s.Incarnations = Incarnations{Local: tt.incarnation, Voters: []core.Inc{voter}}
			s.Position.Tip = Ref{1, f.genesis.withBlocks(tt.proposer).state.BlockHash()}
			a := f.startAgent()
			if got := f.stateAfter(a, block.KeyOf(firstKey), s).Disputes; (len(got) > 0) != tt.halts {
				f.t.Errorf("got the disputes %v", got)
			}
			ctx, cancel := context.WithTimeout(f.t.Context(), watchInterval/2)
			defer cancel()
			if err := a.Watch(ctx); errors.Is(err, ErrHalted) != tt.halts || tt.halts && ctx.Err() != nil {
				f.t.Errorf("Watch returns %v (context: %v)", err, ctx.Err())
			}
			if _, err := NewAgent(f.a, a.store, nil); errors.Is(err, ErrHalted) != tt.halts {
				f.t.Errorf("after a restart: %v", err)
			}
		})
	}
}

func TestWatchChecksImportedBlocks(t *testing.T) {
	for name, tt := range map[string]struct {
		proposer  string
		formation *Formation
		want      error
	}{
		"same chain": {"a", nil, nil},
		"fork":       {"b", nil, ErrForeignImport},
		"abandoned":  {"a", &Formation{Tip: Ref{Height: 1}, Term: 5}, ErrForeignImport},
	} {
		runFixture(t, name, func(f *fixture) {
			f.peerChain = f.genesis.withBlocks(tt.proposer)
			f.peerStatus.Cluster, f.peerStatus.Leader, f.peerStatus.Formation = block.Hash{9}, "b", tt.formation
			ctx, cancel := context.WithTimeout(f.t.Context(), watchInterval/2)
			defer cancel()
			if err := f.startAgent().Watch(ctx); !errors.Is(err, tt.want) {
				f.t.Errorf("got %v, want %v", err, tt.want)
			}
		})
	}
}

func TestClientAuthenticatesPeer(t *testing.T) {
	for name, change := range map[string]func(f *fixture){
		"valid":       func(*fixture) {},
		"other key":   func(f *fixture) { f.b.Keys = keyring.FromKey(attackerKey) },
		"revoked key": (*fixture).revokeFirstKey,
		"other chain": func(f *fixture) { f.b.Executor = newTestChain(f.t, "other").ex },
	} {
		runFixture(t, name, func(f *fixture) {
			trusted := name == "valid"
			change(f)
			f.onRequest = func(_ context.Context, q request) {
				if q.Status != nil && (len(q.Status.Voters) > 0) != trusted {
					f.t.Errorf("the peer receives %+v", q.Status)
				}
			}
			f.start()
			c := newClient(&f.a)
			r := c.exchangeStatus(f.t.Context(), f.b.Peer.Listen, &NodeStatus{Voters: []string{"a"}})
			if s := r.anyStatus(); (s != nil && !s.unauthenticated) != trusted {
				f.t.Errorf("got the status %+v, %s", s, r.Error)
			}
			if _, err := (remoteChain{c, f.b.Peer.Listen}).blocks(f.t.Context(), 1, 1); (err == nil) != trusted {
				f.t.Errorf("fetching a block returns %v", err)
			}
		})
	}
}

func TestRevocation(t *testing.T) {
	runFixture(t, "closes incoming connections", func(f *fixture) {
		conn := f.connect(f.startAgent(), block.KeyOf(firstKey))
		synctest.Wait()
		must(f.t, conn.SetDeadline(time.Now().Add(time.Second)))
		f.revokeFirstKey()
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			f.t.Errorf("got %v, want %v", err, io.EOF)
		}
	})
	runFixture(t, "closes outgoing connections", func(f *fixture) {
		f.onRequest = func(ctx context.Context, _ request) {
			f.revokeFirstKey()
			wait.Sleep(ctx, time.Second)
		}
		f.start()
		if r := newClient(&f.a).exchangeStatus(f.t.Context(), f.b.Peer.Listen, nil); r.anyStatus() != nil {
			f.t.Error("the response still arrives")
		}
	})
	runFixture(t, "excludes the key from backups", func(f *fixture) {
		f.revokeFirstKey()
		f.listen(f.a.Peer, f.startAgent().Protocol())
		origin, err := FetchOrigin(f.t.Context(), f.a)
		if err != nil || len(origin.Keys) != 1 || !origin.Keys[0].Equal(secondKey) {
			f.t.Errorf("got %d keys, %v; want only the second key", len(origin.Keys), err)
		}
	})
}

// A recovered cluster recognizes the blocks that it was formed from, even after pruning them, but no others.
func TestFormationIdentifiesPrunedBlocks(t *testing.T) {
	runFixture(t, "pruned", func(f *fixture) {
		a, own := f.startAgent(), &NodeStatus{}
		final, tip := Ref{100, block.Hash{1}}, Ref{101, block.Hash{2}}
		own.Formation = &Formation{Final: final, Tip: tip}
		for r, want := range map[Ref]bool{final: true, tip: true, {100, block.Hash{3}}: false, {101, block.Hash{3}}: false} {
			if got := a.hasBlock(own, r); got != want {
				f.t.Errorf("block %v: got %t, want %t", r, got, want)
			}
		}
	})
}
