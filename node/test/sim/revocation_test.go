package sim

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/peer"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// stolenProtocol returns the recovery protocol, authenticated with m's original processor key as if an attacker had
// stolen it.
func stolenProtocol(m *machine) *peer.SharedProtocol {
	source := m.recoveryConfig(m.run).Executor.GenesisSource()
	return peer.NewSharedProtocol("baton-recovery/1", source[:], keyring.FromKey(m.config.ProcessorKey))
}

// laterCluster returns a forged survey, usable as a request or a response, that claims to come from a newer cluster. A
// node that believes it halts.
func laterCluster() map[string]any {
	s := recovery.NodeStatus{Leader: "attacker"}
	copy(s.Cluster[16:], "recovery\x01")
	return map[string]any{"op": "survey", "survey": s}
}

// hold opens a connection with a stolen processor key, and starts a request without finishing it. The returned channel
// is closed when the node closes the connection.
func (p *testCluster) hold(m *machine) (conn net.Conn, ended <-chan struct{}) {
	p.t.Helper()
	host := p.net.NewHost("attacker", netip.MustParseAddr("10.9.9.9"))
	raw, err := host.DialContext(p.t.Context(), "tcp", m.peerAddr())
	if err != nil {
		p.t.Fatal(err)
	}
	conn = stolenProtocol(m).Client(raw)
	if _, err := io.WriteString(conn, " "); err != nil {
		p.t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(io.Discard, conn)
	}()
	return conn, done
}

// In TestRevocationClosesConnections, an attacker connects before the operator revokes the stolen key, and completes
// the request afterwards. The node must close the connection and ignore the request.
func TestRevocationClosesConnections(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		conn, ended := p.hold(a)
		p.revokeWithout(c, a, b)
		select {
		case <-ended:
		case <-time.After(time.Second):
			p.reportProblem("K6: the connection of a revoked key stays open")
		}
		_ = json.NewEncoder(conn).Encode(laterCluster()) // fails if the connection is closed
		if p.waitUntil(3*time.Second, func() bool { return !allReady([]*machine{a, b}) }) {
			p.reportProblem("K6: a revoked key has halted the cluster")
		}
	})
}

// TestSlowRequestEnds checks that a peer cannot hold a connection open by trickling in a request one space at a time.
func TestSlowRequestEnds(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, _, _ *machine) {
		conn, ended := p.hold(a)
		for range 12 {
			select {
			case <-ended:
				return
			case <-time.After(5 * time.Second):
				_, _ = io.WriteString(conn, " ") // fails if the connection is closed
			}
		}
		p.reportProblem("K6: a request has been arriving for a minute")
	})
}

// lateResponder is an attacker's server that withholds its responses until release is closed.
type lateResponder struct{ asked, release chan struct{} }

func (l lateResponder) ServeConn(_ context.Context, conn net.Conn, secret block.Key) {
	if secret == (block.Key{}) || conn.SetDeadline(time.Time{}) != nil {
		return
	}
	wait.Wake(l.asked)
	<-l.release
	_ = json.NewEncoder(conn).Encode(laterCluster()) // fails if the connection is closed
}

// In TestLateResponseWithRevokedKey, an attacker listens at a dead machine's address. It is queried before the operator
// revokes the stolen key, and responds afterwards. The nodes must ignore the response.
func TestLateResponseWithRevokedKey(t *testing.T) {
	mustHaveNoProblems(t, func(p *testCluster, a, b, c *machine) {
		attacker := lateResponder{make(chan struct{}, 1), make(chan struct{})}
		cfg := c.config.PeerLink()
		cfg.Key = newKey(0, 9, 0)
		cfg.Peers = nil
		cfg.Shared = stolenProtocol(c).WithServer(attacker)
		p.shutDown(c)
		cfg.Net = p.net.NewHost("attacker", c.addr)
		link, err := peer.New(cfg, peer.NoopHandler{}, zerolog.Nop())
		if err != nil {
			p.t.Fatal(err)
		}
		link.Start()
		defer link.Close() //nolint:errcheck // the test is over
		<-attacker.asked
		p.revokeWithout(c, a, b)
		close(attacker.release)
		if p.waitUntil(3*time.Second, func() bool { return !allReady([]*machine{a, b}) }) {
			p.reportProblem("K6: a revoked key has halted the cluster")
		}
	})
}
