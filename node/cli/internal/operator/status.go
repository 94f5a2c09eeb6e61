package operator

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// promotionTime is how long AwaitStatus waits for a caught-up learner to be promoted. The wait is limited because
// learners are not promoted while membership changes are paused.
const promotionTime = 10 * time.Second

// hedgeDelay is how long queryNodes waits for a node's response before it also queries the next node.
const hedgeDelay = 250 * time.Millisecond

// Report is the state of the cluster as one node sees it. If no node responded, only Verdict is meaningful.
type Report struct {
	*api.Status
	Verdict api.Verdict         `json:"verdict"`
	Nodes   []api.ClusterMember `json:"nodes"`
	// Cluster is the node's complete view, from which Verdict and Nodes are copied.
	Cluster api.Cluster `json:"-"`
	// Healthy is true if the verdict is OK, or warns only that some old blocks have too few copies.
	Healthy bool `json:"-"`
}

// AwaitStatus polls the nodes of c until the report is [Report.Healthy] and all learners have been promoted, or until
// limit has passed. It always polls at least once, and returns the last report. timeout applies to each node's
// response.
func AwaitStatus(ctx context.Context, c *client.Client, timeout, limit time.Duration) Report {
	end := time.Now().Add(limit)
	promoted := time.Now().Add(promotionTime)
	for {
		r := readStatus(ctx, c, timeout)
		learners := limit > 0 && r.checkLearners()
		if !r.Healthy {
			promoted = time.Now().Add(promotionTime)
		}
		waits := !r.Healthy || learners && time.Now().Before(promoted)
		if !waits || !time.Now().Before(end) || !wait.Sleep(ctx, pollInterval) {
			return r
		}
		progress.Reportf(ctx, "waiting: %s%s", r.Verdict.Text, describeCatchUp(&r.Cluster))
	}
}

// checkLearners downgrades a healthy report to a warning if a learner has not caught up, and reports whether there are
// any learners. It ignores members that gave up their vote with `member leave`.
func (r *Report) checkLearners() (found bool) {
	for _, m := range r.Nodes {
		if m.Voter || m.Held {
			continue
		}
		found = true
		if r.Healthy && (!health.IsResponding(m) || m.Empty || m.Syncing || !m.Ready) {
			r.Healthy = false
			r.Verdict.Level = api.LevelWarning
			r.Verdict.Text = fmt.Sprintf("WARNING: %v. The learner %s has not caught up",
				health.Assess(&r.Cluster), health.FormatMember(m.ID, m.Addr))
		}
	}
	return found
}

// nodeResponse is the outcome of querying one node: a report or an error.
type nodeResponse struct {
	url    string
	report Report
	err    error
}

// queryNodes queries each node of c once, and yields the responses as they arrive. The requests are staggered: an
// unresponsive node delays the next request by only hedgeDelay, but still has until timeout to respond.
func queryNodes(ctx context.Context, c *client.Client, timeout time.Duration) iter.Seq[nodeResponse] {
	return func(yield func(nodeResponse) bool) {
		var requests sync.WaitGroup
		defer requests.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		unqueried := c.URLs()
		responses := make(chan nodeResponse, len(unqueried))
		for missing := len(unqueried); missing > 0; {
			var next <-chan time.Time // stays nil, and never fires, once all nodes have been queried
			if len(unqueried) > 0 {
				url := unqueried[0]
				unqueried = unqueried[1:]
				requests.Go(func() { responses <- queryNode(ctx, c, url, timeout) })
				next = time.After(hedgeDelay)
			}
			select {
			case <-next:
			case response := <-responses:
				missing--
				if !yield(response) {
					return
				}
			}
		}
	}
}

func queryNode(ctx context.Context, c *client.Client, url string, timeout time.Duration) nodeResponse {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	status, err := c.StatusOf(ctx, url)
	if err != nil {
		return nodeResponse{url: url, err: err}
	}
	view, err := c.ClusterOf(ctx, url)
	return nodeResponse{url, Report{
		Status: &status, Verdict: view.Verdict, Nodes: view.Members, Cluster: view,
		Healthy: view.Verdict.Level == api.LevelOK || health.IsHealthyExceptForCopies(&view),
	}, err}
}

// readStatus returns the report of the first node that knows a leader or, failing that, of the first node that
// responds. It does not wait for an election, because `status` must return quickly even when the cluster is down.
func readStatus(ctx context.Context, c *client.Client, timeout time.Duration) Report {
	var leaderless []nodeResponse
	var refusing []Report
	var errs []error
	for response := range queryNodes(ctx, c, timeout) {
		err := response.err
		switch refusal, refused := errors.AsType[*api.Error](err); {
		case err == nil && response.report.Cluster.Leader != "":
			return response.report
		case err == nil:
			leaderless = append(leaderless, response)
		case refused && refusal.Status == http.StatusServiceUnavailable:
			refusing = append(refusing, criticalStatus("HALTED: "+refusal.Message,
				"`baton recover show` has the details."))
		case client.IsAuthError(err):
			refusing = append(refusing, criticalStatus("REFUSED: "+admin.OneLine(err),
				"Pass a token with the monitor scope in --token, or use --config on the node's machine."))
		case errors.As(err, new(x509.UnknownAuthorityError)):
			refusing = append(refusing, criticalStatus("NO ANSWER: "+admin.OneLine(err),
				"The node's TLS certificate is not trusted. Set SSL_CERT_FILE to the CA certificate."))
		case errors.Is(err, http.ErrSchemeMismatch),
			refused && refusal.Status == http.StatusBadRequest && refusal.Code == "": // sent by the TLS listener
			refusing = append(refusing, criticalStatus("NO ANSWER: "+admin.OneLine(err),
				"Use https:// in the URL if the node sets api.tls_cert, and http:// otherwise."))
		case errors.Is(err, os.ErrPermission):
			refusing = append(refusing, criticalStatus("REFUSED: "+admin.OneLine(err),
				"Run the command as root or as the user of the node, or use --api."))
		default:
			errs = append(errs, err)
		}
	}
	if len(leaderless) > 0 && len(errs) > 0 {
		// Ask again: an election may have finished while we waited for an unresponsive node, especially if that node
		// was the leader.
		if fresh := queryNode(ctx, c, leaderless[0].url, timeout); fresh.err == nil {
			return fresh.report
		}
	}
	if len(leaderless) > 0 {
		return leaderless[0].report
	}
	if len(refusing) > 0 {
		return refusing[0]
	}
	return criticalStatus("NO ANSWER: "+admin.OneLine(cmp.Or(errors.Join(errs...), ctx.Err(), os.ErrInvalid)),
		"Check that the node is running. If the data volume was missing at startup, mount it and restart the node.")
}

func criticalStatus(text, next string) Report {
	return Report{
		Verdict: api.Verdict{Level: api.LevelCritical, Text: text, Next: next}, Nodes: []api.ClusterMember{},
	}
}
