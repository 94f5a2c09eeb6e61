package peerapi

import (
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// A node's report must get through however many snapshots it has installed, without hiding its latest gap.
func TestStatusWithManyRanges(t *testing.T) {
	s := api.NodeReport{State: api.StateLearner}
	const first, end block.Height = 1e9, 1e9 + 10_000
	for h := first; h < end; h += 2 {
		s.Detached = append(s.Detached, api.HeightRange{From: h, To: h})
		s.EventGaps = append(s.EventGaps, api.HeightRange{From: h + 1, To: h + 1})
	}
	got, err := decodeStatus(encodeStatus(s))
	if err != nil || got.Detached[0].From != first || got.EventGaps[len(got.EventGaps)-1].To != end-1 {
		t.Errorf("%+v, %v", got.StoredHistory, err)
	}
}
