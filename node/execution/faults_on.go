//go:build faults

package execution

import "slices"

// faults are the rules that were switched off.
type faults []Fault

func (f faults) broken(rule Fault) bool { return slices.Contains(f, rule) }

// Break switches rules off for a negative test, before Run. Present only in builds with the tag `faults`.
func (e *Engine) Break(rules ...Fault) {
	e.cfg.faults = append(e.cfg.faults, rules...)
	e.states.faults = e.cfg.faults
}

// CheckpointWaits reports whether a state waits because the previous state is still being written. Present only in
// builds with the tag `faults`.
func (e *Engine) CheckpointWaits() bool { return len(e.checkpointer.todo) > 0 }
