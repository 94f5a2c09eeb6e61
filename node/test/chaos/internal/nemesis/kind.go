package nemesis

import (
	"context"
	"math/rand/v2"
	"slices"
)

// Class is a group of fault kinds.
type Class string

// The classes of faults.
const (
	Network Class = "network"
	Process Class = "process"
	Disk    Class = "disk"
	Clock   Class = "clock"
	Members Class = "members"
)

// healOrder determines which of two overlapping faults is healed first. The lower value goes first, and ties are broken
// randomly.
type healOrder int

const (
	healAnyTime   healOrder = iota
	healAfterExit           // Heal waits for a node to exit, which happens only once it has a block to write
	healByCommand           // Heal runs an admin command, which requires a working cluster
)

// Active is a fault that is in effect.
type Active struct {
	Targets []string
	Detail  string
	// Rejected is set if the cluster rejected the operator's command, or if its outcome is unknown. Heal undoes the
	// command anyway. The fault does not count as injected.
	Rejected bool
	// Heal ends the fault. It is called once.
	Heal func(ctx context.Context) error

	order healOrder
}

// Kind is one kind of fault.
type Kind struct {
	Name  string
	Class Class
	// Text describes the fault in one line for operators.
	Text string
	// MinNodes is the size of the smallest cluster in which the fault is possible.
	MinNodes int
	// Exclusive is set if no other fault may be injected at the same time.
	Exclusive bool
	// Short is set if the fault is included in --short runs.
	Short bool
	// Momentary is set if the fault ends by itself.
	Momentary bool
	// Expect is what the cluster must do while this is the only fault.
	Expect Expectation

	needs  func(ctx context.Context, w *World) bool
	inject func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error)
}

// Kinds returns all kinds of faults in a fixed order.
func Kinds() []Kind {
	return slices.Concat(networkKinds(), processKinds(), diskKinds(), faultyDiskKinds(), clockKinds(), memberKinds(),
		keyKinds(), degradedKinds(), toleratedKinds())
}

// Possible returns the kinds of faults that can be injected into this cluster. If short is set, it returns only the
// kinds marked Short.
func Possible(ctx context.Context, w *World, short bool) []Kind {
	var out []Kind
	for _, k := range Kinds() {
		if len(w.Cluster.Nodes) >= k.MinNodes && (!short || k.Short) && (k.needs == nil || k.needs(ctx, w)) {
			out = append(out, k)
		}
	}
	return out
}
