package membership

import (
	"crypto/ed25519"
	"fmt"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// PeerList maintains the list of nodes that may connect to this node, and keeps the peer link in sync with it. Only
// the cluster configuration can admit a node and define its key (internals/keys.md K8). The config file merely supplies
// addresses, and the initial contacts for a node that has never had a configuration.
//
// Start, update, Offer and Refresh must be called from the owner loop. The other methods are safe for concurrent use.
type PeerList struct {
	self    peer.Peer
	link    PeerSetter
	stored  StoredPeers // saved by an earlier run
	log     zerolog.Logger
	changed chan struct{} // signals Persist that the configuration has changed

	configured atomic.Pointer[[]peer.Peer] // peers from the config file; copy on write
	allowed    atomic.Pointer[[]peer.Peer] // peers that may connect; copy on write

	applied atomic.Pointer[core.Configuration] // a copy of current for other goroutines

	current core.Configuration // the latest configuration, or the zero value if there is none yet
	offered core.Configuration // the latest configuration from a join response; used only while current is zero
}

// PeerSetter is the part of peer.Link that a PeerList needs.
type PeerSetter interface {
	SetPeers(peers []peer.Peer) error
	LastDialedAddr(id string) string
}

// NewPeerList returns a PeerList for the node that cfg describes. No other node is allowed to connect until Start is
// called.
func NewPeerList(cfg peer.Config, stored StoredPeers, link PeerSetter, log zerolog.Logger) *PeerList {
	p := &PeerList{self: cfg.Self(), link: link, stored: stored, log: log, changed: make(chan struct{}, 1)}
	p.configured.Store(&cfg.Peers)
	p.allowed.Store(&[]peer.Peer{p.self})
	return p
}

// InitialAdmissions encodes the keys and addresses from the config file as the value of driver.Options.PeerInfo, from
// which the initial cluster configuration is built.
func InitialAdmissions(peers []peer.Peer) map[core.NodeID]string {
	infos := map[core.NodeID]string{}
	for _, x := range peers {
		a := peerapi.Admission{Key: x.PublicKey, PeerAddr: x.Addr, Listed: true}
		infos[core.NodeID(x.ID)] = a.Encode()
	}
	return infos
}

// Allowed returns the nodes that may currently connect. The caller must not modify the slice.
func (p *PeerList) Allowed() []peer.Peer { return *p.allowed.Load() }

// Configured returns the peers listed in the config file. The caller must not modify the slice.
func (p *PeerList) Configured() []peer.Peer { return *p.configured.Load() }

// SetConfigured replaces the peers from the config file. The change takes effect on the next Refresh.
func (p *PeerList) SetConfigured(peers []peer.Peer) { p.configured.Store(&peers) }

// Key returns the public key of node id, or nil if that node is not allowed to connect.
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

// update sets a new configuration and returns the previous configuration. changed is false if cfg is not new.
func (p *PeerList) update(cfg core.Configuration) (old core.Configuration, changed bool) {
	if cfg.Version == p.current.Version {
		return cfg, false
	}
	old, p.current = p.current, cfg
	p.Refresh()
	return old, true
}

// Offer accepts the node keys in cfg, which was received in response to a join request. Without them, a node that has
// no configuration yet could not ask to join while the leader is a member that it does not know.
func (p *PeerList) Offer(cfg core.Configuration) {
	if p.current.Version.Ver == 0 && cfg.Version.Compare(p.offered.Version) > 0 {
		p.offered = cfg
		p.Refresh()
	}
}

// Refresh recomputes the list of allowed peers and passes it to the link. If the link rejects it, the previous list
// stays in effect.
func (p *PeerList) Refresh() {
	if err := p.apply(); err != nil {
		p.log.Error().Err(err).Msg("failed to apply the peers of the new configuration; keeping the previous peers")
	}
}

func (p *PeerList) apply() error {
	p.applied.Store(new(p.current))
	wait.Wake(p.changed)
	peers := p.admittedBy(p.current)
	if p.current.Version.Ver == 0 {
		peers = p.joinContacts()
	}
	if err := p.link.SetPeers(peers); err != nil {
		return err
	}
	p.allowed.Store(&peers)
	return nil
}

// admittedBy returns this node and all nodes that cfg admits.
func (p *PeerList) admittedBy(cfg core.Configuration) []peer.Peer {
	configured := p.Configured()
	return PeersOf(cfg, configured).overlay([]peer.Peer{p.self}, p.self, configured)
}

// joinContacts returns the nodes that may connect while this node has no configuration. A join response from a lagging
// member cannot reinstate a key that this node knows has been replaced.
func (p *PeerList) joinContacts() []peer.Peer {
	configured := p.Configured()
	known := p.stored.Contacts(peer.Config{ID: p.self.ID, Peers: configured})
	offered := PeersOf(p.offered, configured).withAddresses(p.stored)
	switch {
	case !p.stored.isAuthoritative(p.self):
		return offered.overlay(known, p.self, configured)
	case offered.Version.Compare(p.stored.Version) > 0:
		return offered.overlay([]peer.Peer{p.self}, p.self, configured)
	}
	return known
}

// parseAdmission parses the key and address in an operator's request to add a node, and validates them against the
// nodes that cfg admits. For a node that is already admitted, the request may omit them, in which case the result is
// empty.
func (p *PeerList) parseAdmission(cfg core.Configuration, req adminapi.MemberRequest) (peerapi.Admission, error) {
	var none peerapi.Admission
	if req.Key == "" {
		switch before, known := cfg.Admission(core.NodeID(req.ID)); {
		case req.Addr != "":
			return none, fmt.Errorf("an address was given for %s without its key: specify both", req.ID)
		case !known || before.State == core.AdmissionRemoved:
			return none, fmt.Errorf("the cluster has no admitted key for %q: specify --key and --addr, using the "+
				"current key from `key show` on that machine (an older key may have leaked)", req.ID)
		}
		return none, nil
	}
	public, err := chain.ParsePublicKey(req.Key)
	if err != nil {
		return none, fmt.Errorf("key %.80q is not a public key of %d hex digits", req.Key, 2*ed25519.PublicKeySize)
	}
	a := peerapi.Admission{Key: public[:], PeerAddr: req.Addr}
	for _, x := range p.admittedBy(cfg) {
		if x.PublicKey.Equal(a.Key) && x.ID != req.ID {
			return none, fmt.Errorf("key %s already belongs to %s", req.Key, x.ID)
		}
	}
	for _, x := range p.Configured() {
		if a.PeerAddr == "" && x.ID == req.ID && x.PublicKey.Equal(a.Key) {
			a.PeerAddr = x.Addr
		}
	}
	if !isValidAddr(a.PeerAddr) {
		return none, fmt.Errorf("address %.80q: want host:port, with a port from 1 to 65535", a.PeerAddr)
	}
	return a, nil
}

// isValidAddr reports whether addr is a host:port address that fits in an admission.
func isValidAddr(addr string) bool {
	host, text, errSplit := net.SplitHostPort(addr)
	port, errPort := strconv.ParseUint(text, 10, 16)
	return errSplit == nil && errPort == nil && host != "" && port != 0 && len(addr) <= peerapi.MaxAddrBytes
}
