package processor

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

func member(t *testing.T, c *api.Cluster, id string) api.ClusterMember {
	t.Helper()
	for _, m := range c.Members {
		if m.ID == id {
			return m
		}
	}
	t.Fatalf("no %s in %+v", id, c.Members)
	return api.ClusterMember{}
}

// TestClusterStatus verifies that every node reports the status of all members, including the leader, its lease and
// each member's height. A subscriber must see the leader stop and another node replace it.
func TestClusterStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lead := running(t, 3, nil)
		ctx := t.Context()
		c.pay(lead, 1)
		// knows reports whether node i reports the correct status of the running nodes, which are listed in up.
		knows := func(i int, up ...int) bool {
			all := c.nodes[i].Cluster()
			leaders := 0
			for _, j := range up {
				m := member(t, &all, c.cfgs[j].ID)
				if !m.Alive || m.ReportAgeMs < 0 || m.Height != 1 || m.Lag != 0 || m.Tip != 1 || !m.Ready ||
					m.Health != "ok" || m.API != c.url(j) || len(m.CodeVersions) != 1 {
					return false
				}
				if m.State == api.StateLeader && m.ID == all.Leader && m.LeaseMs > 0 && m.LeaseMs <= all.LeaseFullMs {
					leaders++
				}
			}
			return leaders == 1 && all.Node == c.cfgs[i].ID && all.Height == 1 && len(all.Members) == 3
		}
		for i := range c.nodes {
			c.until("every node has the status of all members", func() bool { return knows(i, 0, 1, 2) })
			for _, m := range c.nodes[i].Status().Members {
				if !slices.Equal(m.CodeVersions, []string{chain.LedgerVersion}) {
					t.Errorf("node %d reports the versions %v of %s", i, m.CodeVersions, m.ID)
				}
			}
		}

		watcher := 0
		c.until("the watcher knows the leader", func() bool {
			lead = c.leader()
			watcher = (lead + 1) % 3
			return c.nodes[watcher].Cluster().Leader == c.cfgs[lead].ID
		})
		watch, stopWatching := context.WithCancel(ctx)
		defer stopWatching()
		updates := c.nodes[watcher].WatchCluster(watch)
		gone := c.cfgs[lead].ID
		c.stop(lead)
		for all := range updates {
			m := member(t, all, gone)
			if all.Leader != "" && all.Leader != gone && !m.Alive {
				break
			}
		}
		if ctx.Err() != nil {
			t.Fatal("the watcher never received another leader")
		}
		spans := c.nodes[watcher].Leaders().Spans
		c.until("the leader history has both leaders", func() bool {
			spans = c.nodes[watcher].Leaders().Spans
			last := spans[len(spans)-1]
			return last.Leader != "" && last.Leader != gone
		})
		if first := spans[0]; first.Leader != "" {
			t.Errorf("the first span is without a leader, not %+v", first)
		}
		found := false
		for i, s := range spans {
			found = found || s.Leader == gone
			if i > 0 && (s.Term < spans[i-1].Term || s.Leader == spans[i-1].Leader && s.Term == spans[i-1].Term) {
				t.Errorf("span %d of %+v", i, spans)
			}
		}
		if !found {
			t.Errorf("%s led, and the history is %+v", gone, spans)
		}

		stopWatching()
		for range updates { // drain until closed
		}
		c.until("the subscription has ended", func() bool { return !c.nodes[watcher].poller.HasSubscribers() })
		late := c.nodes[watcher].WatchCluster(ctx)
		c.stop(watcher)
		for range late { // closed when the node stops
		}
	})
}

// TestPageIsServed verifies that the status page is not served if the config disables it.
func TestPageIsServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cfg *Config) { cfg.API.Page = cfg.ID != "node1" })
		c.startAll()
		resp, err := c.http.Get(c.url(0) + "/") //nolint:noctx // a test's own node
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close() //nolint:errcheck // read only for its status
		if resp.StatusCode != http.StatusNotFound || !strings.Contains(resp.Header.Get("Content-Type"), "json") {
			t.Errorf("%d %v", resp.StatusCode, resp.Header)
		}
	})
}

// A leader that misses its own failover reports the same time and duration as its successor.
func TestAbsentLeaderReportsTheRealFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.startAll()
		c.lead(0)
		time.Sleep(time.Second)
		c.isolate(0, true)
		time.Sleep(30 * time.Second)
		c.isolate(0, false)
		failover := func(i int) (gap, next api.LeaderSpan) {
			spans := c.nodes[i].Leaders().Spans
			return spans[len(spans)-2], spans[len(spans)-1]
		}
		c.until("node1 knows why its successor was elected", func() bool {
			_, next := failover(0)
			return next.Leader != "node1" && next.Reason != ""
		})
		gap, next := failover(0)
		wantGap, wantNext := failover(c.leader())
		const tolerance = 50 * time.Millisecond // the report's time in transit, on the simulated clock
		if time.UnixMilli(next.From).Sub(time.UnixMilli(wantNext.From)).Abs() > tolerance ||
			(time.Duration(gap.Micros-wantGap.Micros)*time.Microsecond).Abs() > tolerance {
			t.Errorf("node1 reports %+v and %+v, want %+v and %+v", gap, next, wantGap, wantNext)
		}
	})
}
