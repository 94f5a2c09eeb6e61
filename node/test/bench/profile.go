package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/google/pprof/profile"

	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// profiledFrom is the minimum number of transfers in flight for a load to be profiled.
const profiledFrom = 512

// activity is a row in the CPU time breakdown. A function belongs to it if the function's name contains one of the
// strings in texts.
type activity struct {
	name  string
	texts []string
}

// cpuCategories lists the categories of CPU time. A sample counts towards the first category that matches a function on
// its stack.
var cpuCategories = []activity{
	{"garbage collection", []string{"runtime.gcBgMarkWorker", "runtime.gcAssistAlloc", "runtime.bgsweep"}},
	{"signatures", []string{"block.(*Verifier)", "curve25519-voi"}},
	{"journal", []string{"blockstore.(*journal)"}},
	{"Pebble: flushes and compactions", []string{".(*DB).compact", ".(*DB).flush", "sstable.(*RawColumnWriter)"}},
	{"state checkpoints and pruning", []string{"execution.(*checkpointer)"}},
	{"Pebble: reads", []string{".(*DB).Get", "pebble/v2.(*Iterator)"}},
	{"Pebble: other", []string{"cockroachdb/pebble", "baton/blockstore."}},
	{"hashing and the state tree", []string{"sha256", "merkle."}},
	{"decoding and execution", []string{"node/chain.", "node/chain/statemachine"}},
	{"pool and waiting clients", []string{
		"node/internal/submit.", "node/internal/execution/mempool.",
		"execution.(*txPool)",
	}},
	{"HTTP", []string{"net/http."}},
	{"network between nodes", []string{"node/internal/transport/peer.", "node/internal/transport/peerapi."}},
	{"scheduler", []string{"runtime.mcall", "runtime.schedule", "runtime.mstart", "runtime.morestack"}},
	{"other", []string{""}},
}

// cpuProfile is the breakdown of CPU time under one load.
type cpuProfile struct {
	Shape    load.Shape `json:"shape"`
	Leader   nodeTime   `json:"leader"`
	Follower nodeTime   `json:"follower"` // the mean of the two followers
}

// nodeTime is one node's CPU time, in microseconds per transaction that the cluster commits.
type nodeTime struct {
	Total float64            `json:"total_us"`
	Uses  map[string]float64 `json:"uses_us"`
}

// profileAll profiles the nodes of s under each large load. The profiles supply only the proportions. The totals come
// from the ordinary rounds, which ran without a profiler.
func (r *report) profileAll(ctx context.Context, o options, s *system, shapes []load.Shape, gen *generator) error {
	for _, shape := range shapes {
		if o.profile < time.Second || shape.Clients*shape.PerRequest() < profiledFrom {
			continue
		}
		fmt.Fprintf(os.Stderr, "\rprofile of %v clients        ", shape)
		st, err := s.await(ctx, true)
		if err != nil {
			return err
		}
		profiles := make([]*profile.Profile, nodes)
		errs := make([]error, nodes)
		var wg sync.WaitGroup
		for i, n := range s.Nodes {
			wg.Go(func() { profiles[i], errs[i] = profileUnderLoad(ctx, n, st.height, o.profile) })
		}
		o.measure, o.checkpoints = o.profile, 0
		res, err := r.window(ctx, o, s, shape, gen)
		wg.Wait()
		if err := errors.Join(err, errors.Join(errs...)); err != nil {
			return err
		}
		r.Problems = append(r.Problems, res.Errors...)
		k := st.leader.Index
		runs := r.runs(s.name, shape)
		r.Profiles = append(r.Profiles, &cpuProfile{
			Shape:    shape,
			Leader:   splitCPUTime(median(values(runs, leaderUs)), profiles[k]),
			Follower: splitCPUTime(median(values(runs, followerUs)), slices.Concat(profiles[:k], profiles[k+1:])...),
		})
	}
	return nil
}

// profileUnderLoad waits until the node's height exceeds above, which shows that the load has started, and then takes a
// CPU profile.
func profileUnderLoad(ctx context.Context, n *localnet.Node, above uint64, d time.Duration) (*profile.Profile, error) {
	if err := localnet.Await(ctx, startTimeout, "the load", func() (bool, error) {
		st, err := status(ctx, n)
		return uint64(st.Height) > above, err
	}); err != nil {
		return nil, err
	}
	client := admin.NewHTTPClient(n.Data)
	defer client.CloseIdleConnections()
	url := fmt.Sprint("http://admin", admin.PathProfile, "profile?seconds=", int(d.Seconds()))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	p, err := profile.Parse(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("profile of %s, %s: %w", n.ID, resp.Status, err)
	}
	return p, nil
}

// splitCPUTime splits a total CPU time into categories, in proportion to the samples in the profiles.
func splitCPUTime(total float64, profiles ...*profile.Profile) nodeTime {
	t := nodeTime{Total: total, Uses: map[string]float64{}}
	var samples []*profile.Sample
	var count int64
	for _, p := range profiles {
		samples = append(samples, p.Sample...)
	}
	for _, s := range samples {
		count += s.Value[0]
	}
	for _, s := range samples {
		var stack []string
		for _, location := range s.Location {
			for _, line := range location.Line {
				stack = append(stack, line.Function.Name)
			}
		}
		names := strings.Join(stack, "\n")
		share := total * float64(s.Value[0]) / float64(count)
		t.Uses[categoryOf(names)] += share
	}
	return t
}

// categoryOf returns the name of the first category that matches one of the functions, or "" if none does.
func categoryOf(functions string) string {
	for _, a := range cpuCategories {
		if slices.ContainsFunc(a.texts, func(text string) bool { return strings.Contains(functions, text) }) {
			return a.name
		}
	}
	return ""
}

func printProfiles(out io.Writer, system string, profiles []*cpuProfile) {
	if len(profiles) == 0 {
		return
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	row := func(name string, value func(nodeTime) float64) {
		fmt.Fprint(w, name, "\t")
		for _, p := range profiles {
			fmt.Fprintf(w, "%.1f\t%.1f\t", value(p.Leader), value(p.Follower))
		}
		fmt.Fprintln(w)
	}
	fmt.Fprintf(w, "\nCPU us/tx of %s\t", system)
	for _, p := range profiles {
		fmt.Fprintf(w, "%v: leader\tfollower\t", p.Shape)
	}
	fmt.Fprintln(w)
	for _, use := range cpuCategories {
		row(use.name, func(t nodeTime) float64 { return t.Uses[use.name] })
	}
	row("all", func(t nodeTime) float64 { return t.Total })
	_ = w.Flush() // stdout
}
