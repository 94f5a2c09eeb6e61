package config

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/url"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/catchup"
	"github.com/baton-ha/baton/node/statesync"
)

// Sync is the sync section: how the node fetches the chain from others, and how it serves its own.
type Sync struct {
	// Mode is how a node that is new or far behind catches up:
	// "state" installs the newest state that others have, and executes the blocks after it.
	// "block" executes every block from genesis on.
	// "archive" is like "block", and keeps all blocks and states.
	// "from:HEIGHT" installs the state at that height, and executes the blocks after it. If no node has that state it
	// takes another one, but none that is above both HEIGHT and the block in sync.pin.
	Mode string `json:"mode"`
	// Pin is a block that the operator knows to be on the chain. Chains without it are rejected.
	Pin TrustedBlock `json:"pin"`
	// Listen is the address and port of a read-only listener for nodes that are no members. The default is none.
	Listen string `json:"listen"`
	// Rate bounds the bytes a second that the node serves to all others together; 0 means no limit. Repairs of members
	// are not limited. The rate can change while the node runs.
	Rate int `json:"rate"`
	// Sources are URLs of such listeners, which the node uses in addition to the members.
	Sources []string `json:"sources"`
}

// TrustedBlock is the sync.pin section.
type TrustedBlock struct {
	// Height is the height of the block. 0 means that there is none.
	Height int `json:"height"`
	// Hash is the hash of the block, 64 hex digits.
	Hash string `json:"hash"`
}

// minSyncRate is the lowest useful rate: below it no node could catch up.
const minSyncRate = 64 << 10

func (s *Sync) validate(p *problems) {
	if _, _, err := catchup.ParseMode(s.Mode); err != nil {
		p.add("sync.mode", s.Mode, "state, block, archive or from:HEIGHT, a height of at least 1")
	}
	switch {
	case s.Pin.Height < 0:
		p.add("sync.pin.height", s.Pin.Height, "a height of at least 1, or 0 for no pin")
	case s.Pin.Height == 0 && s.Pin.Hash != "":
		p.add("sync.pin.height", s.Pin.Height, "the height of the block that sync.pin.hash names")
	case s.Pin.Height > 0:
		if h, err := block.ParseHash(s.Pin.Hash); err != nil || h.IsZero() {
			p.add("sync.pin.hash", s.Pin.Hash, "the 64 hex digits of a block's hash")
		}
	}
	if s.Listen != "" {
		if err := checkAddr(s.Listen, false); err != nil {
			p.add("sync.listen", s.Listen, "%v, or nothing", err)
		}
	}
	if s.Rate != 0 {
		p.inRange("sync.rate", s.Rate, minSyncRate, math.MaxInt32)
	}
	seen := map[string]bool{}
	for i, source := range s.Sources {
		field := fmt.Sprintf("sync.sources[%d]", i)
		if err := CheckSource(source); err != nil {
			p.add(field, source, "%v", err)
		}
		if seen[source] {
			p.add(field, source, "each source once")
		}
		seen[source] = true
	}
}

// CheckSource returns an error if source is not a valid URL for sync.sources.
func CheckSource(source string) error {
	u, err := url.Parse(source)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" ||
		u.Fragment != "" || u.User != nil {
		return errors.New("an http or https URL, such as http://10.0.0.1:7003")
	}
	return nil
}

// listeners checks that the read-only listener has its own address.
func (s *Sync) listeners(p *problems, c *Config) {
	if s.Listen == "" {
		return
	}
	for _, other := range []struct{ name, addr string }{
		{"raftify.bind_port", net.JoinHostPort(c.Raftify.BindAddr, strconv.Itoa(c.Raftify.BindPort))},
		{"peer.listen", c.Peer.Listen},
		{"api.listen", c.API.Listen},
	} {
		if overlap(s.Listen, other.addr) {
			p.add("sync.listen", s.Listen, "another port than %s", other.name)
		}
	}
}

// Node returns the section as package node needs it. The section must be valid.
func (s *Sync) Node() (catchup.Config, error) {
	mode, from, err := catchup.ParseMode(s.Mode)
	if err != nil {
		return catchup.Config{}, fmt.Errorf("sync.mode: %w", err)
	}
	out := catchup.Config{Mode: mode, From: from, Listen: s.Listen, Rate: s.Rate, Sources: s.Sources}
	if s.Pin.Height > 0 {
		hash, err := block.ParseHash(s.Pin.Hash)
		if err != nil {
			return catchup.Config{}, fmt.Errorf("sync.pin.hash: %w", err)
		}
		out.Pin = statesync.TrustedBlock{Height: block.Height(s.Pin.Height), Hash: hash}
	}
	return out, nil
}
