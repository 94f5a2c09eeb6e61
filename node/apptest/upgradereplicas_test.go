package apptest

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// replicatedCluster is a virtual cluster of three processors that run tally-1, contain tally-2, and serve replicas.
type replicatedCluster struct {
	*Cluster
	t        *testing.T
	one, two chain.App
	sources  []string // the sync.listen URL of each processor

	mu       sync.Mutex
	warnings []string // the nodes' log
}

func newReplicatedCluster(t *testing.T) *replicatedCluster {
	t.Helper()
	c := &replicatedCluster{t: t, one: newTally("tally-1", 1), two: newTally("tally-2", 2)}
	c.Cluster = NewCluster(t, 3, c.one, Options{Virtual: true, Node: func(cfg *processor.Config) {
		host, _, _ := strings.Cut(cfg.API.Listen, ":")
		cfg.Sync.Listen = host + ":7003"
		cfg.Apps = []chain.App{c.two, c.one}
		cfg.Logger = zerolog.New(c).Level(zerolog.WarnLevel)
		c.sources = append(c.sources, "http://"+cfg.Sync.Listen)
	}})
	return c
}

// Write receives a line of a node's log.
func (c *replicatedCluster) Write(line []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.warnings = append(c.warnings, string(line))
	return len(line), nil
}

// replicaConfig returns the config of replicaN, which contains only tally-1 and reports to the given sources.
func (c *replicatedCluster) replicaConfig(n int, sources ...string) replica.Config {
	ip := fmt.Sprint("127.0.2.", n)
	cfg := replica.DefaultConfig()
	cfg.ID, cfg.DataDir = fmt.Sprint("replica", n), filepath.Join(c.t.TempDir(), "data")
	cfg.Genesis, cfg.Apps, cfg.Machine = c.cfgs[0].Genesis, []chain.App{c.one}, c.Machine(ip)
	cfg.Limits.StateCacheBytes, cfg.Limits.MinFreeBytes = settings.SmallStateCacheBytes, settings.SmallMinFreeBytes
	cfg.API.Listen, cfg.Sync.Listen = ip+":7002", ip+":7003"
	cfg.Upstream, cfg.Sync.Sources = []string{c.URL(0), c.URL(1), c.URL(2)}, sources
	return cfg
}

// startReplica starts a replica, and waits briefly for its first report.
func (c *replicatedCluster) startReplica(cfg replica.Config) (stop func()) {
	c.t.Helper()
	r, err := replica.New(cfg)
	if err != nil {
		c.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(c.t.Context())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			c.t.Errorf("%s: %v", cfg.ID, err)
		}
	})
	c.t.Cleanup(stop)
	time.Sleep(cluster.ReportInterval / 4)
	return stop
}

// wantRefusal proposes tally-2 on node i, and fails unless the refusal names the replica.
func (c *replicatedCluster) wantRefusal(i int, replica string) {
	c.t.Helper()
	_, err := c.nodes[i].Upgrades.RequestUpgrade(c.t.Context(), adminapi.UpgradeRequest{Version: "tally-2", Force: true})
	if want := "replica " + replica + " lacks version tally-2"; !strings.Contains(fmt.Sprint(err), want) {
		c.t.Fatalf("the proposal on node %d returned %v, want %q", i, err, want)
	}
}

// wantUpgrade proposes tally-2 on the leader, and waits for the switch.
func (c *replicatedCluster) wantUpgrade() {
	c.t.Helper()
	warnings, err := c.nodes[c.Leader()].Upgrades.RequestUpgrade(c.t.Context(), adminapi.UpgradeRequest{Version: "tally-2"})
	if err != nil || len(warnings) > 0 {
		c.t.Fatalf("the proposal returned %q, %v; want neither warnings nor an error", warnings, err)
	}
	c.AwaitVersion("tally-2")
}

// report posts a report to the first processor, as any client can, and returns the status of the response.
func (c *replicatedCluster) report(body string) int {
	c.t.Helper()
	//nolint:noctx // the node is in this process
	resp, err := c.HTTP().Post(c.sources[0]+cluster.ReportPath, "application/json", strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	defer resp.Body.Close() //nolint:errcheck // only the status counts
	return resp.StatusCode
}

// A healthy replica that reports only to a follower prevents a proposal on every node, even after a leader change and
// immediately after that follower has restarted. The proposal succeeds as soon as the replica has been upgraded.
func TestProposalChecksReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		leader := c.Leader()
		source, other := (leader+1)%3, (leader+2)%3
		cfg := c.replicaConfig(1, c.sources[source])
		stop := c.startReplica(cfg)
		for i := range c.nodes {
			c.wantRefusal(i, "replica1 at 127.0.2.1")
		}
		c.Stop(leader)
		c.wantRefusal(c.Leader(), "replica1 at 127.0.2.1")
		c.Start(leader)
		time.Sleep(2 * cluster.ReportInterval)

		c.Stop(source)
		c.Start(source)
		c.wantRefusal(source, "replica1 at 127.0.2.1")
		c.wantRefusal(other, "replica1 at 127.0.2.1")

		stop()
		cfg.Apps = []chain.App{c.two, c.one}
		c.startReplica(cfg)
		c.wantUpgrade()
	})
}

// A replica is still named right after the first of its sources has failed, and while it is briefly down itself. Once
// it has been gone for a minute, it no longer prevents a proposal.
func TestRemovedReplicaIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		stop := c.startReplica(c.replicaConfig(1, c.sources...))
		stop()
		c.Kill(0)
		c.wantRefusal(1, "replica1 at 127.0.2.1")
		c.Start(0)
		time.Sleep(time.Minute)
		c.wantUpgrade()
	})
}

// A member that is down hides the replicas that follow only that member. The proposal succeeds, but warns about them.
func TestProposalWarnsAboutSilentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		c.startReplica(c.replicaConfig(1, c.sources[2]))
		c.Stop(2)
		request := adminapi.UpgradeRequest{Version: "tally-2", Force: true}
		warnings, err := c.nodes[c.Leader()].Upgrades.RequestUpgrade(t.Context(), request)
		if want := "member " + c.cfgs[2].ID; err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], want) {
			t.Fatalf("the proposal returned %q, %v; want a warning about %s", warnings, err, want)
		}
		c.AwaitVersion("tally-2")
	})
}

// A replica relays the reports of the replicas that follow it.
func TestProposalChecksReplicasOfReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		relay := c.replicaConfig(1, c.sources...)
		relay.Apps = []chain.App{c.two, c.one}
		c.startReplica(relay)
		c.startReplica(c.replicaConfig(2, "http://"+relay.Sync.Listen))
		time.Sleep(cluster.ReportInterval)
		c.wantRefusal(c.Leader(), "replica2 at 127.0.2.2 (behind 127.0.2.1)")
	})
}

// A replica with more versions than fit in a report still reports the next version, even if it lists that version last.
func TestReportOmitsPassedVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		cfg := c.replicaConfig(1, c.sources...)
		cfg.Apps = []chain.App{c.one, c.two}
		for len(cfg.Apps) <= cluster.MaxReportedVersions {
			app := newTally("tally-1", 1) // has no migration, so it can follow any version
			app.Version = fmt.Sprint("tally-", len(cfg.Apps)+1)
			cfg.Apps = append(cfg.Apps, app)
		}
		c.startReplica(cfg)
		c.wantUpgrade()
		last := cfg.Apps[cluster.MaxReportedVersions]
		c.Stop(0)
		c.Install(0, last, c.two, c.one)
		c.Start(0)
		c.Leader()
		time.Sleep(2 * cluster.ReportInterval)
		request := adminapi.UpgradeRequest{Version: last.Version}
		if _, err := c.nodes[0].Upgrades.RequestUpgrade(t.Context(), request); err != nil {
			t.Errorf("the proposal of %s returned %v, want no error", last.Version, err)
		}
	})
}

// An automatic proposal only logs a warning. After the switch, the status names the replica that was left behind, but
// not a replica that is waiting for a future version.
func TestAutomaticProposalWarnsAboutReplicas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		c.startReplica(c.replicaConfig(1, c.sources...))
		c.report(`{"id":"observer","versions":["tally-3"]}`)
		leader := c.nodes[c.Leader()]
		leader.SetUpgradeTo("tally-2")
		c.AwaitVersion("tally-2")
		u, err := leader.UpgradeStatus(t.Context())
		if err != nil || len(u.OutdatedReplicas) != 1 || u.OutdatedReplicas[0].ID != "replica1" {
			t.Errorf("the status lists %+v, %v; want only replica1", u.OutdatedReplicas, err)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if !slices.ContainsFunc(c.warnings, func(line string) bool {
			return strings.Contains(line, "replica replica1 at 127.0.2.1 lacks version tally-2")
		}) {
			t.Errorf("no warning names the replica: %q", c.warnings)
		}
	})
}

// A forged report cannot delay a pending upgrade, not even when the operator repeats the proposal in order to force it.
func TestReportCannotDelayPendingUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		c.Stop(2) // keeps the proposal pending
		c.Leader()
		request := adminapi.UpgradeRequest{Version: "tally-2"}
		if _, err := c.nodes[0].Upgrades.RequestUpgrade(t.Context(), request); err != nil {
			t.Fatal(err)
		}
		c.report(`{"id":"forged","versions":["tally-1"]}`)
		request.Force = true
		if warnings, err := c.nodes[0].Upgrades.RequestUpgrade(t.Context(), request); err != nil || len(warnings) != 2 {
			t.Fatalf("the repeated proposal returned %q, %v; want warnings about the replica and the stopped member",
				warnings, err)
		}
		c.AwaitVersion("tally-2")
		if u, err := c.nodes[0].UpgradeStatus(t.Context()); err != nil || len(u.OutdatedReplicas) != 1 {
			t.Errorf("the status lists %+v, %v; want the switch before the report expires", u.OutdatedReplicas, err)
		}
	})
}

// An observer already has the newer binary, so it must not ask for it. A replica that an upgrade has left behind must.
func TestOnlyOutdatedReplicaAsksForNewerBinary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		for i, app := range []chain.App{c.one, c.two} {
			cfg := c.replicaConfig(i+1, c.sources...)
			cfg.Apps, cfg.Logger = []chain.App{app}, zerolog.New(c).Level(zerolog.WarnLevel)
			c.startReplica(cfg)
		}
		logged := func(text string) bool {
			time.Sleep(2 * cluster.ReportInterval)
			c.mu.Lock()
			defer c.mu.Unlock()
			return strings.Contains(strings.Join(c.warnings, ""), text)
		}
		const advice = "Install the newer binary"
		if !logged("is an observer") || logged(advice) {
			t.Error("before the switch: want the observer to log its state without asking for a newer binary")
		}
		c.Propose("tally-2")
		c.AwaitVersion("tally-2")
		if !logged(advice) {
			t.Error("after the switch: want the outdated replica to ask for a newer binary")
		}
	})
}

func TestMalformedReportsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newReplicatedCluster(t)
		for _, body := range []string{
			`{"id":"a\u001b[2J","versions":["tally-1"]}`,
			`{"id":"a","versions":["run this command"]}`,
			`{"id":"a","versions":["tally-1"],"addr":"::1%run this command"}`,
			`{"id":"a","versions":[` + strings.Repeat(`"v",`, cluster.MaxReportedVersions) + `"v"]}`,
		} {
			if status := c.report(body); status != http.StatusBadRequest {
				t.Errorf("%s: status %d, want 400", body, status)
			}
		}
		c.wantUpgrade()
	})
}
