package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"os"
	"sync"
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

// askNextAfter is how long askInTurn waits for a node's response before it also queries the next node.
const askNextAfter = 250 * time.Millisecond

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

// nodeAnswer is the report of one node, or the error in its place.
type nodeAnswer struct {
	url    string
	report Report
	err    error
}

// askInTurn asks each node of c once, and yields the answers as they arrive. A silent node delays the next one only for
// a moment, and has until timeout for its own answer.
func askInTurn(ctx context.Context, c *client.Client, timeout time.Duration) iter.Seq[nodeAnswer] {
	return func(yield func(nodeAnswer) bool) {
		var requests sync.WaitGroup
		defer requests.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		unasked := c.URLs()
		answers := make(chan nodeAnswer, len(unasked))
		for missing := len(unasked); missing > 0; {
			var next <-chan time.Time // never, if all nodes were asked
			if len(unasked) > 0 {
				url := unasked[0]
				unasked = unasked[1:]
				requests.Go(func() { answers <- askNode(ctx, c, url, timeout) })
				next = time.After(askNextAfter)
			}
			select {
			case <-next:
			case answer := <-answers:
				missing--
				if !yield(answer) {
					return
				}
			}
		}
	}
}

func askNode(ctx context.Context, c *client.Client, url string, timeout time.Duration) nodeAnswer {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	status, err := c.StatusOf(ctx, url)
	if err != nil {
		return nodeAnswer{url: url, err: err}
	}
	view, err := c.ClusterOf(ctx, url)
	return nodeAnswer{url, Report{Status: &status, Verdict: view.Verdict, Nodes: view.Members, Cluster: view}, err}
}

// readStatus returns the view of the first node that has a leader, or else of the first that answers. It does not wait
// for a leader, because `status` should also be quick when the cluster is down.
func readStatus(ctx context.Context, c *client.Client, timeout time.Duration) Report {
	var leaderless []nodeAnswer
	var refusing []Report
	var errs []error
	for answer := range askInTurn(ctx, c, timeout) {
		err := answer.err
		switch refusal, refused := errors.AsType[*api.Error](err); {
		case err == nil && answer.report.Cluster.Leader != "":
			return answer.report
		case err == nil:
			leaderless = append(leaderless, answer)
		case refused && refusal.Status == http.StatusServiceUnavailable:
			refusing = append(refusing, criticalStatus("HALTED: "+refusal.Message,
				"`baton recover show` has the details."))
		case client.RefusesToken(err):
			refusing = append(refusing, criticalStatus("REFUSED: "+admin.OneLine(err),
				"Give a token with the scope monitor in --token, or use --config on the node's machine."))
		case errors.Is(err, os.ErrPermission):
			refusing = append(refusing, criticalStatus("REFUSED: "+admin.OneLine(err),
				"Run the command as root or as the user of the node, or use --api."))
		default:
			errs = append(errs, err)
		}
	}
	if len(leaderless) > 0 && len(errs) > 0 {
		// The wait for a silent node may have outlasted an election, above all if that node was the leader.
		if fresh := askNode(ctx, c, leaderless[0].url, timeout); fresh.err == nil {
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
		"Check that the node is running; its log has the reason of an exit. Or ask another node with --api.")
}

func criticalStatus(text, next string) Report {
	return Report{
		Verdict: api.Verdict{Level: api.LevelCritical, Text: text, Next: next}, Nodes: []api.ClusterMember{},
	}
}
