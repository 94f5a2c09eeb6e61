package settings

import (
	"cmp"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// This file defines the keys peers, listen and election, which baton shares with baton-validator.

const (
	// MaxNodes is the largest number of nodes in a cluster.
	MaxNodes = 64
	// defaultMaxVoters is the lowest default of election.max_voters. The default does not shrink with the list of
	// peers, because an operator who deletes lost machines from that list would then also lower the number of voters
	// that a recovered cluster waits for (internals/keys.md K5).
	defaultMaxVoters = 5

	minElectionTimeout   = 10 * time.Millisecond
	maxElectionTimeout   = 30 * time.Second
	heartbeatsPerTimeout = 6
	maxDemoteAfter       = 30 * 24 * time.Hour
)

// Peer is one node of the cluster.
type Peer struct {
	// ID is the id of the node.
	ID string `json:"id"`
	// Addr is the address and port at which other members connect to the node.
	Addr string `json:"addr"`
	// PublicKey is the node's public key, as 64 hex digits.
	PublicKey string `json:"public_key"`
}

// Election is the election section, which configures leader election and membership.
type Election struct {
	// Timeout is the minimum time that a node waits without hearing from a leader before it starts an election. The
	// leader sends six heartbeats in that time. It must be the same on all nodes, and `baton doctor` recommends a
	// value.
	Timeout Duration `json:"timeout"`
	// DemoteAfter is how long a voter must be unreachable before it may be demoted to a learner. "0" or "off" disables
	// automatic demotion.
	DemoteAfter Duration `json:"demote_after"`
	// MaxVoters is the number of voters at which learners are no longer promoted automatically. It does not limit
	// `baton member add`. After a recovery, the cluster waits for three voters, unless both this number and the old
	// cluster were smaller. It must be at least the number of peers, and a node that runs alone must set it to 1. 0
	// means 5, or the number of peers if that is larger.
	MaxVoters int `json:"max_voters" unit:"nodes"`
	// Expect is the number of nodes that bootstrap the cluster when it first starts. The peers with the smallest ids
	// are chosen. It must be more than half of the peers. 0 means all peers.
	Expect int `json:"expect" unit:"nodes"`
}

// DefaultElection returns the defaults that do not depend on the number of peers. See [Election.WithDefaults].
func DefaultElection() Election {
	return Election{
		Timeout:     Duration(driver.TimingOf(1).MinElection),
		DemoteAfter: Duration(driver.DefaultConfig().DemoteAfter),
	}
}

// WithDefaults returns e with an unset MaxVoters or Expect replaced by its default for the given number of peers.
func (e Election) WithDefaults(peers int) Election {
	e.MaxVoters = cmp.Or(e.MaxVoters, max(defaultMaxVoters, peers))
	e.Expect = cmp.Or(e.Expect, peers)
	return e
}

// Timing returns the timings that follow from e.Timeout. They use short leases (see [driver.ShortLease]).
func (e Election) Timing() core.Timing {
	t := driver.TimingOf(1)
	t.MinElection = e.Timeout.Std()
	t.Heartbeat = t.MinElection / heartbeatsPerTimeout
	return driver.ShortLease(t)
}

// DriverConfig returns the election driver's settings for node id, which listens on the valid host:port address listen.
// peers must include that node.
func (e Election) DriverConfig(id, listen string, peers []core.Peer) driver.Config {
	e = e.WithDefaults(len(peers))
	cfg := driver.DefaultConfig()
	cfg.ID = core.NodeID(id)
	host, port, _ := net.SplitHostPort(listen)
	cfg.BindAddr = cmp.Or(host, "0.0.0.0")
	cfg.BindPort, _ = strconv.Atoi(port)
	cfg.Peers = peers
	cfg.MaxNodes = e.MaxVoters
	cfg.Expect = e.Expect
	cfg.DemoteAfter = e.DemoteAfter.Std()
	cfg.Timing = new(e.Timing())
	return cfg
}

// Check validates the section for a config that lists the given number of peers, and adds any problems to p.
func (e Election) Check(p *Problems, peers int) {
	if timeout := e.Timeout.Std(); timeout < minElectionTimeout || timeout > maxElectionTimeout {
		p.Add("election.timeout", timeout, "%v to %v", minElectionTimeout, maxElectionTimeout)
	}
	if e.DemoteAfter < 0 || e.DemoteAfter.Std() > maxDemoteAfter {
		p.Add("election.demote_after", e.DemoteAfter.Std(), "0 (off) or at most %v", maxDemoteAfter)
	}
	if peers == 0 {
		return // [CheckPeers] reports the missing list
	}
	e = e.WithDefaults(peers)
	switch {
	case peers == 1 && e.MaxVoters != 1:
		// Nodes that each list only themselves by mistake would all become leaders (R26.8).
		p.Add("election.max_voters", e.MaxVoters,
			"1 if this node is meant to run alone; otherwise list all nodes in peers")
	case e.MaxVoters < peers || e.MaxVoters > MaxNodes:
		p.Add("election.max_voters", e.MaxVoters, "%d (the number of peers) to %d", peers, MaxNodes)
	}
	if e.Expect < core.Majority(peers) || e.Expect > peers {
		p.Add("election.expect", e.Expect, "more than half of the %d peers, and at most all (%d to %d)",
			peers, core.Majority(peers), peers)
	}
}

// CheckPeers validates the peers in the config of node id, and adds any problems to p.
func CheckPeers(p *Problems, id string, peers []Peer) {
	if len(peers) == 0 {
		p.Add("peers", peers, "the id, address and public key of every node, including this node")
		return
	}
	ids := map[string]bool{}
	addrs := map[string]bool{}
	keys := map[string]bool{}
	for i, peer := range peers {
		field := fmt.Sprintf("peers[%d]", i)
		p.CheckID(field+".id", peer.ID)
		if ids[peer.ID] {
			p.Add(field+".id", peer.ID, "a unique id")
		}
		if err := CheckAddr(peer.Addr, true); err != nil {
			p.Add(field+".addr", peer.Addr, "%v", err)
		}
		if addrs[CanonicalAddr(peer.Addr)] {
			p.Add(field+".addr", peer.Addr, "a unique address")
		}
		key := strings.ToLower(peer.PublicKey)
		if raw, err := hex.DecodeString(key); err != nil || len(raw) != ed25519.PublicKeySize {
			p.Add(field+".public_key", peer.PublicKey, "64 hex digits")
		} else if keys[key] {
			p.Add(field+".public_key", peer.PublicKey, "a unique key")
		}
		ids[peer.ID] = true
		addrs[CanonicalAddr(peer.Addr)] = true
		keys[key] = true
	}
	if !ids[id] && id != "" {
		p.Add("id", id, "one of the ids in peers")
	}
}

// CheckListen validates the value of the key listen, which may be empty, and adds any problem to p.
func CheckListen(p *Problems, listen string) {
	if err := CheckAddr(listen, false); err != nil && listen != "" {
		p.Add("listen", listen, "%v, or no value", err)
	}
}
