package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/baton-ha/baton/config/settings"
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
	inheritSizes(&e, e, peers)
	return e.WithDefaults(peers)
}

// SetPeers atomically replaces peers in the config file at path, and adjusts election.expect and election.max_voters
// as [ResizeElection] does. It returns an error if an environment variable overrides peers. It also refuses a list of
// one, with which a node would bootstrap a cluster without asking any other node (PROTOCOL R26.8).
func (p Program) SetPeers(path string, peers []Peer) error {
	if len(peers) < 2 {
		return errors.New("the list of peers would contain only this node")
	}
	return p.Edit(path, func(c *Config) error {
		if name := EnvName("peers"); c.service.getenv(name) != "" {
			return fmt.Errorf("the environment variable %s overrides the file", name)
		}
		inheritSizes(&c.Election, c.Election.WithDefaults(len(c.Peers)), len(peers))
		c.Peers = peers
		return nil
	}, nil)
}

// IsLocal reports whether this node's address in peers is a loopback address, so that its cluster cannot include other
// machines.
func (c *Config) IsLocal() bool {
	self, _ := c.Self()
	return isLoopback(hostOf(self.Addr))
}
