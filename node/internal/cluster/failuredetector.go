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

// PeerList lists the nodes that may connect. *membership.PeerList implements it.
type PeerList interface{ Allowed() []peer.Peer }

// FailureDetector detects early that the leader's process has exited, so that the other nodes do not have to wait for
// an election timeout. It is stateless.
type FailureDetector struct {
	election Suspecter
	client   *peerapi.Client
	peers    PeerList
	timings  core.Timing
	network  peer.Network
}

// NewFailureDetector returns a detector that reports to election.
func NewFailureDetector(election Suspecter, client *peerapi.Client, peers PeerList, timings core.Timing,
	network peer.Network,
) *FailureDetector {
	return &FailureDetector{election: election, client: client, peers: peers, timings: timings, network: network}
}

// ConnectionLost is called when the connection to a peer is lost. If that peer is the leader, ConnectionLost
// repeatedly dials its peer port. A refused connection means that the process has probably exited, and is reported to
// the election (PROTOCOL R23b). A timeout proves nothing. ConnectionLost returns when the peer reconnects or is no
// longer the leader, or after one election timeout.
func (d *FailureDetector) ConnectionLost(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, d.timings.MinElection)
	defer cancel()
	retry := time.NewTicker(d.timings.Heartbeat / 4)
	defer retry.Stop()
	// Keep probing after the first attempt. An exiting process may close its listener slightly later than its
	// connections, and a heartbeat that it sent earlier may arrive after the first refusal and clear the suspicion.
	for string(d.election.Status().Leader) == id && !slices.Contains(d.client.Connected(), id) {
		if d.refusesConnections(ctx, id) {
			d.election.Suspect(core.NodeID(id))
		}
		select {
		case <-retry.C:
		case <-ctx.Done():
			return
		}
	}
}

// refusesConnections reports whether a peer's host refuses connections to the port of its peer link.
func (d *FailureDetector) refusesConnections(ctx context.Context, id string) bool {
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
