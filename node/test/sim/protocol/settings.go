package protocol

import (
	"time"

	"github.com/baton-ha/baton/raftify/core"
)

// settings holds the parameters of one run, which are generated from its seed. Loss and duplication rates are per
// packet.
type settings struct {
	nodes    int
	voters   int              // initial number of voters; 0 means all nodes
	members  *core.Membership // nil means that the configuration does not change
	inflight int              // limit of proposed but uncommitted blocks
	keep     int              // number of blocks that the chain keeps in memory
	batch    int              // blocks in one response to Fetch
	blockTxs int
	clients  int
	window   int           // limit of a client's pending transactions
	think    time.Duration // mean pause between a client's transactions
	reads    time.Duration // mean pause between a client's reads; 0 means no reads
	quiet    bool          // clients submit nothing new
	refusals bool          // the host of a stopped process refuses connections (R23b)
	restore  bool          // one node starts from a backup

	fsync, exec, delay time.Duration // mean durations
	loss, dup, spike   float64
	late               int  // maximum extra delay of a late packet, in election timeouts
	drift              bool // the clocks drift within Timing.Drift

	every        time.Duration // mean time between two faults
	length       time.Duration // mean duration of a fault
	faults       []fault
	chaos        time.Duration // duration of the phase with faults
	snapshotTime time.Duration // mean duration of a snapshot transfer
	// fitness enables changes of the nodes' fitness to lead.
	fitness bool
	program program // initial ledger versions on all nodes; 0 means both
}

// faultFree returns settings without random faults, for use by scripted schedules.
func faultFree(nodes int) settings {
	return settings{
		nodes: nodes, inflight: 8, keep: 16, batch: 8, blockTxs: 4, clients: 2, window: 2, think: 20 * ms, reads: 0,
		fsync: ms / 2, exec: ms / 5, delay: ms / 2, late: 4,
	}
}

func (s *sim) randomize() {
	r := s.rng
	pick := func(v ...float64) float64 { return v[r.IntN(len(v))] }
	d := func(v ...float64) time.Duration { return time.Duration(pick(v...) * float64(ms)) }
	s.set = settings{
		nodes: 3, inflight: 1 << r.IntN(5), keep: 1 << r.IntN(6), batch: 1 << r.IntN(6), blockTxs: 1 + r.IntN(4),
		clients: 1 + r.IntN(4), window: 1 + r.IntN(4), think: d(5, 20, 60), reads: d(60, 150, 400),
		fsync: d(.2, 1, 5, 20), exec: d(.1, .5, 3), delay: d(.2, 1, 5, 20),
		loss: pick(0, 0, .01, .05, .2), dup: pick(0, .01, .1), spike: pick(0, 0, .003, .02),
		late: 4, drift: r.IntN(3) > 0, every: d(100, 300, 700), length: d(50, 250, 700), chaos: d(2500, 4000, 6000),
	}
	if r.IntN(3) == 0 {
		s.set.nodes = 5
	}
	for f := range faultEnd {
		if r.IntN(2) == 0 {
			s.set.faults = append(s.set.faults, f)
		}
	}
	s.randomizeFeatures()
}

// randomizeFeatures randomly enables the optional features of a run, along with the faults that exercise them.
func (s *sim) randomizeFeatures() {
	r := s.rng
	set := &s.set
	has := func(share float64, faults ...fault) bool {
		if !r.Chance(share) {
			return false
		}
		set.faults = append(set.faults, faults...)
		return true
	}
	if has(0.4, faultWipe, faultMember, faultMember, faultHide) { // membership changes
		set.voters = set.nodes
		set.nodes += r.IntN(3)
		set.members = &core.Membership{MaxVoters: 3 + r.IntN(3)}
		if r.Chance(0.5) {
			set.members.DemoteAfter = time.Duration(4+r.IntN(8)) * s.tm.MinElection
		}
		set.restore = has(0.5) // restored disk
	}
	has(1.0/3, faultKill, faultNotice) // supervisors
	has(0.25, faultRot, faultRot)      // disk corruption
	if has(1.0/3, faultRefused) {      // short leases
		set.refusals = true
		s.tm.Lease = r.Between(3*s.tm.Heartbeat, s.tm.MinElection)
	}
	if has(1.0/3, faultPrune, faultPrune, faultSnapshot) { // snapshots
		set.snapshotTime = []time.Duration{5 * ms, 50 * ms, 300 * ms}[r.IntN(3)]
	}
	set.fitness = has(1.0/3, faultFitness, faultFitness) // fitness changes
	if set.spike > 0 && has(1.0/3) {                     // very late packets
		set.late = 40
	}
	if has(0.25, faultProgram, faultProgram, faultProgram) { // upgrades
		set.program = oldProgram
		s.switchAt = set.chaos / 4 * time.Duration(r.IntN(4))
	}
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}
