package raftify

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// Config holds the settings of a node. [Config.ID], [Config.Peers] and [Config.Encrypt] are required.
//
// To run a single node, for example in a test, you must request it explicitly: Config{ID: "a", MaxNodes: 1}.
type Config struct {
	// ID identifies this node and is its key in Peers. It must be 1 to 64 printable ASCII characters, without spaces.
	ID string
	// Peers maps the id of every node, including this one, to its address as host:port. It must be the same on all
	// nodes. To grow a cluster, restart its nodes with more peers. You must add fewer nodes than the cluster already
	// has.
	//
	// A node that is merely removed from Peers remains a voter until KickAfter has passed. To shrink from five nodes
	// to three, have the two departing nodes call [Node.Leave] and stop, one after the other. Then restart the
	// remaining three with the shorter list, one at a time. [Node.Status] continues to list the departed nodes as
	// non-voters.
	Peers map[string]string
	// Encrypt is the cluster's shared secret key. It must be 16, 24 or 32 random bytes.
	Encrypt []byte
	// EncryptAlso lists additional keys that are accepted from other nodes. Rotating the key takes three rolling
	// restarts: add the new key here, swap it with Encrypt, and then remove the old key.
	EncryptAlso [][]byte

	// BindAddr is the host to listen on. It defaults to all interfaces, unless this node's address is a loopback
	// address.
	BindAddr string
	// BindPort is the TCP port to listen on. It defaults to the port in this node's address.
	BindPort int
	// AdvertiseAddr is the address at which other nodes reach this node, as host or host:port. It defaults to this
	// node's entry in Peers.
	AdvertiseAddr string

	// Expect is the number of nodes that bootstrap the cluster when it first starts; the nodes with the lowest ids are
	// chosen. It must be more than half the number of Peers, and defaults to all of them. If all of these nodes lose
	// their directories and hear from no existing cluster, they bootstrap a new cluster; see the package
	// documentation.
	Expect int
	// MaxNodes is the maximum number of voters. It must be at least the number of Peers, which is also the default.
	MaxNodes int
	// Performance is a multiplier for the election timeout of 300 ms, and defaults to 1. If the machines are
	// overloaded or far apart, raise it on all nodes. When you lower it, keep each node stopped for at least its old
	// election timeout.
	Performance int
	// KickAfter is how long a voter may be unreachable before it is demoted. It is promoted again when it returns, and
	// at least three voters always remain. The default is 10 minutes. A negative value disables demotion.
	KickAfter time.Duration
	// LogLevel is the minimum level to log: DEBUG, INFO, WARN (the default) or ERROR. Elections are logged at INFO.
	LogLevel string
}

// LoadConfig reads and validates a raftify.json file:
//
//	{ "id": "a", "encrypt": "file:cluster.key",
//	  "peer_list": ["a@10.0.0.1:7000", "b@10.0.0.2:7000", "c@10.0.0.3:7000"] }
//
// encrypt is a hex-encoded key, or file:PATH for a file that contains the key, where PATH is relative to raftify.json.
// It can also be an array of keys, in which case this node presents the first key. The optional settings are
// bind_addr, bind_port, advertise_addr, expect, max_nodes, performance, log_level, and kick_after (for example "10m"
// or "off"); see [Config] for their meaning. Unknown and duplicate settings are rejected.
//
// For compatibility with the original Raftify, all entries of peer_list may instead have the form HOST:PORT. Each
// node's address then serves as its id. A node finds its own entry by advertise_addr if that is set, and otherwise by
// bind_addr and bind_port (default 7946).
func LoadConfig(path string) (Config, error) {
	d, err := driver.LoadConfig(path)
	if err != nil {
		return Config{}, err
	}
	peers := map[string]string{}
	for _, p := range d.Peers {
		peers[string(p.ID)] = p.Addr
	}
	return Config{
		ID: string(d.ID), Peers: peers, Encrypt: d.Encrypt, EncryptAlso: d.EncryptAlso,
		BindAddr: d.BindAddr, BindPort: d.BindPort, AdvertiseAddr: d.AdvertiseAddr,
		Expect: d.Expect, MaxNodes: d.MaxNodes, Performance: d.Performance,
		KickAfter: cmp.Or(d.DemoteAfter, -1), LogLevel: d.LogLevel,
	}, nil
}

// driverConfig converts c to a [driver.Config], fills in the defaults and validates the result.
func (c Config) driverConfig() (driver.Config, error) {
	d := driver.Config{
		ID: core.NodeID(c.ID), Encrypt: c.Encrypt, EncryptAlso: c.EncryptAlso,
		BindAddr: c.BindAddr, BindPort: c.BindPort, AdvertiseAddr: c.AdvertiseAddr,
		Expect: c.Expect, MaxNodes: c.MaxNodes, Performance: c.Performance,
		DemoteAfter: max(cmp.Or(c.KickAfter, driver.DefaultConfig().DemoteAfter), 0), LogLevel: c.LogLevel,
	}
	for _, id := range slices.Sorted(maps.Keys(c.Peers)) {
		d.Peers = append(d.Peers, core.Peer{ID: core.NodeID(id), Addr: c.Peers[id]})
	}
	if err := d.Complete(); err != nil {
		// The driver's errors refer to raftify.json keys. Translate them to the field names of Config.
		return d, errors.New(strings.NewReplacer(
			"peer_list", "Peers", "max_nodes", "MaxNodes", "bind_addr", "BindAddr", "bind_port", "BindPort",
			"advertise_addr", "AdvertiseAddr", "log_level", "LogLevel", "expect is", "Expect is",
			"performance is", "Performance is", "encrypt:", "EncryptAlso:", "encrypt ", "Encrypt ",
		).Replace(err.Error()))
	}
	return d, nil
}
