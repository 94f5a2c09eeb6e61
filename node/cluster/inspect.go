package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/peer"
)

// Inspector asks one node about a topic. *peerapi.Client implements it.
type Inspector interface {
	Inspect(ctx context.Context, id string, topic wire.Topic) (json.RawMessage, error)
}

// The time for an answer. A checkup waits for several lost packets, a survey for one silent peer.
const (
	inspectTimeout = 2 * pollTimeout
	checkupTimeout = 20 * time.Second
)

// Inspect asks nodes about a topic at the same time. The answers are sorted by id.
func Inspect(ctx context.Context, through Inspector, nodes []peer.Peer, topic wire.Topic) []wire.Inspection {
	limit := inspectTimeout
	if topic == wire.TopicCheckup {
		limit = checkupTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	out := make([]wire.Inspection, len(nodes))
	var requests sync.WaitGroup
	for i, p := range nodes {
		requests.Go(func() {
			answer, err := through.Inspect(ctx, p.ID, topic)
			out[i] = wire.Inspection{ID: p.ID, Addr: p.Addr, Answer: answer}
			if err != nil {
				out[i].Error = err.Error()
			}
		})
	}
	requests.Wait()
	slices.SortFunc(out, func(a, b wire.Inspection) int { return strings.Compare(a.ID, b.ID) })
	return out
}
