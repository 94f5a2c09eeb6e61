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

// Config holds the settings of a node. ID, Peers and Encrypt are required.
//
// A node runs alone only if it is asked to, as in tests: Config{ID: "a", MaxNodes: 1}.
type Config struct {
	// ID is this node's key in Peers: 1 to 64 printable ASCII characters, without spaces.
	ID string
	// Peers maps the ids of all nodes, this one included, to their addresses as host:port. It is the same on all nodes.
	// A cluster grows when its nodes are restarted with more peers. The new nodes must be fewer than the old ones.
	//
	// A shorter list alone takes no vote away before KickAfter. To go from five nodes to three, let the two call
	// [Node.Leave] and stop, one after the other. Then restart the three with the shorter list, one at a time.
	// Status goes on listing the two, without a vote.
	Peers map[string]string
	// Encrypt is the secret key of the cluster: 16, 24 or 32 random bytes.
	Encrypt []byte
	// EncryptAlso are more keys that are accepted. Three rolling restarts change the key: add the new one here, swap
	// the two, and drop the old one.
	EncryptAlso [][]byte

	// BindAddr is the host to listen on. Default: all interfaces, unless this node's address is a loopback one.
	BindAddr string
	// BindPort is the port to listen on, for UDP and TCP. Default: the port of this node's address.
	BindPort int
	// AdvertiseAddr is this node's address, as host or host:port. Default: its entry in Peers.
	AdvertiseAddr string

	// Expect is the number of nodes that form the cluster at the very first start: those with the smallest ids. It
	// must be more than half of Peers. If all of these nodes lose their directories and hear no cluster, they
	// bootstrap a new one, see the package's documentation. Default: all.
	Expect int
	// MaxNodes is the largest number of voters, at least the number of Peers, which is also the default.
	MaxNodes int
	// Performance multiplies the election timeout of 300 ms. Raise it for machines that are overloaded or far apart,
	// on all nodes. To lower it, keep each node stopped for its old timeout. Default: 1.
	Performance int
	// KickAfter is how long a voter is silent before it loses its vote, until it returns. At least three voters remain.
	// Default: 10 minutes. Negative: never.
	KickAfter time.Duration
	// LogLevel is the lowest level that is logged: DEBUG, INFO, WARN or ERROR. INFO shows elections. Default: WARN.
	LogLevel string
}

// LoadConfig reads and checks a raftify.json:
//
//	{ "id": "a", "encrypt": "file:cluster.key",
//	  "peer_list": ["a@10.0.0.1:7000", "b@10.0.0.2:7000", "c@10.0.0.3:7000"] }
//
// encrypt is a key in hex, or file:PATH of a file with one, relative to the raftify.json. In a list of keys the first
// one encrypts. The optional keys are bind_addr, bind_port, advertise_addr, expect, max_nodes, performance, log_level,
// and kick_after, such as "10m" or "off". [Config] describes them. Unknown and duplicate keys are refused.
//
// The entries of peer_list may all be HOST:PORT, as in files of the original Raftify. The address of a node is then
// also its id. The node finds its entry by advertise_addr, or else by bind_addr and bind_port (default 7946).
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

// forDriver returns the checked settings with their defaults.
func (c Config) forDriver() (driver.Config, error) {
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
		// The driver's errors name the keys of a raftify.json.
		return d, errors.New(strings.NewReplacer(
			"peer_list", "Peers", "max_nodes", "MaxNodes", "bind_addr", "BindAddr", "bind_port", "BindPort",
			"advertise_addr", "AdvertiseAddr", "log_level", "LogLevel", "expect is", "Expect is",
			"performance is", "Performance is", "encrypt:", "EncryptAlso:", "encrypt ", "Encrypt ",
		).Replace(err.Error()))
	}
	return d, nil
}
