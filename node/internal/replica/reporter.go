package replica

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// reporter tells the processors about this replica's problems, versions and blocks.
type reporter struct {
	cfg      *Config
	fullNode *fullnode.Node
}

// reportBehindAfter is how long a replica may lag behind before it reports the lag to the processors.
const reportBehindAfter = time.Minute

// reportProblems periodically posts this replica's problems to the first processor that accepts them, until ctx is
// canceled.
func (r *reporter) reportProblems(ctx context.Context) {
	processors := r.cfg.NewHTTPClient()
	defer processors.CloseIdleConnections()
	for caughtUp := time.Now(); wait.Sleep(ctx, cluster.ReportInterval); {
		report := cluster.ReplicaReport{ID: r.cfg.ID}
		problems := r.fullNode.Monitor.Problems()
		if _, behind := health.FindProblem(problems, api.ReasonBehind); !behind {
			caughtUp = time.Now()
		}
		for _, p := range problems {
			if p.Reason == api.ReasonBehind && time.Since(caughtUp) < reportBehindAfter {
				continue
			}
			// An observing binary already contains the upcoming version, so its missing code is not worth reporting.
			observes := p.Reason == api.ReasonCodeMissing && r.fullNode.Executor.NeedsSnapshot(r.fullNode.Final.State())
			if health.ReplicaProblemText(p.Reason) != "" && !observes {
				report.Reasons = append(report.Reasons, p.Reason)
			}
		}
		body, _ := json.Marshal(report) // cannot fail: the report contains only strings
		for _, source := range r.cfg.Sync.Sources {
			url := strings.TrimSuffix(source, "/") + cluster.ReportPath
			if len(report.Reasons) == 0 || post(ctx, processors, url, body) == http.StatusOK {
				break
			}
		}
	}
}

// reportVersions periodically posts the application versions in this binary and the end of the chain to every source,
// until ctx is canceled. An upgrade then does not leave this replica behind unnoticed (internals/execution.md U15), and
// a recovery does not drop its blocks (F15).
func (r *reporter) reportVersions(ctx context.Context) {
	sources := r.cfg.NewHTTPClient()
	defer sources.CloseIdleConnections()
	var loops sync.WaitGroup // one for each source, so that a dead source does not delay the reports to the others
	for _, source := range r.cfg.Sync.Sources {
		loops.Go(func() {
			for running := true; running; running = wait.Sleep(ctx, cluster.ReportInterval) {
				r.postVersions(ctx, sources, strings.TrimSuffix(source, "/")+cluster.ReportPath)
			}
		})
	}
	loops.Wait()
}

// postVersions posts the versions of this replica to url, and relays the versions of the replicas that follow it. It
// stops at the first failure.
func (r *reporter) postVersions(ctx context.Context, c *http.Client, url string) {
	send := func(report cluster.ReplicaReport) bool {
		body, _ := json.Marshal(report) // cannot fail for this type
		return post(ctx, c, url, body) == http.StatusOK
	}
	st := r.fullNode.Final.State()
	chain := &cluster.ReplicaChain{
		Base: r.fullNode.Store.Base(), Height: st.Height(), Hash: st.BlockHash(),
		Served: core.Term(st.Signers().Latest().FoundedTerm),
	}
	if !send(cluster.ReplicaReport{ID: r.cfg.ID, Versions: r.reportedVersions(), Chain: chain}) {
		return
	}
	listedAt := time.Now()
	for _, other := range r.fullNode.Replicas.Reports() {
		other.AgeMs += time.Since(listedAt).Milliseconds()
		if !send(other) {
			return
		}
	}
}

// reportedVersions returns as many of this binary's versions as fit in a report. A binary may list its versions in any
// order, so the versions that the chain has passed are omitted first. They are kept if there is room, because they
// distinguish a replica that an upgrade has left behind from an observer.
func (r *reporter) reportedVersions() []string {
	st, versions := r.fullNode.Final.State(), r.fullNode.Executor.CodeVersions()
	for _, v := range st.Versions() {
		if len(versions) > cluster.MaxReportedVersions && v.Version != st.ChainVersion() {
			versions = slices.DeleteFunc(versions, func(own string) bool { return own == v.Version })
		}
	}
	return versions[:min(len(versions), cluster.MaxReportedVersions)]
}

// post sends body to url in a POST request. It returns the status of the response, or 0 if there is no response.
func post(ctx context.Context, c *http.Client, url string, body []byte) int {
	ctx, cancel := context.WithTimeout(ctx, cluster.ReportTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return 0
	}
	resp, err := c.Do(req)
	if err != nil || resp.Body.Close() != nil {
		return 0
	}
	return resp.StatusCode
}
