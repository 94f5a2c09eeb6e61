package fastsync

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
)

// emptyPeer responds with 404 after one round-trip time.
type emptyPeer struct {
	roundTrip time.Duration
	requests  *atomic.Int64
}

func (p emptyPeer) RoundTrip(r *http.Request) (*http.Response, error) {
	p.requests.Add(1)
	select {
	case <-time.After(p.roundTrip):
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	w.WriteHeader(http.StatusNotFound)
	return w.Result(), nil
}

// TestNobodyHasTheNextBlock verifies that if no peer has the block, NextBlocks fails as soon as the slowest peer has
// responded once, and sends few requests to the other peers in the meantime.
func TestNobodyHasTheNextBlock(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		roundTrips []time.Duration
		longest    time.Duration
		requests   int64
	}{
		{[]time.Duration{ms, 151 * ms, 152 * ms, 153 * ms, 154 * ms}, 300 * ms, 20},
		{[]time.Duration{ms, ms, ms, ms, time.Hour}, 20 * time.Second, 250},
	} {
		synctest.Test(t, func(t *testing.T) {
			var requests atomic.Int64
			var peers []Peer
			for i, roundTrip := range c.roundTrips {
				h := &http.Client{Transport: emptyPeer{roundTrip, &requests}}
				peers = append(peers, Peer{Name: fmt.Sprint(i), URL: "http://x", Client: h})
			}
			client := NewClient(ClientConfig{
				ChainID: testChain, Cluster: inTestCluster{}, Signers: fixedSigners(signers), Peers: FixedPeers(peers),
				StallTimeout: 5 * time.Second, Logger: zerolog.Nop(),
			})
			client.keysRequested.Store(true)
			client.followLatencies.Observe(time.Now().Add(-ms), 0) // as if it had been following a nearby peer
			started := time.Now()
			_, err := client.NextBlocks(t.Context(), 1, 1)
			if took := time.Since(started); err == nil || took > c.longest || requests.Load() > c.requests {
				t.Errorf("round trips %v: error %v after %v and %d requests", c.roundTrips, err, took, requests.Load())
			}
		})
	}
}
