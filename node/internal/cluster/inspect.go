package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// InspectFunc requests diagnostic information on a topic from one node, as peerapi.Client.Inspect does.
type InspectFunc func(ctx context.Context, id string, topic adminapi.Topic) (json.RawMessage, error)

// Timeouts for an inspection. A checkup may have to wait out several lost packets. The other topics may have to wait
// for one unresponsive peer to time out.
const (
	inspectTimeout     = 2 * pollTimeout
	diagnosticsTimeout = 20 * time.Second
)

// Inspect queries all nodes about a topic in parallel, and returns their responses sorted by id.
func Inspect(ctx context.Context, inspect InspectFunc, nodes []peer.Peer, topic adminapi.Topic) []adminapi.Inspection {
	limit := inspectTimeout
	if topic == adminapi.TopicDiagnostics {
		limit = diagnosticsTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	out := make([]adminapi.Inspection, len(nodes))
	var requests sync.WaitGroup
	for i, p := range nodes {
		requests.Go(func() {
			resp, err := inspect(ctx, p.ID, topic)
			out[i] = adminapi.Inspection{ID: p.ID, Addr: p.Addr, Result: resp}
			if err != nil {
				out[i].Error = err.Error()
			}
		})
	}
	requests.Wait()
	slices.SortFunc(out, func(a, b adminapi.Inspection) int { return strings.Compare(a.ID, b.ID) })
	return out
}
