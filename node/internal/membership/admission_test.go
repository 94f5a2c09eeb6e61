package membership

import (
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/storetest"
	"github.com/baton-ha/baton/node/internal/cluster/clustertest"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// peerSetter records the IDs in the latest peer list. It rejects every list while err is set.
type peerSetter struct {
	ids    []string
	err    error
	dialed string // the result of LastDialedAddr
}

func (s *peerSetter) SetPeers(peers []peer.Peer) error {
	if s.err != nil {
		return s.err
	}
	s.ids = nil
	for _, p := range peers {
		s.ids = append(s.ids, p.ID)
	}
	return nil
}

func (s *peerSetter) LastDialedAddr(string) string { return s.dialed }

func admit(id string, state core.AdmissionState, seed byte) core.Admission {
	a := core.Admission{ID: core.NodeID(id), State: state}
	if seed > 0 {
		a.Info = peerapi.Admission{Key: clustertest.Key(seed), PeerAddr: "10.0.0.9:7000"}.Encode()
	}
	return a
}

func newPeerList(n int, stored StoredPeers, link PeerSetter) *PeerList {
	return NewPeerList(peer.Config{ID: "node1", Peers: clustertest.Peers(n)}, stored, link, zerolog.Nop())
}

func admitting(version uint64, admissions ...core.Admission) core.Configuration {
	return core.NewConfig(core.ConfigVersion{Ver: version}, nil, admissions...)
}

// wantKeys checks which nodes, other than node1, may connect. want maps each node's ID to the seed of its key.
func wantKeys(t *testing.T, what string, p *PeerList, want map[string]byte) {
	t.Helper()
	for id, seed := range want {
		if !p.Key(core.NodeID(id)).Equal(clustertest.Key(seed)) {
			t.Errorf("%s: %s has not the key %d", what, id, seed)
		}
	}
	if ids := p.link.(*peerSetter).ids; len(p.Allowed()) != len(want)+1 || len(ids) != len(want)+1 {
		t.Errorf("%s: the link has %v, want node1 and %v", what, ids, want)
	}
}

func TestPeerList(t *testing.T) {
	var link peerSetter
	p := newPeerList(3, StoredPeers{}, &link)
	if err := p.Start(core.Configuration{}); err != nil {
		t.Fatal(err)
	}
	wantKeys(t, "without a configuration", p, map[string]byte{"node2": 2, "node3": 3})
	p.Offer(admitting(1, admit("node2", core.AdmissionRemoved, 0), admit("node5", core.AdmissionMember, 5)))
	wantKeys(t, "after an answer to a join request", p, map[string]byte{"node3": 3, "node5": 5})

	cfg := admitting(2, admit("node1", core.AdmissionRemoved, 0), admit("node3", core.AdmissionMember, 7),
		admit("node4", core.AdmissionInvited, 4), admit("node6", core.AdmissionRemoved, 6))
	admitted := map[string]byte{"node3": 7, "node4": 4}
	if _, changed := p.update(cfg); !changed {
		t.Error("a new configuration changes nothing")
	}
	wantKeys(t, "the config file admits nobody", p, admitted)
	if _, changed := p.update(cfg); changed {
		t.Error("the same configuration again is reported as a change")
	}
	p.Offer(admitting(9, admit("node5", core.AdmissionMember, 5)))
	wantKeys(t, "a member needs no answer to a join request", p, admitted)

	link.err = errors.New("refused")
	if old, changed := p.update(admitting(3, admit("node2", core.AdmissionMember, 2))); !changed ||
		old.Version != cfg.Version {
		t.Errorf("the configuration before was %v", old.Version)
	}
	link.err = nil
	wantKeys(t, "a list that the link refuses", p, admitted)
	p.Refresh()
	wantKeys(t, "the same list accepted", p, map[string]byte{"node2": 2})
}

// TestContactsOfAnEmptyNode verifies that a node without a cluster configuration trusts the keys in its peers file, or
// in a newer join response, rather than the keys in its config file. The config file lists node1 to node4 with their
// original keys.
func TestContactsOfAnEmptyNode(t *testing.T) {
	file := PeersFile{Disk: blockstore.Disk(), Dir: t.TempDir(), ID: "node1"}
	start := func() *PeerList {
		t.Helper()
		stored, err := file.Read()
		p := newPeerList(4, stored, &peerSetter{})
		if err := errors.Join(err, p.Start(core.Configuration{})); err != nil {
			t.Fatal(err)
		}
		return p
	}
	if err := file.write(PeersOf(admitting(5, admit("node1", core.AdmissionMember, 1),
		admit("node2", core.AdmissionRemoved, 2), admit("node3", core.AdmissionMember, 7),
		admit("node5", core.AdmissionRemoved, 0)), clustertest.Peers(4))); err != nil {
		t.Fatal(err)
	}
	p := start()
	wantKeys(t, "the stored configuration counts alone", p, map[string]byte{"node3": 7})
	p.Offer(admitting(4, admit("node3", core.AdmissionMember, 3)))
	wantKeys(t, "an older answer", p, map[string]byte{"node3": 7})
	p.Offer(admitting(6, admit("node3", core.AdmissionMember, 8), admit("node6", core.AdmissionMember, 6)))
	wantKeys(t, "a newer answer", p, map[string]byte{"node3": 8, "node6": 6})
}

// TestAddressesAreHints verifies that a peer's address from the config file is used until an operator gives the cluster
// a different address for that peer.
func TestAddressesAreHints(t *testing.T) {
	links := clustertest.Peers(3)
	links[1].Addr, links[2].Addr = "proxy:2", "proxy:3"
	cfg := clustertest.Configuration(4)
	cfg.Admissions[2] = admit("node3", core.AdmissionMember, 3)
	var got []string
	for _, x := range NewPeerList(peer.Config{ID: "node1", Peers: links}, StoredPeers{}, nil, zerolog.Nop()).admittedBy(cfg) {
		got = append(got, x.Addr)
	}
	if want := []string{"10.0.0.1:7000", "proxy:2", "10.0.0.9:7000", "10.0.0.4:7000"}; !slices.Equal(got, want) {
		t.Errorf("addresses %v, want %v", got, want)
	}
}

func TestAdmissionRequest(t *testing.T) {
	p := newPeerList(5, StoredPeers{}, &peerSetter{})
	cfg := clustertest.Configuration(3)
	cfg.Admissions = append(cfg.Admissions, admit("node4", core.AdmissionRemoved, 4))
	key := func(seed byte) string { return hex.EncodeToString(clustertest.Key(seed)) }
	for name, x := range map[string]struct {
		req  adminapi.MemberRequest
		peer string // expected peer address; "" if none
		err  string
	}{
		"member":                  {adminapi.MemberRequest{ID: "node2"}, "", ""},
		"removed, without a key":  {adminapi.MemberRequest{ID: "node4"}, "", "has no admitted key"},
		"only in the config file": {adminapi.MemberRequest{ID: "node5"}, "", "has no admitted key"},
		"address without a key": {
			adminapi.MemberRequest{ID: "node2", Addr: "10.0.0.2:7000"},
			"",
			"without its key",
		},
		"key of another node": {
			adminapi.MemberRequest{ID: "node5", Key: key(2), Addr: "10.0.0.5:7000"},
			"",
			"already belongs to node2",
		},
		"malformed key": {
			adminapi.MemberRequest{ID: "node5", Key: "abc", Addr: "10.0.0.5:7000"},
			"",
			"not a public key",
		},
		"no address": {adminapi.MemberRequest{ID: "node7", Key: key(7)}, "", "want host:port"},
		"malformed peer address": {
			adminapi.MemberRequest{ID: "node5", Key: key(5), Addr: "10.0.0.5"},
			"",
			"want host:port",
		},
		"key and address": {
			adminapi.MemberRequest{ID: "node5", Key: key(5), Addr: "10.0.0.5:7000"},
			"10.0.0.5:7000", "",
		},
		"address of a configured peer": {adminapi.MemberRequest{ID: "node2", Key: key(2)}, "10.0.0.2:7000", ""},
	} {
		a, err := p.parseAdmission(cfg, x.req)
		if (err == nil) != (x.err == "") || err != nil && !strings.Contains(err.Error(), x.err) {
			t.Errorf("%s: error %v, want %q", name, err, x.err)
		}
		if a.PeerAddr != x.peer || (a.Key == nil) != (x.peer == "") {
			t.Errorf("%s: %+v, want the peer address %q", name, a, x.peer)
		}
	}
}

func TestStoredAddressOfMovedMember(t *testing.T) {
	for name, tt := range map[string]struct{ member, dialed, want string }{
		"not reached":                       {"10.0.0.9:7000", "", "10.0.0.2:7000"},
		"reached at the configured address": {"b.example:7000", "10.0.0.2:7000", "10.0.0.2:7000"},
		"moved before the leader noticed":   {"10.0.0.2:7000", "10.0.0.9:7000", "10.0.0.9:7000"},
		"moved to a host name":              {"b.example:7000", "10.0.0.9:7000", "b.example:7000"},
	} {
		cfg := clustertest.Configuration(2)
		cfg.Members[1].Addr = tt.member
		p := newPeerList(2, StoredPeers{}, &peerSetter{dialed: tt.dialed})
		if err := p.Start(cfg); err != nil {
			t.Fatal(err)
		}
		if got := p.currentPeers(StoredPeers{}).Addrs()["node2"]; got != tt.want {
			t.Errorf("%s: stored %s, want %s", name, got, tt.want)
		}
	}
}

func TestContactsHaveUniqueIdentities(t *testing.T) {
	self := admit("node1", core.AdmissionMember, 1)
	for name, tt := range map[string]struct {
		stored []core.Admission
		want   []string
	}{
		"stored by this node":     {[]core.Admission{self}, []string{"node1"}},
		"stored with another key": {[]core.Admission{admit("node1", core.AdmissionMember, 9)}, []string{"node1", "node2"}},
		"key of a renamed peer":   {[]core.Admission{admit("node5", core.AdmissionMember, 2)}, []string{"node1", "node5"}},
		"local key, another ID":   {[]core.Admission{admit("node5", core.AdmissionMember, 1)}, []string{"node1", "node2"}},
	} {
		var link peerSetter
		err := newPeerList(2, PeersOf(admitting(1, tt.stored...), nil), &link).Start(core.Configuration{})
		if err != nil || !slices.Equal(link.ids, tt.want) {
			t.Errorf("%s: contacts %v, want %v: %v", name, link.ids, tt.want, err)
		}
	}
}

func TestOlderOfferRestoresNoKey(t *testing.T) {
	p := newPeerList(2, StoredPeers{}, &peerSetter{})
	p.Offer(admitting(2, admit("node2", core.AdmissionMember, 7)))
	p.Offer(admitting(1, admit("node2", core.AdmissionMember, 2)))
	wantKeys(t, "after an older offer", p, map[string]byte{"node2": 7})
}

func TestLatestPeersCheckIdentities(t *testing.T) {
	disk, cfg := vfs.NewMem(), clustertest.Configuration(2)
	state, err := driver.EncodeState(core.HardState{
		ID: "node1", Inc: core.Inc{1}, Boot: 1, Vote: core.Vote{Kind: core.VoteNone}, Cfg: cfg,
	})
	s := storetest.Open(t, disk)
	if err := errors.Join(err, s.Write(blockstore.Batch{Election: state}), s.Close()); err != nil {
		t.Fatal(err)
	}
	const moved = "moved:7000"
	for name, tt := range map[string]struct {
		id        string
		storedKey byte
		want      string
	}{
		"same key":                 {"node1", 2, moved},
		"replaced key":             {"node1", 9, cfg.Members[1].Addr},
		"another node's directory": {"node3", 9, moved},
	} {
		file, stored := PeersFile{Disk: disk, Dir: "/", ID: tt.id}, PeersOf(cfg, nil)
		stored.Peers[1].Key, stored.Peers[1].Peer = block.Key(clustertest.Key(tt.storedKey)), moved
		if err := file.write(stored); err != nil {
			t.Fatal(err)
		}
		if got, err := file.Latest(storetest.Dir, nil); err != nil || got.Addrs()["node2"] != tt.want {
			t.Errorf("%s: addresses %v, want %s for node2: %v", name, got.Addrs(), tt.want, err)
		}
	}
}
