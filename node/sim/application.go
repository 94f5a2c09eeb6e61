package sim

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// Application is an application that runs in the place of this package's own, for package apptest.
type Application struct {
	// Genesis has the first version, and the public key of Processor.
	Genesis   *chain.Genesis
	Processor ed25519.PrivateKey
	// Versions begins with that of the genesis. Each fault "upgrade" switches to the next one.
	Versions []chain.App
}

// Send is the kind of a step in which a client sends something. The caller of [AppRun.Inject] carries it out.
const Send = "send"

// timePasses is a kind that only the plans of DrawAppPlan have. Deadlines pass without the cost of a long run.
var timePasses = faultKind{name: "time-passes", inject: func(c *cluster, f *Fault, _, _ *machine) {
	for _, m := range c.all() {
		m.moveClock(f.passedTime())
	}
}}

// passedTime returns between a second and two days. Each order of magnitude is equally likely.
func (f *Fault) passedTime() time.Duration {
	return time.Duration(math.Pow((48*time.Hour).Seconds(), f.Force)) * time.Second
}

// appFaults describes the kinds of faults in the plans of DrawAppPlan. The argument is the machine.
var appFaults = map[string]string{
	"kill":          "%s is killed",
	"stop":          "%s is stopped",
	"power":         "%s loses its power",
	"power-all":     "%.0sall machines lose their power",
	"freeze":        "%s freezes",
	"isolate":       "%s is cut off",
	"transfer":      "%s gets the leadership",
	"full-disk":     "the disk of %s is full",
	"emptied-disk":  "%s gets an empty disk",
	restoredDisk:    "%s is restored from a stale copy",
	"upgrade":       "%.0sthe next version is installed and proposed",
	timePasses.name: "%.0stime passes",
}

// DrawAppPlan returns a plan of ten seconds with a number of steps [Send]. It has a killed leader, a full disk, a
// restore, the upgrades, jumps in time, and some more faults.
func DrawAppPlan(seed uint64, sends, upgrades int) *Plan {
	rng := rand.New(rand.NewPCG(seed, 5))
	p := &Plan{
		Nodes: 3, Distance: between(rng, 0, 5*time.Millisecond), Away: time.Second, Down: 1, For: 10 * time.Second,
	}
	kinds := allKinds()
	add := func(name string, from, to time.Duration) *Fault {
		k := kinds[slices.IndexFunc(kinds, func(k faultKind) bool { return k.name == name })]
		k.longest = min(k.longest, time.Second)
		p.add(rng, &k, between(rng, from, to))
		return &p.Faults[len(p.Faults)-1]
	}
	add("kill", 0, p.For).On = atLeader
	for _, name := range []string{"full-disk", restoredDisk, timePasses.name, timePasses.name, timePasses.name} {
		if f := add(name, 0, p.For); name == timePasses.name {
			f.On = 0 // it also happens while no node leads
		}
	}
	for range 4 {
		add(oneOf(rng, "kill", "stop", "power", "power-all", "freeze", "isolate", "transfer", "emptied-disk"), 0, p.For)
	}
	for i := range upgrades {
		share := p.For / time.Duration(upgrades)
		f := add("upgrade", time.Duration(i)*share+share/10, time.Duration(i)*share+share/2)
		f.On = 0
		f.For /= 4
	}
	at := time.Duration(0)
	for range sends {
		if rng.IntN(3) > 0 { // the others come at the same instant, and often share a block
			at = between(rng, 0, p.For)
		}
		p.add(rng, &faultKind{name: Send}, at)
	}
	slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	for i := range p.Faults {
		p.Faults[i].ID = i + 1
	}
	return p
}

// AppRun is a cluster with an [Application] and without clients, in a bubble of testing/synctest. It is for one
// goroutine.
type AppRun struct{ c *cluster }

// StartApp starts the nodes of o.Plan with o.App, and waits for a leader. Call Stop in the end.
func StartApp(o Options) (*AppRun, error) {
	c, err := newCluster(o, nil)
	if err != nil {
		return nil, err
	}
	c.startAll()
	c.await("a node leads", func() bool { return c.leader() != nil || len(c.problemList()) > 0 })
	return &AppRun{c}, nil
}

// URLs returns the addresses of the nodes' APIs.
func (r *AppRun) URLs() []string { return r.c.urls() }

// HTTP returns a client on the simulated network.
func (r *AppRun) HTTP() *http.Client { return r.c.http }

// Problems returns what has gone wrong with the cluster so far.
func (r *AppRun) Problems() []string { return r.c.problemList() }

// Inject injects the fault with this index in the plan, and describes it for people. Some faults take virtual time.
func (r *AppRun) Inject(i int) string {
	f := &r.c.plan.Faults[i]
	if f.Kind == "upgrade" { // the one before may not have ended
		r.c.until(recoveryLimit, func() bool { return !r.c.upgrading.Load() })
	}
	leader := r.c.leader()
	m := r.c.inject(i)
	if m == nil {
		return "no node leads, so a fault for the leader is left out"
	}
	who := m.id
	if m == leader {
		who += " (the leader)"
	}
	text := fmt.Sprintf(appFaults[f.Kind], who)
	switch f.Kind {
	case timePasses.name:
		text += fmt.Sprintf(": all clocks go ahead by %v", f.passedTime())
	case "freeze", "isolate", "full-disk":
		text += fmt.Sprintf(" for %v", f.For.Round(time.Millisecond))
	}
	return text
}

// Settle waits until all faults have ended, and all nodes have the blocks that one of them had then. It returns the
// height of the newest of these.
func (r *AppRun) Settle() (newest block.Height) {
	c := r.c
	c.until(time.Hour, func() bool { return c.active.Load() == 0 })
	c.await("all nodes are ready, and have the same blocks", func() bool {
		if !allReady(c.all()) {
			return false
		}
		var heights []block.Height
		for _, m := range c.all() {
			if s := m.server(); s != nil {
				heights = append(heights, s.Latest(context.Background()))
			}
		}
		if len(heights) < len(c.all()) {
			return false
		}
		newest = cmp.Or(newest, slices.Max(heights))
		return slices.Min(heights) >= newest
	})
	return newest
}

// Stop waits for the end of the faults, and kills all nodes. A node whose disk has failed leaves goroutines.
func (r *AppRun) Stop() {
	r.c.until(time.Hour, func() bool { return r.c.active.Load() == 0 })
	for _, m := range r.c.all() {
		m.kill(false)
	}
	r.c.http.CloseIdleConnections()
	<-time.After(quiet)
}

func (c *cluster) problemList() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.problems)
}

// version returns the application after a number of upgrades.
func (c *cluster) version(upgrades int) chain.App {
	if c.app != nil {
		return c.app.Versions[upgrades]
	}
	a := newApp(upgrades + 1)
	if c.plan.Dated {
		return datedApp{a, &c.calendar}
	}
	return a
}
