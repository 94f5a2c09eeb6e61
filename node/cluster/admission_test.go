package cluster

import (
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/node/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// peerSetter records the newest list, and refuses all lists while err is set.
type peerSetter struct {
	ids []string
	err error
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

func (*peerSetter) Reached(string) string { return "" }

func admit(id string, state core.AdmissionState, seed byte) core.Admission {
	a := core.Admission{ID: core.NodeID(id), State: state}
	if seed > 0 {
		a.Info = peerapi.Admission{Key: testKey(seed), PeerAddr: "10.0.0.9:7001"}.Encode()
	}
	return a
}

func TestPeerList(t *testing.T) {
	var link peerSetter
	p := NewPeerList("node1", testPeers(3), &PeerChanges{}, &link, zerolog.Nop())
	if err := p.Start(core.Configuration{}); err != nil {
		t.Fatal(err)
	}
	step := func(what string, want ...string) {
		t.Helper()
		var allowed []string
		for _, x := range p.Allowed() {
			allowed = append(allowed, x.ID)
		}
		if !slices.Equal(link.ids, want) || !slices.Equal(allowed, want) {
			t.Errorf("%s: the link has %v, allowed are %v, want %v", what, link.ids, allowed, want)
		}
	}
	step("without a configuration", "node1", "node2", "node3")

	offer := testConfiguration(3)
	offer.Admissions = []core.Admission{
		admit("node2", core.AdmissionRemoved, 0),
		admit("node5", core.AdmissionMember, 5),
	}
	p.Offer(offer)
	step("an answer to a join request only adds nodes", "node1", "node2", "node3", "node5")

	cfg := testConfiguration(3)
	cfg.Admissions = []core.Admission{
		admit("node1", core.AdmissionRemoved, 0), admit("node2", core.AdmissionRemoved, 0),
		admit("node3", core.AdmissionMember, 7),
		admit("node4", core.AdmissionInvited, 4),
	}
	if _, changed := p.Update(cfg); !changed {
		t.Error("a new configuration changes nothing")
	}
	step("the cluster counts more than the config file, except for the node itself", "node1", "node3", "node4")
	if !p.Key("node3").Equal(testKey(7)) || p.Key("node2") != nil {
		t.Error("the keys are not those of the configuration")
	}
	if _, changed := p.Update(cfg); changed {
		t.Error("the same configuration again is reported as a change")
	}
	offer.Version.Ver = 9
	p.Offer(offer)
	step("a member needs no answer to a join request", "node1", "node3", "node4")

	link.err = errors.New("refused")
	next := testConfiguration(3)
	next.Version.Ver = 2
	if old, changed := p.Update(next); !changed || old.Version != cfg.Version {
		t.Errorf("the configuration before was %v", old.Version)
	}
	link.err = nil
	step("a list that the link refuses", "node1", "node3", "node4")
	p.Refresh()
	step("the same list accepted", "node1", "node2", "node3")
}

func TestAdmissionRequest(t *testing.T) {
	p := NewPeerList("node1", testPeers(3), &PeerChanges{}, &peerSetter{}, zerolog.Nop())
	cfg := testConfiguration(3)
	cfg.Admissions = []core.Admission{admit("node4", core.AdmissionRemoved, 4)}
	key := func(seed byte) string { return hex.EncodeToString(testKey(seed)) }
	for name, x := range map[string]struct {
		req  wire.MemberRequest
		peer string // address of the result, "" for an empty result
		err  string
	}{
		"configured peer":       {wire.MemberRequest{ID: "node2"}, "", ""},
		"known to the cluster":  {wire.MemberRequest{ID: "node4"}, "", ""},
		"unknown without a key": {wire.MemberRequest{ID: "node5"}, "", "not among the peers"},
		"address without a key": {
			wire.MemberRequest{ID: "node2", Addr: "10.0.0.2:7000"},
			"",
			"without its key",
		},
		"key of another node": {
			wire.MemberRequest{ID: "node5", Key: key(2), Addr: "10.0.0.5:7000"},
			"",
			"is that of node2",
		},
		"malformed key": {
			wire.MemberRequest{ID: "node5", Key: "abc", Addr: "10.0.0.5:7000"},
			"",
			"not a public key",
		},
		"no address": {wire.MemberRequest{ID: "node5", Key: key(5)}, "", "want host:port"},
		"malformed peer address": {
			wire.MemberRequest{ID: "node5", Key: key(5), PeerAddr: "10.0.0.5"},
			"",
			"want host:port",
		},
		"peer address from the gossip's": {
			wire.MemberRequest{ID: "node5", Key: key(5), Addr: "10.0.0.5:7000"},
			"10.0.0.5:7001", "",
		},
		"both addresses": {wire.MemberRequest{
			ID: "node5", Key: key(5), Addr: "a:7000",
			PeerAddr: "b:9",
		}, "b:9", ""},
		"address of a configured peer": {wire.MemberRequest{ID: "node2", Key: key(2)}, "10.0.0.2:7001", ""},
	} {
		a, err := p.admission(cfg, x.req)
		if (err == nil) != (x.err == "") || err != nil && !strings.Contains(err.Error(), x.err) {
			t.Errorf("%s: error %v, want %q", name, err, x.err)
		}
		if a.PeerAddr != x.peer || (a.Key == nil) != (x.peer == "") {
			t.Errorf("%s: %+v, want the peer address %q", name, a, x.peer)
		}
	}
}
