package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/raftify/core"
)

// ChangedPeers returns the sorted ids of the nodes that only one of c.Peers and members lists, or for which they list
// different keys or addresses.
func (c *Config) ChangedPeers(members []Peer) (ids []string) {
	for _, p := range slices.Concat(c.Peers, members) {
		same := func(q Peer) bool {
			return p.ID == q.ID && strings.EqualFold(p.PublicKey, q.PublicKey) &&
				settings.CanonicalAddr(p.Addr) == settings.CanonicalAddr(q.Addr)
		}
		if !slices.ContainsFunc(c.Peers, same) || !slices.ContainsFunc(members, same) {
			ids = append(ids, p.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ResizeElection returns the effective election section that a node gets when its list of peers changes to the given
// length. e is its current effective section. MaxVoters never decreases.
func ResizeElection(e Election, peers int) Election {
	InheritSizes(&e, e, peers)
	return e.WithDefaults(peers)
}

// SetPeers atomically replaces peers in the config file at path, and adjusts election.expect and election.max_voters
// as [ResizeElection] does. It returns an error if an environment variable overrides peers. It also refuses a list of
// one, with which a node would bootstrap a cluster without asking any other node (PROTOCOL R26.8).
//
// old is the list from which the caller has derived peers. SetPeers fails if another command has changed it since.
func (p Program) SetPeers(path string, old, peers []Peer) error {
	if len(peers) < 2 {
		return errors.New("the list of peers would contain only this node")
	}
	return p.Edit(path, func(c *Config) error {
		if name := EnvName("peers"); c.service.getenv(name) != "" {
			return fmt.Errorf("the environment variable %s overrides the file", name)
		}
		if len(c.ChangedPeers(old)) > 0 {
			return errors.New("another command has just changed peers")
		}
		InheritSizes(&c.Election, c.Election.WithDefaults(len(c.Peers)), len(peers))
		c.Peers = peers
		return nil
	}, nil)
}

// IsLocal reports whether this node's address in peers is a loopback address, so that its cluster cannot include other
// machines.
func (c *Config) IsLocal() bool {
	self, _ := c.Self()
	return IsLoopback(HostOf(self.Addr))
}

// InheritSizes sets MaxVoters and Expect for a new member whose config lists the given number of peers. It keeps the
// effective values of an existing member as far as that number allows, and leaves a default value unset.
func InheritSizes(e *Election, member Election, peers int) {
	e.MaxVoters = member.MaxVoters
	if e.MaxVoters < peers {
		e.MaxVoters = InitialMaxVoters(peers)
	}
	// The default of Expect grows with the list, but all nodes should name the same initial members (R26.1).
	e.Expect = min(max(member.Expect, core.Majority(peers)), peers)

	defaults := Election{}.WithDefaults(peers)
	if e.MaxVoters == defaults.MaxVoters {
		e.MaxVoters = 0
	}
	if e.Expect == defaults.Expect {
		e.Expect = 0
	}
}

// InitialMaxVoters returns the election.max_voters to write for a cluster of the given size, or 0 to use the default.
// The default does not suit one or two nodes, which would wait for a third voter after a recovery or a restore
// (internals/keys.md K5).
func InitialMaxVoters(nodes int) int {
	if nodes <= 2 {
		return nodes
	}
	return 0
}

// CheckReachable returns an error if a new member at the peer address addr could not connect to one of members, because
// only that member has a loopback address.
func CheckReachable(addr string, members []Peer) error {
	i := slices.IndexFunc(members, func(p Peer) bool { return IsLoopback(HostOf(p.Addr)) })
	if i < 0 || IsLoopback(HostOf(addr)) {
		return nil
	}
	return fmt.Errorf("%s has the loopback address %s, which a node at %s cannot reach: first give %[1]s an address "+
		"on the network with `member move`", members[i].ID, members[i].Addr, addr)
}

// IsLoopback reports whether host is a loopback address, or a name that always resolves to one.
func IsLoopback(host string) bool {
	ip, _ := netip.ParseAddr(host) // on error, ip is zero and IsLoopback is false
	return host == "localhost" || strings.HasSuffix(host, ".localhost") || ip.Unmap().IsLoopback()
}

// HostOf returns the host of a valid address.
func HostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}
