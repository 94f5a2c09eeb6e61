package peer

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/baton-ha/baton/raftify/reachable"
)

// Proto is the ALPN name of this package's protocol.
const Proto = "baton/1"

const (
	minFrameBytes = 4 << 10
	topFrameBytes = 1 << 30
	maxIDBytes    = 255 // a hello has one byte for the length of an id
)

// Peer is another member of the cluster.
type Peer struct {
	ID        string
	Addr      string // host:port on which the peer listens
	PublicKey ed25519.PublicKey
}

// Config has the identity of the node, its peers and all limits of the link. Start from DefaultConfig.
type Config struct {
	ID     string             // id of this node
	Listen string             // host:port to listen on; port 0 selects a free port (see Link.Addr)
	Key    ed25519.PrivateKey // private key of this node
	Peers  []Peer             // may contain this node, which is skipped

	// ALPN has the other protocols of the listener, by ALPN name. They serve configured peers only. Each function runs
	// on its own goroutine and owns the connection, a *tls.Conn after the handshake, until it returns. Link.Close
	// closes the connection and waits for the function. The map must not change after New.
	ALPN map[string]func(conn net.Conn, peerID string)

	// Shared is a protocol of the listener for all holders of one key, peers or not. It may be nil.
	Shared *SharedProtocol

	MaxFrameBytes int // longest frame with its header
	QueueBytes    int // most bytes in the queue of a connection; at least MaxFrameBytes and a little
	QueueFrames   int // most frames in the queue of a connection
	MaxRequests   int // most running requests for one peer, in each direction
	MaxConns      int // most incoming connections
	MaxHandshakes int // most unauthenticated connections; see connLimiter

	DialTimeout      time.Duration // for the TCP connect, without the look-up of a host name
	HandshakeTimeout time.Duration // for TLS and the hello together, on either side
	// time without data after which a connection counts as dead; pings are sent three times as often
	IdleTimeout time.Duration
	BackoffMin  time.Duration // wait before the first redial
	BackoffMax  time.Duration // longest wait between redials; a connection that lived this long resets the wait

	// Net opens the connections. Nil means TCP on this machine, from the address of Listen and with keep-alives.
	Net Network

	// Rand returns a random number in [0, n) for the waits between redials. It must be safe for concurrent use.
	Rand func(n int) int
}

// Self returns this node's entry in Peers, or the zero value.
func (c *Config) Self() Peer {
	for _, p := range c.Peers {
		if p.ID == c.ID {
			return p
		}
	}
	return Peer{}
}

// Hosts returns the machines of the peers.
func (c Config) Hosts() reachable.Hosts {
	hosts := reachable.Hosts{Self: c.Self().Addr}
	for _, p := range c.Peers {
		hosts.Others = append(hosts.Others, p.Addr)
	}
	return hosts
}

// Network opens connections. The methods are those of [net.ListenConfig] and [net.Dialer].
type Network interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// Network returns the network for connections to peers when there is no [Link]: Net, or else this machine's network
// with the address of Listen as the source. It may look up a host name.
func (c Config) Network(ctx context.Context) Network {
	if c.Net != nil {
		return c.Net
	}
	return reachable.System{Source: c.Hosts().ListenIP(ctx, c.Listen), KeepAlive: keepAlive}
}

// DefaultConfig returns the limits for a cluster in one data centre. The caller sets ID, Listen, Key and Peers.
func DefaultConfig() Config {
	return Config{
		MaxFrameBytes:    9 << 20,
		QueueBytes:       64 << 20,
		QueueFrames:      4096,
		MaxRequests:      256,
		MaxConns:         256,
		MaxHandshakes:    64,
		DialTimeout:      2 * time.Second,
		HandshakeTimeout: 3 * time.Second,
		IdleTimeout:      5 * time.Second,
		BackoffMin:       20 * time.Millisecond,
		BackoffMax:       time.Second,
		Rand:             rand.IntN,
	}
}

// MaxPayloadBytes returns the longest payload of a message, request or answer.
func (c Config) MaxPayloadBytes() int { return c.MaxFrameBytes - maxHeadBytes }

// Validate returns all problems of c, joined.
func (c Config) Validate() error {
	var errs []error
	bad := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	atLeast := func(field string, value, bound int) {
		if value < bound {
			bad("%s = %d: must be at least %d", field, value, bound)
		}
	}
	positive := func(field string, value time.Duration) {
		if value <= 0 {
			bad("%s = %v: must be positive", field, value)
		}
	}

	if problem := checkID(c.ID); problem != "" {
		bad("ID = %q: %s", c.ID, problem)
	}
	if err := checkAddr(c.Listen, 0); err != nil {
		bad("Listen = %q: %w", c.Listen, err)
	}
	if len(c.Key) != ed25519.PrivateKeySize {
		bad("Key: has %d bytes, must be an Ed25519 private key of %d bytes", len(c.Key), ed25519.PrivateKeySize)
	} else if err := checkPeers(c.ID, publicKey(c.Key), c.Peers); err != nil {
		errs = append(errs, err)
	}
	for _, name := range slices.Sorted(maps.Keys(c.ALPN)) {
		switch {
		case name == Proto:
			bad("ALPN[%q]: is this package's own protocol", name)
		case name == "" || len(name) > 255:
			bad("ALPN[%q]: the name must have 1 to 255 bytes", name)
		case c.ALPN[name] == nil:
			bad("ALPN[%q]: is nil", name)
		}
	}

	if c.MaxFrameBytes < minFrameBytes || c.MaxFrameBytes > topFrameBytes {
		bad("MaxFrameBytes = %d: must be %d to %d", c.MaxFrameBytes, minFrameBytes, topFrameBytes)
	} else {
		atLeast("QueueBytes", c.QueueBytes, c.MaxFrameBytes+frameCostBytes)
	}
	atLeast("QueueFrames", c.QueueFrames, 1)
	atLeast("MaxRequests", c.MaxRequests, 1)
	atLeast("MaxHandshakes", c.MaxHandshakes, 1)
	atLeast("MaxConns", c.MaxConns, c.MaxHandshakes+2*len(c.Peers))
	positive("DialTimeout", c.DialTimeout)
	positive("HandshakeTimeout", c.HandshakeTimeout)
	positive("IdleTimeout", c.IdleTimeout)
	positive("BackoffMin", c.BackoffMin)
	if c.BackoffMax < c.BackoffMin {
		bad("BackoffMax = %v: must be at least BackoffMin = %v", c.BackoffMax, c.BackoffMin)
	}
	if c.Rand == nil {
		bad("Rand: is nil")
	}
	return errors.Join(errs...)
}

// checkPeers returns all problems of a list of peers for the node self.
func checkPeers(self string, selfKey ed25519.PublicKey, peers []Peer) error {
	var errs []error
	ids := make(map[string]bool, len(peers))
	owner := map[string]string{string(selfKey): self}
	for i, p := range peers {
		where := fmt.Sprintf("Peers[%d] %q: ", i, p.ID)
		bad := func(format string, args ...any) {
			errs = append(errs, errors.New(where+fmt.Sprintf(format, args...)))
		}
		if problem := checkID(p.ID); problem != "" {
			bad("ID: %s", problem)
		}
		if ids[p.ID] {
			bad("ID: appears twice")
		}
		ids[p.ID] = true
		if err := checkAddr(p.Addr, 1); err != nil && p.ID != self {
			bad("Addr = %q: %v", p.Addr, err)
		}
		if len(p.PublicKey) != ed25519.PublicKeySize {
			bad("PublicKey: has %d bytes, must have %d", len(p.PublicKey), ed25519.PublicKeySize)
			continue
		}
		switch other, taken := owner[string(p.PublicKey)]; {
		case p.ID == self && !selfKey.Equal(p.PublicKey):
			bad("PublicKey: is not the key of this node")
		case taken && other != p.ID:
			bad("PublicKey: is also that of %q", other)
		default:
			owner[string(p.PublicKey)] = p.ID
		}
	}
	return errors.Join(errs...)
}

func checkID(id string) string {
	switch {
	case id == "":
		return "is empty"
	case len(id) > maxIDBytes:
		return fmt.Sprintf("has %d bytes, at most %d are allowed", len(id), maxIDBytes)
	}
	return ""
}

// checkAddr returns an error if addr is not host:port. With lowest = 1 the address must be usable for dialling.
func checkAddr(addr string, lowest int) error {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("must be host:port: %w", err)
	}
	if port, err := strconv.Atoi(text); err != nil || port < lowest || port > 65535 {
		return fmt.Errorf("port %q must be a number from %d to 65535", text, lowest)
	}
	if host == "" && lowest > 0 {
		return errors.New("has no host")
	}
	return nil
}

func publicKey(key ed25519.PrivateKey) ed25519.PublicKey {
	return ed25519.PublicKey(key[ed25519.PrivateKeySize-ed25519.PublicKeySize:])
}
