package node

import (
	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/raftify/driver"
)

// Machine is the machine that a node runs on. Fields that are nil are those of the real one. Tests replace them, to run
// whole nodes in virtual time and with faults; node/simtest does that. With another network a node has no admin socket.
type Machine struct {
	Net   driver.Network
	Disk  blockstore.FS
	Clock driver.Clock
	// Rand returns a number in [0, n) for election timeouts and the waits between redials. It must be safe for
	// concurrent use.
	Rand func(n int64) int64
}

// withDefaults returns the machine with its real disk and clocks where it has no others. The network may stay nil,
// since each part has its own options for real connections.
func (m Machine) withDefaults() Machine {
	if m.Disk == nil {
		m.Disk = blockstore.Disk()
	}
	if m.Clock == nil {
		m.Clock = driver.SystemClock()
	}
	return m
}

// useMachine passes the machine on to the settings of the parts.
func (c *Config) useMachine() {
	c.Machine = c.Machine.withDefaults()
	if network := c.Machine.Net; network != nil {
		c.Peer.Net = network
		c.API.ListenFunc = network.Listen
	}
	if draw := c.Machine.Rand; draw != nil {
		c.Peer.Rand = func(n int) int { return int(draw(int64(n))) }
	}
}

// network returns the network of the machine.
func (n *Node) network() driver.Network {
	if n.cfg.Machine.Net != nil {
		return n.cfg.Machine.Net
	}
	return driver.SystemNetwork()
}
