package cluster

import (
	"crypto/ed25519"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/peer"
	"github.com/baton-ha/baton/node/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// PeerList owns the list of nodes that may connect, and keeps the peer link up to date with it. The list has two
// sources: the node's config file, and the admissions in the configuration of the cluster (`member add`). The cluster's
// admissions take precedence.
//
// Start, Update, Offer and Refresh are for the owner loop. The other methods are safe for concurrent use.
type PeerList struct {
	self    string
	link    PeerSetter
	changes *PeerChanges
	log     zerolog.Logger

	configured atomic.Pointer[[]peer.Peer] // of the config file; a stored list is never changed
	allowed    atomic.Pointer[[]peer.Peer] // the result; a stored list is never changed

	applied atomic.Pointer[core.Configuration] // a copy of current for other goroutines

	current core.Configuration // the newest; the zero value before there is one
	offered core.Configuration // before there is one: key and admissions of the newest answer to a join request
}

// PeerSetter is the part of peer.Link that a PeerList needs.
type PeerSetter interface {
	SetPeers(peers []peer.Peer) error
	Reached(id string) string
}

// NewPeerList returns the list of the node self, with the peers of its config file and their recorded changes.
func NewPeerList(
	self string, configured []peer.Peer, changes *PeerChanges, link PeerSetter, log zerolog.Logger,
) *PeerList {
	p := &PeerList{self: self, link: link, changes: changes, log: log}
	p.configured.Store(&configured)
	p.allowed.Store(&configured)
	return p
}

// Allowed returns the nodes that may connect at present. The caller must not change the list.
func (p *PeerList) Allowed() []peer.Peer { return *p.allowed.Load() }

// Configured returns the peers of the config file. The caller must not change the list.
func (p *PeerList) Configured() []peer.Peer { return *p.configured.Load() }

// SetConfigured replaces the peers of the config file. They count from the next Refresh on.
func (p *PeerList) SetConfigured(peers []peer.Peer) { p.configured.Store(&peers) }

// Key returns the public key of a node that may connect, nil for others.
func (p *PeerList) Key(id core.NodeID) ed25519.PublicKey {
	for _, x := range p.Allowed() {
		if x.ID == string(id) {
			return x.PublicKey
		}
	}
	return nil
}

// Start sets the configuration that the node starts with.
func (p *PeerList) Start(cfg core.Configuration) error {
	p.current = cfg
	return p.apply()
}

// Update sets a new configuration and returns the previous configuration. changed is false if cfg is not new.
func (p *PeerList) Update(cfg core.Configuration) (old core.Configuration, changed bool) {
	if cfg.Version == p.current.Version {
		return cfg, false
	}
	old, p.current = p.current, cfg
	p.Refresh()
	return old, true
}

// Offer takes the members in an answer to a join request that the config file does not have, or has with another key.
// Without their keys this node could not ask to join while such a member leads. Offer removes no node.
func (p *PeerList) Offer(cfg core.Configuration) {
	if p.current.Version.Ver > 0 || cfg.Version.Compare(p.offered.Version) <= 0 {
		return
	}
	known := p.Configured()
	p.offered = core.Configuration{
		Version: cfg.Version,
		Admissions: slices.DeleteFunc(slices.Clone(cfg.Admissions), func(a core.Admission) bool {
			info, err := peerapi.DecodeAdmission(a.Info)
			return slices.ContainsFunc(known, func(x peer.Peer) bool {
				return x.ID == string(a.ID) &&
					(err != nil || a.State == core.AdmissionRemoved || x.PublicKey.Equal(info.Key))
			})
		}),
	}
	p.Refresh()
}

// Refresh gives the link the present list. If the link refuses it, the old list stays.
func (p *PeerList) Refresh() {
	if err := p.apply(); err != nil {
		p.log.Error().Err(err).Msg("the peers of the new configuration are not usable: the old ones stay")
	}
}

func (p *PeerList) apply() error {
	cfg := p.current
	p.applied.Store(new(cfg))
	if cfg.Version.Ver == 0 {
		cfg = p.offered
	}
	peers := p.in(cfg)
	if p.current.Version.Ver == 0 {
		peers = p.changes.Apply(peers)
	}
	if err := p.link.SetPeers(peers); err != nil {
		return err
	}
	p.allowed.Store(&peers)
	return nil
}

// in returns the nodes that may connect under a configuration: those of the config file and those that cfg admits,
// without the removed ones.
func (p *PeerList) in(cfg core.Configuration) []peer.Peer {
	admissions := map[string]core.Admission{}
	for _, a := range cfg.Admissions {
		admissions[string(a.ID)] = a
	}
	var out []peer.Peer
	for _, x := range p.Configured() {
		if a, ok := admissions[x.ID]; !ok || x.ID == p.self || a.State != core.AdmissionRemoved && a.Info == "" {
			out = append(out, x)
			delete(admissions, x.ID)
		}
	}
	for _, a := range cfg.Admissions {
		if _, ok := admissions[string(a.ID)]; !ok || a.Info == "" || a.State == core.AdmissionRemoved ||
			string(a.ID) == p.self {
			continue
		}
		info, err := peerapi.DecodeAdmission(a.Info)
		if err != nil {
			p.log.Error().Err(err).Str("member", string(a.ID)).
				Msg("the key of a member is not readable: it cannot connect")
			continue
		}
		out = append(out, peer.Peer{ID: string(a.ID), Addr: info.PeerAddr, PublicKey: info.Key})
	}
	return out
}

// admission reads the key and the addresses in an operator's request to add a node, and compares them with the known
// nodes. For a configured peer the request may contain none; the result is empty then.
func (p *PeerList) admission(cfg core.Configuration, req wire.MemberRequest) (peerapi.Admission, error) {
	var none peerapi.Admission
	var configured *peer.Peer
	for _, x := range p.Configured() {
		if x.ID == req.ID {
			configured = &x
		}
	}
	if req.Key == "" {
		before, _ := cfg.Admission(core.NodeID(req.ID))
		switch {
		case req.Addr != "" || req.PeerAddr != "":
			return none, fmt.Errorf("an address of %s without its key: name both", req.ID)
		case configured == nil && before.Info == "":
			return none, fmt.Errorf("%q is not among the peers of %s, which leads: name its key and address", req.ID,
				p.self)
		}
		return none, nil
	}
	public, err := chain.ParsePublicKey(req.Key)
	if err != nil {
		return none, fmt.Errorf("key %.80q is not a public key of %d hex digits", req.Key, 2*ed25519.PublicKeySize)
	}
	a := peerapi.Admission{Key: public[:], GossipAddr: req.Addr, PeerAddr: req.PeerAddr}
	for _, x := range p.in(core.Configuration{Admissions: cfg.Admissions}) {
		if x.PublicKey.Equal(a.Key) && x.ID != req.ID {
			return none, fmt.Errorf("key %s is that of %s", req.Key, x.ID)
		}
	}
	if a.PeerAddr == "" && configured != nil && configured.PublicKey.Equal(a.Key) {
		a.PeerAddr = configured.Addr
	}
	if a.PeerAddr == "" {
		if a.PeerAddr, err = peerAddrFromGossip(req.Addr); err != nil {
			return none, fmt.Errorf("gossip address %.80q: %w", req.Addr, err)
		}
	}
	for _, addr := range []string{a.PeerAddr, a.GossipAddr} {
		if _, err := peerAddrFromGossip(addr); err != nil && addr != "" || len(addr) > peerapi.MaxAddrBytes {
			return none, fmt.Errorf("address %.80q: want host:port", addr)
		}
	}
	return a, nil
}

// peerAddrFromGossip returns the address of a node's peer link if it was set up by `baton init`: the gossip port plus
// one.
func peerAddrFromGossip(addr string) (string, error) {
	host, text, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return "", fmt.Errorf("want host:port")
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil || port == 0 || port == 65535 {
		return "", fmt.Errorf("want a port from 1 to 65534, not %q", text)
	}
	return net.JoinHostPort(host, strconv.FormatUint(port+1, 10)), nil
}
