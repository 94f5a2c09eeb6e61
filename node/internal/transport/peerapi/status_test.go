package peerapi

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// A node's report must get through however many snapshots it has installed.
func TestStatusWithManyRanges(t *testing.T) {
	s := api.NodeReport{State: api.StateLearner}
	const first, end block.Height = 1e9, 1e9 + 10_000
	for h := first; h < end; h += 2 {
		s.Detached = append(s.Detached, block.HeightRange{From: h, To: h})
	}
	got, err := decodeStatus(encodeStatus(s))
	if err != nil || got.Detached[0].From != first {
		t.Errorf("%+v, %v", got.StoredHistory, err)
	}
}
