package membership

import (
	"context"
	"crypto/ed25519"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
)

// recordedSize is the size of the cluster before a recovery, or 0 if the node has not learned it yet.
type recordedSize int

func (s recordedSize) SizeBeforeRecovery() (size int, known bool) { return int(s), s > 0 }

func TestVotersAfterRecovery(t *testing.T) {
	for name, tt := range map[string]struct{ maxVoters, oldSize, want int }{
		"one node":            {1, 1, 1},
		"two nodes":           {2, 2, 2},
		"grown from one node": {1, 5, 3},
		"default max_voters":  {5, 2, 3},
		"size not yet known":  {2, 0, 3},
	} {
		k := KeyRotation{cfg: KeyRotationConfig{MaxVoters: tt.maxVoters, Recovery: recordedSize(tt.oldSize)}}
		if got := k.votersAfterRecovery(); got != tt.want {
			t.Errorf("%s: got %d voters, want %d", name, got, tt.want)
		}
	}
}

// keyPeer is a member that records whether it has received a processor key.
type keyPeer struct {
	peerapi.Service
	peerapi.KeyService
	configVersion uint64
	received      atomic.Bool
}

func (p *keyPeer) PeerStatus() api.NodeReport {
	return api.NodeReport{State: api.StateLeader, ConfigVersion: p.configVersion}
}

func (p *keyPeer) Keys() peerapi.KeyService { return p }

func (p *keyPeer) StoreKey(string, ed25519.PrivateKey) error {
	p.received.Store(true)
	return nil
}

func (*keyPeer) RotateForPeer(context.Context, block.Grant) error { return nil }

type neverRecovered struct{ execution.Cluster }

func (neverRecovered) FoundedTerm() uint64 { return 0 }

// newKeyRotation sets up node1 with configuration version 1, as a follower of node2.
func newKeyRotation(t *testing.T, leader *keyPeer) *KeyRotation {
	t.Helper()
	ex, err := statemachine.New(&chain.Genesis{
		ChainID: "test", ChainVersion: chain.LedgerVersion, Created: time.Unix(1, 0),
		Processor: chain.Processor{PublicKey: chain.PublicKey(block.KeyOf(storetest.Processor))},
	}, chain.Ledger())
	if err != nil {
		t.Fatal(err)
	}
	zero, st, err := ex.Genesis(nil)
	if err != nil {
		t.Fatal(err)
	}
	ring, err := keyring.Open(keyring.Config{
		Key: storetest.Processor, Disk: vfs.NewMem(), Dir: "/", ID: "node1", NodeKey: storetest.Key(50),
	})
	if err != nil {
		t.Fatal(err)
	}
	var link clustertest.Link
	link.Set("node2", leader)
	return NewKeyRotation(KeyRotationConfig{
		ID: "node1", Ring: ring, Election: &fakeElection{cfg: clustertest.Configuration(2)}, Cluster: neverRecovered{},
		View: clustertest.View(&replication.View{Leader: "node2"}), Chain: execution.NewFinalChain(nil, zero, st),
		Client: link.Client(),
	})
}

func TestRotationChecksBeforeSendingTheKey(t *testing.T) {
	for name, tt := range map[string]struct {
		peerVersion  uint64
		forged, sent bool
	}{
		"valid":             {peerVersion: 1, sent: true},
		"forged grant":      {peerVersion: 1, forged: true},
		"outdated sender":   {peerVersion: 2},
		"outdated receiver": {peerVersion: 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			leader := &keyPeer{configVersion: tt.peerVersion}
			k := newKeyRotation(t, leader)
			request, err := k.PrepareRotation(false)
			if err != nil {
				t.Fatal(err)
			}
			if tt.forged {
				request.Grant.Signatures[0].Signature[0] ^= 1
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if err := k.RotateProcessor(ctx, request.Grant, false); leader.received.Load() != tt.sent {
				t.Errorf("%s: key sent: %t, %v", name, !tt.sent, err)
			}
		})
	}
}

func TestKeyRequestsAreAuthorized(t *testing.T) {
	current, next := block.KeyOf(storetest.Processor), storetest.Key(9)
	for from, member := range map[string]bool{"node2": true, "node3": false} {
		k := newKeyRotation(t, &keyPeer{})
		if key, err := k.ServeKey(from, current); (key != nil) != member {
			t.Errorf("%s: key served: %t, %v", from, !member, err)
		}
		if err := k.StoreKey(from, next); (k.cfg.Ring.Key(block.KeyOf(next)) != nil) != member {
			t.Errorf("%s: key stored: %t, %v", from, !member, err)
		}
	}
	err := newKeyRotation(t, &keyPeer{}).RotateForPeer(t.Context(), block.Grant{})
	if err == nil || !strings.Contains(err.Error(), "not the leader") {
		t.Errorf("rotation on a follower: %v", err)
	}
}

func TestLostRootGrantIsReported(t *testing.T) {
	k, next := newKeyRotation(t, &keyPeer{}), storetest.Key(9)
	lost := k.signers()
	lost.Rotations = []block.Rotation{{Grant: block.Grant{PublicKey: block.KeyOf(next), Serial: 1}, From: 1}}
	if err := errors.Join(k.syncKeyring(t.Context()), k.cfg.Ring.Add(next), k.cfg.Ring.ApplySigners(lost)); err != nil {
		t.Fatal(err)
	}
	if err := k.syncKeyring(t.Context()); err == nil || !strings.Contains(err.Error(), "missing a rotation") {
		t.Errorf("got %v", err)
	}
}
