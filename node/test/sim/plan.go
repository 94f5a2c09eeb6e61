package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// Plan describes a run: the cluster, its clients, and each fault with its time. It is generated from the seed. The
// faults are independent of each other, so a failed run can be repeated with any subset of them.
type Plan struct {
	Nodes    int
	Replicas int
	Bridge   bool          // there is an external chain, and the replicas operate the bridge
	Attacker bool          // the operator keeps backups, and an attacker copies revoked nodes' files
	Dated    bool          // the application's results depend on the date
	Diverges bool          // single machines can be made to compute wrong results, or to execute slowly
	Distance time.Duration // network delay between machines, from one rack to several sites
	Drift    int64         // maximum clock drift, in parts per million
	Away     time.Duration // maximum downtime of a node
	Sync     time.Duration // maximum fsync latency on a slow disk
	Down     int           // maximum number of nodes that single-node faults take down together
	Rate     float64       // operations per second that the clients attempt
	For      time.Duration // length of the period in which faults are injected
	Faults   []Fault       // sorted by time

	// Retention is the processors' retention period, or 0 for forever. A plan that sets it cannot contain a bridge or
	// a recovery, which need the old blocks.
	Retention time.Duration
	// SlowBackfill makes snapshot installs frequent, and backfills slower than the interval between faults.
	SlowBackfill bool
}

// Fault is one scheduled fault in a [Plan].
type Fault struct {
	ID    int // assigned in order of generation, starting at 1
	At    time.Duration
	Kind  string
	On    int           // index of the target machine (replicas come last), or atLeader
	Other int           // offset from the target to a second machine
	For   time.Duration // duration, for faults that have one
	Force float64       // intensity from 0 to 1; the meaning depends on Kind
}

// atLeader is the value of Fault.On that targets whichever machine is the leader when the fault starts.
const atLeader = -1

// RandomPlan generates the plan for a seed, with faults spread over the duration d. Each plan uses only a random subset
// of the fault kinds, because runs that mixed all kinds would all look alike. The kinds listed in without are
// excluded.
func RandomPlan(seed uint64, d time.Duration, without ...string) *Plan {
	rng := rand.New(rand.NewPCG(seed, 3))
	p := &Plan{
		Nodes: oneOf(rng, 3, 3, 3, 5), Replicas: oneOf(rng, 0, 0, 1), Distance: between(rng, 0, 20*time.Millisecond),
		Drift: oneOf(rng, int64(0), 100, 9000),
		Away:  oneOf(rng, 2*time.Second, 5*time.Second, 20*time.Second),
		Sync:  oneOf(rng, 10*time.Millisecond, 200*time.Millisecond, 3*time.Second), For: d,
	}
	p.Down = oneOf(rng, 1, 1, p.Nodes/2, p.Nodes)
	if p.Bridge = oneOf(rng, false, false, false, true) && newExternalChain != nil; p.Bridge {
		p.Replicas = bridgeParties
	}
	kinds := slices.DeleteFunc(slices.Clone(faultKinds), func(k faultKind) bool {
		return slices.Contains(without, k.name)
	})
	if p.Bridge {
		kinds = append(kinds, bridgeKinds...)
	}
	total, weights := 0, make([]int, len(kinds))
	for i, k := range kinds {
		weights[i] = oneOf(rng, k.weights...)
		total += weights[i]
	}
	every := oneOf(rng, time.Second, 2*time.Second, 5*time.Second)
	for at := between(rng, 0, every); at < d && total > 0; at += between(rng, 0, every) {
		pick, i := rng.IntN(total), 0
		for pick >= weights[i] {
			pick -= weights[i]
			i++
		}
		p.add(rng, &kinds[i], at)
	}
	p.Rate = oneOf(rng, 5.0, 5, 10, 10, 20, 60)
	p.SlowBackfill = rng.IntN(3) == 0
	return p
}

// maybeCrowd changes a quarter of the plans: it moves the machines into one site, and adds a small burst of payments
// about once a second. A leader builds blocks early only if the round trip is short and several transactions are ready,
// which [RandomPlan] rarely combines.
func (p *Plan) maybeCrowd(seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 11))
	if rng.IntN(4) > 0 {
		return
	}
	p.Distance /= 10
	for at := between(rng, 0, time.Second); at < p.For; at += between(rng, 0, 2*time.Second) {
		p.Faults = append(p.Faults, Fault{ID: len(p.Faults) + 1, At: at, Kind: "burst", Force: rng.Float64() / 5})
	}
	slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
}

// RandomOperatorPlan generates a short plan of manual operations: one or two recoveries or other operator actions, each
// right after an ordinary fault, and up to two processor key rotations at random times. Half of the plans end with an
// operator who does what the verdict allows.
func RandomOperatorPlan(seed uint64) *Plan {
	rng := rand.New(rand.NewPCG(seed, 4))
	p := &Plan{
		Nodes: oneOf(rng, 3, 3, 3, 5), Replicas: oneOf(rng, 0, 0, 1), Distance: between(rng, 0, 20*time.Millisecond),
		Away: 2 * time.Second, Sync: 200 * time.Millisecond, Down: 1, Rate: oneOf(rng, 5.0, 10, 20),
	}
	var ordinary, acts []faultKind
	for _, k := range faultKinds {
		if slices.Contains(operatorKinds, k.name) {
			acts = append(acts, slices.Repeat([]faultKind{k}, 5)...)
		} else {
			ordinary = append(ordinary, k)
		}
	}
	acts = append(acts, weighted(recoveryKinds)...)
	for range oneOf(rng, 1, 1, 2) {
		for _, kinds := range [][]faultKind{ordinary, acts} {
			p.For += between(rng, 0, time.Second)
			p.add(rng, &kinds[rng.IntN(len(kinds))], p.For)
		}
	}
	for range rng.IntN(3) {
		p.add(rng, &keyKinds[rng.IntN(len(keyKinds))], between(rng, 0, p.For+time.Second))
	}
	slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	p.For += 2 * time.Second
	if rng.IntN(2) == 0 {
		p.add(rng, &verdictKind, p.For)
	}
	return p
}

// RandomAttackerPlan generates a short plan of consecutive operator actions: a node key revocation, followed by two to
// four further revocations, rotations, restores or recoveries. Some actions come right after an ordinary fault, and
// most are followed by an attack that uses stolen files.
func RandomAttackerPlan(seed uint64) *Plan {
	rng := rand.New(rand.NewPCG(seed, 6))
	p := &Plan{
		Nodes: oneOf(rng, 3, 3, 3, 3, 3, 3, 3, 5), Distance: between(rng, 0, 10*time.Millisecond), Attacker: true,
		Away: time.Second, Sync: 200 * time.Millisecond, Down: 1, Rate: 2, For: time.Second,
	}
	draw := func(kinds []faultKind) {
		p.For += between(rng, 0, 300*time.Millisecond)
		p.add(rng, &kinds[rng.IntN(len(kinds))], p.For)
	}
	acts := slices.Concat(weighted(revocationKinds, backupKinds, disasterKinds), keyKinds, keyKinds,
		kindsNamed("recover", "recover-beside-old", "remove"))
	draw(revocationKinds)
	for range 2 + rng.IntN(3) {
		if rng.IntN(3) == 0 {
			draw(kindsNamed("kill", "power", "power-all", "stop", "cut", "transfer", "emptied-disk"))
		}
		draw(acts)
		if rng.IntN(3) > 0 {
			draw(weighted(attackerKinds))
		}
	}
	p.For += time.Second
	return p
}

// weighted concatenates the lists, repeating each kind according to its first weight, so that a uniform pick from the
// result is a weighted pick.
func weighted(lists ...[]faultKind) (all []faultKind) {
	for _, k := range slices.Concat(lists...) {
		all = append(all, slices.Repeat([]faultKind{k}, k.weights[0])...)
	}
	return all
}

func kindsNamed(names ...string) []faultKind {
	return slices.DeleteFunc(allKinds(), func(k faultKind) bool { return !slices.Contains(names, k.name) })
}

// add appends a fault of kind k at the given time, with a random target, duration and force.
func (p *Plan) add(rng *rand.Rand, k *faultKind, at time.Duration) {
	f := Fault{
		ID: len(p.Faults) + 1, At: at, Kind: k.name, On: rng.IntN(p.Nodes + p.Replicas), Other: 1 + rng.IntN(p.Nodes-1),
		For: between(rng, k.shortest, max(k.longest, k.shortest+1)), Force: rng.Float64(),
	}
	if rng.IntN(3) == 0 {
		f.On = atLeader
	}
	p.Faults = append(p.Faults, f)
}

func oneOf[T any](rng *rand.Rand, of ...T) T { return of[rng.IntN(len(of))] }

func between(rng *rand.Rand, least, most time.Duration) time.Duration {
	return least + time.Duration(rng.Int64N(int64(most-least)))
}

// Keep removes all faults except those with the given IDs.
func (p *Plan) Keep(ids []int) {
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool { return !slices.Contains(ids, f.ID) })
}

// String describes the plan in one line.
func (p *Plan) String() string {
	var b strings.Builder
	if p.Bridge {
		b.WriteString("a bridge, ")
	}
	if p.Retention > 0 {
		fmt.Fprintf(&b, "a retention period of %v, ", p.Retention)
	}
	if p.SlowBackfill {
		b.WriteString("slow backfills, ")
	}
	if p.Dated {
		b.WriteString("an application that reads the date, ")
	}
	fmt.Fprintf(&b,
		"%d nodes, %d replicas, %v apart, clocks within %d ppm, up to %d down for %v, fsyncs up to %v, %v operations "+
			"a second, %d faults:",
		p.Nodes, p.Replicas, p.Distance.Round(time.Microsecond), p.Drift, p.Down, p.Away, p.Sync, p.Rate, len(p.Faults))
	for _, k := range allKinds() {
		n := 0
		for _, f := range p.Faults {
			if f.Kind == k.name {
				n++
			}
		}
		if n > 0 {
			fmt.Fprintf(&b, " %s=%d", k.name, n)
		}
	}
	return b.String()
}

// String describes the fault.
func (f Fault) String() string {
	on := "the leader"
	if f.On != atLeader {
		on = fmt.Sprintf("machine %d", f.On+1)
	}
	return fmt.Sprintf("fault %d after %v: %s at %s (other machine +%d, for %v, force %.2f)",
		f.ID, f.At.Round(time.Millisecond), f.Kind, on, f.Other, f.For.Round(time.Millisecond), f.Force)
}
