package cluster

import (
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// Reports holds the latest status report from each peer. A [StatusPoller] writes it, and many components read it. It is
// safe for concurrent use.
type Reports struct {
	mu        sync.Mutex
	responses map[string]statusResponse
}

type statusResponse struct {
	status api.NodeReport
	at     time.Time
	rtt    time.Duration
	local  block.Height // this node's final height when the response arrived
}

// NewReports returns a Reports that contains no reports.
func NewReports() *Reports { return &Reports{responses: map[string]statusResponse{}} }

// Report returns the latest report from a peer, or the zero value if there is none.
func (r *Reports) Report(id string) api.NodeReport {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.responses[id].status
}

// FreshReport is like [Reports.Report], but returns false if the peer has not responded within the last
// pollTimeout.
func (r *Reports) FreshReport(id string) (api.NodeReport, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	a, ok := r.responses[id]
	return a.status, ok && time.Since(a.at) < pollTimeout
}

// freshReports returns the reports received within the last pollTimeout, keyed by member id.
func (r *Reports) freshReports() map[string]api.NodeReport {
	r.mu.Lock()
	defer r.mu.Unlock()
	reports := map[string]api.NodeReport{}
	for id, a := range r.responses {
		if time.Since(a.at) < pollTimeout {
			reports[id] = a.status
		}
	}
	return reports
}
