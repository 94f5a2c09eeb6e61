package cluster

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/node/internal/transport/peerapi"
	"github.com/baton-ha/baton/raftify/core"
)

// Suspecter is the part of driver.Node that a FailureDetector needs.
type Suspecter interface {
	Status() core.Status
	// Suspect reports that the host of a node refused a connection.
	Suspect(id core.NodeID) bool
}

// FailureDetector finds out early that the leader's process has ended, so that the other nodes need not wait for an
// election timeout. It owns no state.
type FailureDetector struct {
	election Suspecter
	client   *peerapi.Client
	peers    *PeerList
	timings  core.Timing
	network  peer.Network
}

// NewFailureDetector returns a detector that reports to election.
func NewFailureDetector(election Suspecter, client *peerapi.Client, peers *PeerList, timings core.Timing,
	network peer.Network,
) *FailureDetector {
	return &FailureDetector{election: election, client: client, peers: peers, timings: timings, network: network}
}

// ConnectionLost is called when the connection to a peer was lost. If the peer leads, ConnectionLost connects to its
// port again and again. If the peer's host refuses, the process has probably ended (PROTOCOL R23b). No answer proves
// nothing. It returns when the peer is connected again or leads no longer, and after an election timeout.
func (d *FailureDetector) ConnectionLost(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, d.timings.MinElection)
	defer cancel()
	retry := time.NewTicker(d.timings.Heartbeat / 4)
	defer retry.Stop()
	// One refusal is not enough: a process that ends may close its port a moment after its connections, and a heartbeat
	// that it sent before may arrive after the first refusal.
	for string(d.election.Status().Leader) == id && !slices.Contains(d.client.Connected(), id) {
		if d.refuses(ctx, id) {
			d.election.Suspect(core.NodeID(id))
		}
		select {
		case <-retry.C:
		case <-ctx.Done():
			return
		}
	}
}

// refuses reports whether a peer's host refuses connections to the port of its peer link.
func (d *FailureDetector) refuses(ctx context.Context, id string) bool {
	for _, p := range d.peers.Allowed() {
		if p.ID != id {
			continue
		}
		conn, err := d.network.DialContext(ctx, "tcp", p.Addr)
		if err == nil {
			_ = conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	}
	return false
}
