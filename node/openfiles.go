package node

import (
	"fmt"
	"math"
	"syscall"
)

// openFiles is how many file descriptors each part of the node may use. Without these bounds anybody who opens many
// connections could use them up. Then the database could not write, and the node would stop.
type openFiles struct {
	store   int // files of the database
	peers   int // connections on the peer port
	strange int // of these, connections that have not proved a key yet
	readers int // connections of nodes that are no members
	clients int // connections of the API
}

const (
	// databaseFiles is the most that the database keeps open. It is Pebble's default.
	databaseFiles = 1000
	// otherFiles is for all other uses: logs, gossip, the admin socket, connections that this node makes, and files
	// that the database writes.
	otherFiles = 512
	// readerConns is how many nodes that are no members may be connected.
	readerConns = 256
	// leastClients is the fewest connections of clients with which a node starts.
	leastClients = 16
)

// divideFiles divides limit descriptors. If they are few, the API gets what the fixed shares of the other parts leave.
func divideFiles(limit uint64, cfg *Config) (openFiles, error) {
	all := int(min(limit, math.MaxInt32))
	f := openFiles{
		store:   min(databaseFiles, all/4),
		strange: min(cfg.Peer.MaxHandshakes, max(all/32, 1)),
		readers: min(readerConns, all/8),
	}
	f.peers = min(cfg.Peer.MaxConns, max(all/8, f.strange+2*max(len(cfg.Peer.Peers), cfg.Raftify.MaxNodes)))
	f.clients = min(cfg.API.MaxConns, all-f.store-f.peers-f.readers-min(otherFiles, all/4))
	if f.clients < min(leastClients, cfg.API.MaxConns) {
		return f, fmt.Errorf(
			"the process may open %d files, too few for a node: allow at least 1024 (ulimit -n, or LimitNOFILE= "+
				"in its unit)", limit)
	}
	return f, nil
}

// boundFiles lowers the configured numbers of connections to what the process may open. That is the hard limit: the Go
// runtime raises the soft limit to it when a process starts.
func (n *Node) boundFiles() error {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return fmt.Errorf("limit of open files: %w", err)
	}
	allowed := uint64(limit.Cur) //nolint:unconvert // signed on FreeBSD
	files, err := divideFiles(allowed, &n.cfg)
	if err != nil {
		return err
	}
	if files.clients < n.cfg.API.MaxConns {
		n.log.Warn().Uint64("limit", allowed).Int("connections", files.clients).Int("configured", n.cfg.API.MaxConns).
			Msg("the limit of open files allows fewer API connections than limits.connections")
	}
	n.files = files
	n.cfg.API.MaxConns, n.cfg.Peer.MaxConns, n.cfg.Peer.MaxHandshakes = files.clients, files.peers, files.strange
	return nil
}
