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

// ErrNoKey is returned by [New] and [Config.Complete] when there is more than one peer, but neither a gossip key nor a
// node key. Without a key, anyone who can reach the port could depose the leader.
var ErrNoKey = errors.New("a cluster of more than one node requires an encryption key")

// ErrClusterMismatch is returned by [New] when the members stored in the data directory do not match the configured
// peers. See [Config.ListedOnly].
var ErrClusterMismatch = errors.New("the directory belongs to another cluster")

// defaultPort is the default port of memberlist and of the original Raftify.
const defaultPort = 7946

// Limits on the size of a configuration. The decoder rejects anything that exceeds them.
const (
	maxMembers     = core.MaxMembers
	maxIDBytes     = 64
	maxAddrBytes   = 256
	maxPerformance = 100
)

// Config holds the settings of a node. [New] validates them by calling [Config.Validate].
type Config struct {
	ID       core.NodeID
	BindAddr string // address or host name to listen on
	BindPort int    // TCP port to listen on
	// AdvertiseAddr is the address at which other nodes reach this node, as host or host:port. It defaults to this
	// node's address in Peers or, failing that, to the bind address.
	AdvertiseAddr string
	// Peers lists the ids and addresses of the nodes that the operator has configured, including this node. If
	// it is empty, the node runs alone. If the cluster's configuration records a different address for a peer,
	// messages are sent to both addresses. If it records a different address for this node, the leader updates it.
	Peers    []core.Peer
	MaxNodes int // learners are promoted automatically until there are this many voters
	Expect   int // number of members that bootstrap the cluster; must be more than half of Peers
	// Encrypt is the gossip key, a shared secret of 16, 24 or 32 random bytes from which the nodes derive their TLS
	// key. It may be empty if there is only one peer. It is not used if [Options.NodeKey] is set.
	Encrypt []byte
	// EncryptAlso lists additional keys that are accepted from other nodes during a key rotation. Rotating the key
	// takes three rolling restarts: add the new key here, swap it with Encrypt, and then remove the old key.
	EncryptAlso [][]byte
	Performance int // performance level, 1 is the fastest; see [TimingOf]
	// Timing, if not nil, overrides the timings derived from Performance. It should be the same on all nodes.
	Timing         *core.Timing
	DemoteAfter    time.Duration // how long a voter may be unreachable before it is demoted (R16); 0 means never
	NeverBootstrap bool          // only join an existing cluster, because this node has been in one before (R26)
	// ListedOnly declares that the cluster consists only of the nodes in Peers, and does not grow through invitations.
	// This enables two checks for misconfiguration: a node without peers must set MaxNodes to 1, and the data
	// directory must not belong to a cluster of different nodes.
	ListedOnly bool
	LogLevel   string // minimum level to log: DEBUG, INFO, WARN or ERROR
}

// DefaultConfig returns the configuration for a single node on the loopback address. The caller must set ID.
func DefaultConfig() Config {
	return Config{
		BindAddr: "127.0.0.1", BindPort: 7000, MaxNodes: 3, Expect: 1, Performance: 1,
		DemoteAfter: 10 * time.Minute, LogLevel: "WARN",
	}
}

// Timings returns the effective timings: [Config.Timing] if it is set, and otherwise the timings for
// [Config.Performance].
func (c *Config) Timings() core.Timing {
	if c.Timing != nil {
		return *c.Timing
	}
	return TimingOf(c.Performance)
}

// Validate checks the configuration and returns all problems as one joined error. It does not access files or the
// network. It accepts an empty [Config.Encrypt], because the node may have a node key instead.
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
		if err := checkAddr(c.advertiseAddr()); err != nil {
			add("advertise_addr: %w", err)
		}
	}
	errs = append(errs, c.validatePeers()...)
	n := max(len(c.Peers), 1)
	if c.ListedOnly && n == 1 && c.MaxNodes != 1 {
		add("peer_list contains no other node, so this node would always be the leader: " +
			"list all nodes, or set max_nodes to 1 to run alone")
	} else if c.MaxNodes < n || c.MaxNodes > maxMembers {
		add("max_nodes is %d: must be between %d (the number of peers) and %d (the protocol limit)",
			c.MaxNodes, n, maxMembers)
	}
	if 2*c.Expect <= n || c.Expect > n {
		add("expect is %d: must be a majority of the %d peers, so that only one cluster can form: set expect to %d",
			c.Expect, n, n)
	}
	if len(c.Encrypt) > 0 && !isValidKeySize(len(c.Encrypt)) {
		add("encrypt has %d bytes: must be 16, 24 or 32", len(c.Encrypt))
	}
	for i, k := range c.EncryptAlso {
		if !isValidKeySize(len(k)) || len(c.Encrypt) == 0 {
			add("encrypt: additional key %d has %d bytes: must be 16, 24 or 32, and requires a primary key",
				i+1, len(k))
		}
	}
	if c.Performance < 1 || c.Performance > maxPerformance {
		add("performance is %d: must be within [1, %d]", c.Performance, maxPerformance)
	}
	if err := c.Timings().Validate(); err != nil {
		add("timing: %w", err)
	}
	if c.DemoteAfter < 0 {
		add("kick_after is %v: must not be negative; 0 disables automatic demotion", c.DemoteAfter)
	}
	if _, err := parseLevel(c.LogLevel); err != nil {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// requireGossipKey returns [ErrNoKey] if a node without a node key would be unable to authenticate its peers.
func (c *Config) requireGossipKey() error {
	if len(c.Encrypt) > 0 || !c.hasMultiplePeers() {
		return nil
	}
	return fmt.Errorf("encrypt is empty with %d peers: %w: give all nodes the same key from `openssl rand -hex 32`",
		len(c.Peers), ErrNoKey)
}

// Complete fills in defaults for unset fields, sets [Config.ListedOnly], and calls [Config.Validate]. By default, the
// node listens on the port in its own address (or 7946), and on all interfaces unless that address is a loopback
// address. All peers take part in the bootstrap and become voters. [Config.DemoteAfter] is left unchanged.
//
// Complete is for nodes without a node key, so it also requires [Config.Encrypt] if there is more than one peer.
func (c *Config) Complete() error {
	c.setDefaults()
	return errors.Join(c.Validate(), c.requireGossipKey())
}

func (c *Config) setDefaults() {
	c.ListedOnly = true
	host, port, _ := net.SplitHostPort(c.addr()) // [Config.Validate] reports an invalid address
	ownPort, _ := strconv.Atoi(port)
	if _, listed, err := net.SplitHostPort((*addrsByID(c.Peers))[c.ID]); err == nil && ownPort == 0 {
		ownPort, _ = strconv.Atoi(listed) // [Config.AdvertiseAddr] has no port, so use the port from [Config.Peers]
	}
	c.BindAddr = cmp.Or(c.BindAddr, defaultBindAddr(host))
	c.BindPort = cmp.Or(c.BindPort, ownPort, defaultPort)
	c.Expect = cmp.Or(c.Expect, len(c.Peers), 1)
	c.Performance = cmp.Or(c.Performance, 1)
	if c.hasMultiplePeers() {
		c.MaxNodes = cmp.Or(c.MaxNodes, len(c.Peers))
	}
}

// defaultBindAddr returns the address to listen on for a node whose advertised host is host.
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

// checkMembers rejects a stored configuration that contains no more than half of the configured peers, because the
// other peers could have formed a cluster of their own (R26). For example, three nodes that had each run alone would
// all become leaders. A peer that was removed from the cluster still counts as contained.
func (c *Config) checkMembers(stored core.Configuration) error {
	known := 0
	for _, p := range c.peers() {
		_, member := stored.Member(p.ID)
		if _, admitted := stored.Admission(p.ID); member || admitted {
			known++
		}
	}
	if !c.ListedOnly || stored.Version.Ver == 0 || known >= core.Majority(len(c.peers())) {
		return nil
	}
	return fmt.Errorf("%w: the stored membership contains only %d of the %d configured peers, so the other nodes "+
		"could elect a second leader: add fewer nodes at a time", ErrClusterMismatch, known, len(c.peers()))
}

// maxVoters returns the number of voters at which automatic promotion stops. With [Config.ListedOnly], stored members
// that are no longer in [Config.Peers] do not count towards [Config.MaxNodes]. The last three voters are never demoted,
// so the replacement for such a member would otherwise never be promoted.
func (c *Config) maxVoters(stored core.Configuration) int {
	n := c.MaxNodes
	listed := *addrsByID(c.peers())
	for _, m := range stored.Members {
		if c.ListedOnly && listed[m.ID] == "" {
			n++
		}
	}
	return n
}

// isValidKeySize reports whether n bytes is a valid length for a gossip key.
func isValidKeySize(n int) bool { return n == 16 || n == 24 || n == 32 }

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
		errs = append(errs, fmt.Errorf("peers: this node, %q, is missing: the list must include every node", c.ID))
	}
	if len(c.Peers) > maxMembers {
		errs = append(errs, fmt.Errorf("peer_list has %d entries: must be at most %d", len(c.Peers), maxMembers))
	}
	return errs
}

// hasMultiplePeers reports whether [Config.Peers] lists more than one node.
func (c *Config) hasMultiplePeers() bool { return len(c.Peers) > 1 }

// bindAddrPort returns the bind address with its port.
func (c *Config) bindAddrPort() string { return net.JoinHostPort(c.BindAddr, strconv.Itoa(c.BindPort)) }

// advertiseAddr returns [Config.AdvertiseAddr] as host:port, using [Config.BindPort] if it has no port.
func (c *Config) advertiseAddr() string {
	if _, _, err := net.SplitHostPort(c.AdvertiseAddr); err == nil {
		return c.AdvertiseAddr
	}
	return net.JoinHostPort(strings.Trim(c.AdvertiseAddr, "[]"), strconv.Itoa(c.BindPort))
}

// addr returns the address at which other nodes reach this one.
func (c *Config) addr() string {
	if c.AdvertiseAddr != "" {
		return c.advertiseAddr()
	}
	for _, p := range c.Peers {
		if p.ID == c.ID {
			return p.Addr
		}
	}
	return c.bindAddrPort()
}

// peers returns [Config.Peers], or a list containing only this node if [Config.Peers] is empty.
func (c *Config) peers() []core.Peer {
	if len(c.Peers) > 0 {
		return c.Peers
	}
	return []core.Peer{{ID: c.ID, Addr: c.addr()}}
}

func checkID(id core.NodeID) error {
	if id == "" || len(id) > maxIDBytes {
		return fmt.Errorf("id %q has %d bytes: must be 1 to %d bytes long", id, len(id), maxIDBytes)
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
		return fmt.Errorf("address %q has %d bytes: must be at most %d bytes long", addr, len(addr), maxAddrBytes)
	}
	return nil
}

// parseLevel parses the log_level setting of raftify.json.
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
