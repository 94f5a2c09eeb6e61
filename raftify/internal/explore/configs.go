package explore

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

func removals(ids ...core.NodeID) (out []core.Change) {
	for _, id := range ids {
		out = append(out, core.Change{Kind: core.ChangeRemove, Member: core.Member{ID: id}})
	}
	return out
}

// leases returns the time model for checking leases after node 1 has been elected, with the given clock rates. Its
// five steps outlast the lease. With clocks at their extreme rates, the fourth step is where the lease expires and the
// other nodes start to grant votes again.
func leases(rates ...float64) *Timed {
	return &Timed{Quantum: 200 * time.Millisecond, Steps: 5, Rates: rates}
}

// leasesFor is like leases, with the given number of steps, a slow clock on node 1 and fast clocks on the other nodes.
func leasesFor(steps int) *Timed {
	t := leases(0.75, 1.25, 1.25)
	t.Steps = steps
	return t
}

// leasesAlike is like leases, but without clock drift. It has six steps, because the first follower campaigns at the
// sixth.
func leasesAlike() *Timed {
	t := leases(1, 1, 1)
	t.Steps = 6
	return t
}

// refused is like leases, but connections to the leader can be refused at any time, and the shortened lease expires at
// the third step.
func refused(steps int, rates ...float64) *Timed {
	t := leases(rates...)
	t.Steps = steps
	t.Refused = true
	return t
}

// Configs returns the explorations that every change must pass. Each of them runs to completion.
func Configs() []Config {
	return []Config{
		{Name: "two terms", Nodes: 3, MaxTerm: 2},
		{Name: "one term, one crash", Nodes: 3, MaxTerm: 1, Crashes: 1, StepDowns: true},
		{Name: "one term, pre-votes as they are", Nodes: 3, MaxTerm: 1, PreVotes: true, Rounds: 1},
		{Name: "one term, a voter removed", Nodes: 3, MaxTerm: 1, Reconfigs: 1, Changes: removals("1", "2", "3")},
		{Name: "second term, a transfer", Nodes: 3, MaxTerm: 2, Elected: true, Transfers: 1},
		{Name: "leases", Nodes: 3, MaxTerm: 2, Elected: true, Timed: leases(0.75, 1.25, 1.25)},
		{Name: "leases, clocks alike", Nodes: 3, MaxTerm: 2, Elected: true, Timed: leasesAlike()},
		{Name: "leases, connections refused", Nodes: 3, MaxTerm: 2, Elected: true, Timed: refused(4, 0.75, 1.25, 1.25)},
		{
			Name: "leases, a crash of a follower", Nodes: 3, MaxTerm: 2, Elected: true, Crashes: 1, CrashOnly: "2",
			InFlight: 1, Timed: leasesFor(5),
		},
		{Name: "leases, a transfer", Nodes: 3, MaxTerm: 2, Elected: true, Transfers: 1, Timed: leasesFor(2)},
		{Name: "second term, a crash of the leader", Nodes: 3, MaxTerm: 2, Elected: true, Crashes: 1, CrashOnly: "1"},
		{
			Name: "second term, a crash of a follower", Nodes: 3, MaxTerm: 2, Elected: true, Crashes: 1, CrashOnly: "2",
			InFlight: 2,
		},
		{
			Name: "second term, a voter removed", Nodes: 3, MaxTerm: 2, Elected: true, Reconfigs: 1,
			Changes: removals("1", "2", "3"),
		},
		{Name: "one term, two voters removed", Nodes: 3, MaxTerm: 1, Reconfigs: 2, Changes: removals("1", "2", "3")},
		{Name: "second term, the register", Nodes: 3, MaxTerm: 2, Elected: true, Registers: 1},
	}
}

// Deep returns larger explorations that take minutes to hours and gigabytes of memory, and may hit the state limit.
func Deep() []Config {
	return []Config{
		{Name: "two terms, a crash", Nodes: 3, MaxTerm: 2, Crashes: 1, CrashOnly: "1", InFlight: 2},
		{Name: "two terms, a voter removed", Nodes: 3, MaxTerm: 2, Reconfigs: 1, Changes: removals("1", "2", "3")},
		{Name: "second term, a disk replaced", Nodes: 3, MaxTerm: 2, Elected: true, Wipes: 1},
		{Name: "one term, a disk replaced", Nodes: 3, MaxTerm: 1, Wipes: 1},
		{Name: "leases, a transfer, longer", Nodes: 3, MaxTerm: 2, Elected: true, Transfers: 1, Timed: leasesFor(5)},
		{
			Name: "leases, a crash anywhere", Nodes: 3, MaxTerm: 2, Elected: true, Crashes: 1,
			Timed: leases(0.75, 1.25, 1.25),
		},
		{Name: "second term, the register changed twice", Nodes: 3, MaxTerm: 2, Elected: true, Registers: 2},
		{
			Name: "second term, the register, a crash of a follower", Nodes: 3, MaxTerm: 2, Elected: true, Registers: 1,
			Crashes: 1, CrashOnly: "2", InFlight: 1,
		},
		{Name: "three terms", Nodes: 3, MaxTerm: 3},
	}
}
