package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/raftify/wait"
)

// promotionTime is how long AwaitStatus waits for the vote of a learner that has caught up. It is limited, because a
// learner gets none during a pause.
const promotionTime = 10 * time.Second

// Report is the state of the cluster as one node sees it. Without an answer of a node it has only the verdict.
type Report struct {
	*api.Status
	Verdict api.Verdict         `json:"verdict"`
	Nodes   []api.ClusterMember `json:"nodes"`
	// Cluster is the whole view, from which Verdict and Nodes are taken.
	Cluster api.Cluster `json:"-"`
}

// AwaitStatus asks the nodes of c until the verdict is OK and the learners are voters, but at least once and for at
// most limit. It returns the last report. timeout bounds the answer of each node.
func AwaitStatus(ctx context.Context, c *client.Client, timeout, limit time.Duration) Report {
	end := time.Now().Add(limit)
	promoted := time.Now().Add(promotionTime)
	for {
		r := readStatus(ctx, c, timeout)
		learners := limit > 0 && r.judgeLearners()
		if r.Verdict.Level != api.LevelOK {
			promoted = time.Now().Add(promotionTime)
		}
		waits := r.Verdict.Level != api.LevelOK || learners && time.Now().Before(promoted)
		if !waits || !time.Now().Before(end) || !wait.Sleep(ctx, PollInterval) {
			return r
		}
	}
}

// judgeLearners turns the verdict OK into a warning if a learner has not caught up, and reports whether there is a
// learner. A member that has left does not count.
func (r *Report) judgeLearners() (found bool) {
	for _, m := range r.Nodes {
		if m.Voter || m.Held {
			continue
		}
		found = true
		if r.Verdict.Level == api.LevelOK && (!health.Fresh(m) || m.Empty || m.Syncing || !m.Ready) {
			r.Verdict.Level = api.LevelWarning
			r.Verdict.Text = fmt.Sprintf("WARNING: %v. The learner %s has not caught up",
				health.CountVoters(&r.Cluster), health.Name(m.ID, m.Addr))
		}
	}
	return found
}

// readStatus returns the view of the first node that has a leader, or else of the first that answers. It asks each node
// once, because `status` should not wait for a cluster that is down.
func readStatus(ctx context.Context, c *client.Client, timeout time.Duration) Report {
	var leaderless, refusing []Report
	var errs []error
	for _, url := range c.URLs() {
		limit, cancel := context.WithTimeout(ctx, timeout)
		status, err := c.StatusOf(limit, url)
		var view api.Cluster
		if err == nil {
			view, err = c.ClusterOf(limit, url)
		}
		cancel()
		r := Report{Status: &status, Verdict: view.Verdict, Nodes: view.Members, Cluster: view}
		switch refusal, refused := errors.AsType[*api.Error](err); {
		case err == nil && view.Leader != "":
			return r
		case err == nil:
			leaderless = append(leaderless, r)
		case refused && refusal.Status == http.StatusServiceUnavailable:
			refusing = append(refusing, criticalStatus("STANDBY: "+refusal.Message,
				"`baton recover show` has the details."))
		case client.RefusesToken(err):
			refusing = append(refusing, criticalStatus("REFUSED: "+admin.OneLine(err),
				"Give a token with the scope monitor in --token, or use --config on the node's machine."))
		default:
			errs = append(errs, err)
		}
	}
	return slices.Concat(leaderless, refusing, []Report{criticalStatus(
		"NO ANSWER: "+admin.OneLine(cmp.Or(errors.Join(errs...), ctx.Err(), os.ErrInvalid)),
		"Check that the node is running, or ask another one with --api.")})[0]
}

func criticalStatus(text, next string) Report {
	return Report{
		Verdict: api.Verdict{Level: api.LevelCritical, Text: text, Next: next}, Nodes: []api.ClusterMember{},
	}
}
