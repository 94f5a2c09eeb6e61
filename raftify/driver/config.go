package driver

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// ErrNoKey is returned by Validate when there is more than one peer and no key for the transport. Without a key
// anybody who reaches the port could depose the leader.
var ErrNoKey = errors.New("more than one peer needs an encrypt key")

// ErrOtherCluster is returned by New when the stored members do not match the peers. See Config.ListedOnly.
var ErrOtherCluster = errors.New("the directory belongs to another cluster")

// defaultPort is the default port of memberlist and of the original Raftify.
const defaultPort = 7946

// Limits of a configuration. The decoder refuses everything beyond them.
const (
	maxMembers     = core.MaxMembers
	maxIDBytes     = 64
	maxAddrBytes   = 256
	maxPerformance = 100
)

// Config holds the settings of a node. New checks them with Validate.
type Config struct {
	ID       core.NodeID
	BindAddr string // address or host name to listen on
	BindPort int    // UDP and TCP
	// AdvertiseAddr is the address at which other nodes reach this one, as host or host:port. "": this node's address
	// in Peers, or else the bind address.
	AdvertiseAddr string
	// ServiceAddr is the host:port of the program's own service. Gossip spreads it, so the other nodes find this one
	// after it has moved; see Node.ServiceAddr. It may be empty.
	ServiceAddr string
	// Peers are the ids and gossip addresses of the nodes in the operator's peer list, this node included. If the
	// cluster's configuration has another address of a node, messages go to both. If it has another address of this
	// node, the leader changes it. Empty: this node is alone.
	Peers    []core.Peer
	MaxNodes int // the number of voters at which automatic promotion ends
	Expect   int // number of members in the first configuration: more than half of Peers
	// Encrypt is the gossip key: 16, 24 or 32 bytes (AES-128, -192, -256). It may be empty if there is only one peer.
	Encrypt []byte
	// EncryptAlso are more keys that are accepted from other nodes while the key is being changed. See
	// Node.InstallKey.
	EncryptAlso [][]byte
	Performance int // performance level, 1 is the fastest; see TimingOf
	// Timing replaces the durations that follow from Performance, if it is not nil. It should be the same on all nodes.
	Timing         *core.Timing
	DemoteAfter    time.Duration // how long a voter is silent before it is demoted (R16); 0: never
	NeverBootstrap bool          // this node was in a cluster before, and must join one instead of forming it (R26)
	// ListedOnly declares that the cluster consists of the nodes in Peers, and does not grow by invitations. Two
	// mistakes are refused then: a node that is alone although MaxNodes is not 1, and a directory of other nodes'
	// cluster.
	ListedOnly bool
	LogLevel   string // the lowest level that is logged: DEBUG, INFO, WARN or ERROR
}

// DefaultConfig returns the configuration of a single node on the loopback address. The caller sets ID.
func DefaultConfig() Config {
	return Config{
		BindAddr: "127.0.0.1", BindPort: 7000, MaxNodes: 3, Expect: 1, Performance: 1,
		DemoteAfter: 10 * time.Minute, LogLevel: "WARN",
	}
}

// Timings returns the durations that apply.
func (c *Config) Timings() core.Timing {
	if c.Timing != nil {
		return *c.Timing
	}
	return TimingOf(c.Performance)
}

// Validate reports all problems of the configuration, joined. It uses neither files nor the network.
func (c *Config) Validate() error {
	var errs []error
	add := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if err := checkID(c.ID); err != nil {
		add("id: %w", err)
	}
	if c.BindAddr == "" || strings.ContainsAny(c.BindAddr, " /") {
		add("bind_addr is %q: must be an address or host name without a port", c.BindAddr)
	}
	if c.BindPort < 1 || c.BindPort > 65535 {
		add("bind_port is %d: must be within [1, 65535]", c.BindPort)
	}
	if c.AdvertiseAddr != "" {
		if err := checkAddr(c.advertised()); err != nil {
			add("advertise_addr: %w", err)
		}
	}
	errs = append(errs, c.validatePeers()...)
	n := max(len(c.Peers), 1)
	if c.ListedOnly && n == 1 && c.MaxNodes != 1 {
		add("peer_list names no other node, so this one would lead whatever others do: " +
			"list all nodes, or set max_nodes to 1 to run alone")
	} else if c.MaxNodes < n || c.MaxNodes > maxMembers {
		add("max_nodes is %d: must be within [%d, %d], the peers and what the wire carries", c.MaxNodes, n, maxMembers)
	}
	if 2*c.Expect <= n || c.Expect > n {
		add("expect is %d: must be more than half of the %d peers and at most all, so that only one cluster can be "+
			"formed: write %d", c.Expect, n, n)
	}
	switch {
	case len(c.Encrypt) == 0:
		if c.manyPeers() {
			add("encrypt is empty with %d peers: %w: give all nodes the same one, from `openssl rand -hex 32`",
				n, ErrNoKey)
		}
	case !keySize(len(c.Encrypt)):
		add("encrypt has %d bytes: must be 16, 24 or 32", len(c.Encrypt))
	}
	for i, k := range c.EncryptAlso {
		if !keySize(len(k)) || len(c.Encrypt) == 0 {
			add("encrypt: further key %d has %d bytes: must be 16, 24 or 32, beside a first key", i+1, len(k))
		}
	}
	if c.Performance < 1 || c.Performance > maxPerformance {
		add("performance is %d: must be within [1, %d]", c.Performance, maxPerformance)
	}
	if err := c.Timings().Validate(); err != nil {
		add("timing: %w", err)
	}
	if c.DemoteAfter < 0 {
		add("kick_after is %v: must not be negative; 0 switches automatic demotion off", c.DemoteAfter)
	}
	if _, err := parseLevel(c.LogLevel); err != nil {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Complete gives the fields that are zero their defaults, sets ListedOnly, and calls Validate. The node listens on the
// port of its own address, or 7946, and on all interfaces, unless its address is a loopback one. All peers found the
// cluster and vote. DemoteAfter is not changed.
func (c *Config) Complete() error {
	c.ListedOnly = true
	host, port, _ := net.SplitHostPort(c.addr()) // Validate reports an invalid address
	ownPort, _ := strconv.Atoi(port)
	if _, listed, err := net.SplitHostPort((*addresses(c.Peers))[c.ID]); err == nil && ownPort == 0 {
		ownPort, _ = strconv.Atoi(listed) // AdvertiseAddr has no port
	}
	c.BindAddr = cmp.Or(c.BindAddr, defaultBindAddr(host))
	c.BindPort = cmp.Or(c.BindPort, ownPort, defaultPort)
	c.Expect = cmp.Or(c.Expect, len(c.Peers), 1)
	c.Performance = cmp.Or(c.Performance, 1)
	if c.manyPeers() {
		c.MaxNodes = cmp.Or(c.MaxNodes, len(c.Peers))
	}
	return c.Validate()
}

// defaultBindAddr returns the address to listen on for a node that others reach at host.
func defaultBindAddr(host string) string {
	ip, _ := netip.ParseAddr(host)
	switch {
	case host == "":
		return "127.0.0.1"
	case host == "localhost" || ip.IsLoopback():
		return host
	case ip.Is6():
		return "::"
	}
	return "0.0.0.0"
}

// checkMembers refuses a stored configuration that has at most half of the peers (R26). The other peers could have a
// cluster of their own: three nodes that each ran alone once would all lead. Removed peers count, too.
func (c *Config) checkMembers(stored core.Configuration) error {
	known := 0
	for _, p := range c.peers() {
		_, member := stored.Member(p.ID)
		if _, admitted := stored.Admission(p.ID); member || admitted {
			known++
		}
	}
	if !c.ListedOnly || stored.Version.Ver == 0 || 2*known > len(c.peers()) {
		return nil
	}
	return fmt.Errorf("%w: it has only %d of the %d nodes in peer_list, and the others could elect a second leader: "+
		"add fewer nodes at a time, or use an empty directory", ErrOtherCluster, known, len(c.peers()))
}

// maxVoters returns the number of voters at which automatic promotion ends. With ListedOnly, a stored member that is
// no longer listed takes no place: the last three voters are never demoted, so its successor would never vote.
func (c *Config) maxVoters(stored core.Configuration) int {
	n := c.MaxNodes
	listed := *addresses(c.peers())
	for _, m := range stored.Members {
		if c.ListedOnly && listed[m.ID] == "" {
			n++
		}
	}
	return n
}

// keySize reports whether n is a valid length of a gossip key: AES-128, -192 or -256.
func keySize(n int) bool { return n == 16 || n == 24 || n == 32 }

func (c *Config) validatePeers() []error {
	var errs []error
	seen := map[core.NodeID]bool{}
	for i, p := range c.Peers {
		if err := checkID(p.ID); err != nil {
			errs = append(errs, fmt.Errorf("peers[%d]: %w", i, err))
		}
		if err := checkAddr(p.Addr); err != nil {
			errs = append(errs, fmt.Errorf("peers[%d] (%s): %w", i, p.ID, err))
		}
		if seen[p.ID] {
			errs = append(errs, fmt.Errorf("peers[%d]: id %q is a duplicate", i, p.ID))
		}
		seen[p.ID] = true
	}
	if len(c.Peers) > 0 && !seen[c.ID] {
		errs = append(errs, fmt.Errorf("peers: this node, %q, must be among them: list all nodes", c.ID))
	}
	if len(c.Peers) > maxMembers {
		errs = append(errs, fmt.Errorf("peer_list has %d entries: must be at most %d", len(c.Peers), maxMembers))
	}
	return errs
}

// manyPeers reports whether the configuration names other nodes.
func (c *Config) manyPeers() bool { return len(c.Peers) > 1 }

// needsGossip reports whether the node opens its port. A single node may have a key, so that the cluster can grow.
func (c *Config) needsGossip() bool { return c.manyPeers() || len(c.Encrypt) > 0 }

// bindAddrPort returns the bind address with its port.
func (c *Config) bindAddrPort() string { return net.JoinHostPort(c.BindAddr, strconv.Itoa(c.BindPort)) }

// advertised returns AdvertiseAddr with a port.
func (c *Config) advertised() string {
	if _, _, err := net.SplitHostPort(c.AdvertiseAddr); err == nil {
		return c.AdvertiseAddr
	}
	return net.JoinHostPort(strings.Trim(c.AdvertiseAddr, "[]"), strconv.Itoa(c.BindPort))
}

// addr returns the address at which other nodes reach this one.
func (c *Config) addr() string {
	if c.AdvertiseAddr != "" {
		return c.advertised()
	}
	for _, p := range c.Peers {
		if p.ID == c.ID {
			return p.Addr
		}
	}
	return c.bindAddrPort()
}

// peers returns Peers, or only this node.
func (c *Config) peers() []core.Peer {
	if len(c.Peers) > 0 {
		return c.Peers
	}
	return []core.Peer{{ID: c.ID, Addr: c.addr()}}
}

func checkID(id core.NodeID) error {
	if id == "" || len(id) > maxIDBytes {
		return fmt.Errorf("id %q has %d bytes: must have 1 to %d", id, len(id), maxIDBytes)
	}
	for _, r := range string(id) {
		if r <= ' ' || r > '~' {
			return fmt.Errorf("id %q: must be printable ASCII without spaces", id)
		}
	}
	return nil
}

func checkAddr(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("address %q: must be host:port", addr)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 || host == "" || strings.ContainsAny(host, " /") {
		return fmt.Errorf("address %q: must be host:port with a port within [1, 65535]", addr)
	}
	if len(addr) > maxAddrBytes {
		return fmt.Errorf("address %q has %d bytes: must have at most %d", addr, len(addr), maxAddrBytes)
	}
	return nil
}

// parseLevel converts the log level of a raftify.json.
func parseLevel(s string) (slog.Level, error) {
	switch strings.ToUpper(s) {
	case "DEBUG":
		return slog.LevelDebug, nil
	case "INFO":
		return slog.LevelInfo, nil
	case "", "WARN":
		return slog.LevelWarn, nil
	case "ERR", "ERROR":
		return slog.LevelError, nil
	}
	return 0, fmt.Errorf("log_level is %q: must be DEBUG, INFO, WARN or ERROR", s)
}
