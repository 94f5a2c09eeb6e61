package cluster

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/raftify/core"
)

// ReportPath is the path on a processor's sync.listen listener to which replicas post a ReplicaReport. Without these
// reports, a replica's problems would not appear in the cluster status, an upgrade would overlook its binary, and a
// recovery would overlook its blocks.
const ReportPath = "/sync/v1/report"

// ReportInterval is how often a replica posts a ReplicaReport, and ReportTimeout is how long it waits for the response.
const (
	ReportInterval = 2 * time.Second
	ReportTimeout  = ReportInterval / 2
)

// MaxReportedVersions is the maximum length of [ReplicaReport.Versions].
const MaxReportedVersions = 8

// ReplicaReport lists a replica's problems, or describes its binary and its chain. The sender is authenticated by an
// access token at best, so a report contains only names, numbers and reason codes, and no free text.
type ReplicaReport struct {
	ID       string       `json:"id"`
	Reasons  []api.Reason `json:"reasons,omitempty"`
	Versions []string     `json:"versions,omitempty"`
	// Chain accompanies Versions. It is nil if the replica or the relay runs a release that does not report it.
	Chain *ReplicaChain `json:"chain,omitempty"`
	// Addr and AgeMs are set if the sender passes on the report of a replica that follows it. They are that replica's
	// IP address, and the age of its report.
	Addr  string `json:"addr,omitempty"`
	AgeMs int64  `json:"age_ms,omitempty"`
}

// ReplicaChain describes the final blocks that a replica stores.
type ReplicaChain struct {
	// Base is the lowest height from which all blocks are stored.
	Base block.Height `json:"base"`
	// Height and Hash identify the latest block.
	Height block.Height `json:"height"`
	Hash   block.Hash   `json:"hash"`
	// Served is the term of the latest recovery whose key rotation is in the chain, or 0 if there is none.
	Served core.Term `json:"served_term,omitempty"`
}

// isValid reports whether the strings in r are safe to store and to show to an operator.
func (r *ReplicaReport) isValid() bool {
	invalidName := func(name string) bool { return !codec.ValidName(name) }
	return codec.ValidName(r.ID) && (r.Addr == "" || net.ParseIP(r.Addr) != nil) &&
		len(r.Versions) <= MaxReportedVersions && !slices.ContainsFunc(r.Versions, invalidName)
}

// Receive reads and records the report that r posts to [ReportPath], and returns it with the sender's IP address. If
// the report is malformed, Receive responds with 400 and returns the zero report.
func (t *ReplicaTracker) Receive(w http.ResponseWriter, r *http.Request) (report ReplicaReport, host string) {
	const maxBytes = 1 << 10
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(ReportInterval))
	if json.NewDecoder(io.LimitReader(r.Body, maxBytes)).Decode(&report) != nil || !report.isValid() {
		http.Error(w, "malformed report", http.StatusBadRequest)
		return ReplicaReport{}, ""
	}
	host, _, _ = net.SplitHostPort(r.RemoteAddr)
	if len(report.Versions) > 0 {
		replica := api.Replica{ID: report.ID, Addr: host, CodeVersions: report.Versions}
		if report.Addr != "" {
			replica.Addr, replica.Via, replica.ReportAgeMs = report.Addr, host, report.AgeMs
		}
		t.Record(replica, report.Chain)
	}
	return report, host
}
