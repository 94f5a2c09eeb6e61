package membership

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// storedAt returns the entry of member b, whose key has the given seed.
func storedAt(seed byte, addr string) StoredPeer {
	return StoredPeer{ID: "b", Key: block.Key(clustertest.Key(seed)), Peer: addr, Admitted: addr}
}

func addrsOf(f *FormerAddrs) (addrs []string) {
	for _, x := range f.List() {
		addrs = append(addrs, x.Addr)
	}
	slices.Sort(addrs)
	return addrs
}

func TestFormerAddrs(t *testing.T) {
	member, removed := storedAt(2, "old:1"), StoredPeer{ID: "b", Removed: true}
	listed := []peer.Peer{{ID: "b", Addr: "nat:1", PublicKey: clustertest.Key(2)}}
	for name, tt := range map[string]struct {
		before, now StoredPeer
		configured  []peer.Peer
		offered     []FormerAddr
		want        []string
	}{
		"unchanged":                    {before: member, now: member, configured: listed},
		"removed":                      {before: member, now: removed, want: []string{"old:1"}},
		"replaced":                     {before: member, now: storedAt(3, "new:1"), want: []string{"old:1"}},
		"new key on the same machine":  {before: member, now: storedAt(3, "old:1")},
		"moved":                        {before: member, now: storedAt(2, "new:1"), want: []string{"old:1"}},
		"known only to the config":     {before: removed, now: removed, configured: listed, want: []string{"nat:1"}},
		"known only to another member": {now: member, offered: []FormerAddr{{Addr: "c:1"}, {Addr: "c"}}, want: []string{"c:1"}},
		"reused by a member":           {now: member, offered: []FormerAddr{{Addr: "OLD:1"}}},
		"dropped from the config by an earlier release": {
			before: StoredPeer{ID: "b", Removed: true, Configured: "nat:1"}, now: removed, want: []string{"nat:1"},
		},
	} {
		file := PeersFile{Disk: blockstore.Disk(), Dir: t.TempDir(), ID: "a"}
		f := &FormerAddrs{file: file}
		f.Offer(tt.offered)
		f.update(StoredPeers{Peers: []StoredPeer{tt.before}}, StoredPeers{Peers: []StoredPeer{tt.now}}, tt.configured)
		if err := f.save(); err != nil {
			t.Fatal(err)
		}
		if f, err := file.ReadFormer(); err != nil || !slices.Equal(addrsOf(f), tt.want) {
			t.Errorf("%s: stored %v, %v, want %v", name, addrsOf(f), err, tt.want)
		}
	}
}

// The oldest addresses are forgotten, except those that `member sync` has yet to drop from the config.
func TestFormerAddrsAreLimited(t *testing.T) {
	const extra = 3
	var f FormerAddrs
	for i := range maxFormerAddrs + extra {
		f.Offer([]FormerAddr{{fmt.Sprintf("host%d:1", i), time.Now().Unix() - 100 + int64(i)}})
	}
	f.update(StoredPeers{}, StoredPeers{}, []peer.Peer{{ID: "b", Addr: "host0:1", PublicKey: clustertest.Key(2)}})
	for i := range maxFormerAddrs + extra {
		if got, want := ContainsAddr(f.List(), fmt.Sprintf("host%d:1", i)), i == 0 || i >= extra; got != want {
			t.Errorf("address %d: kept %t, want %t", i, got, want)
		}
	}
}
