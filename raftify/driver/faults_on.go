//go:build faults

package driver

import "slices"

// faults are the rules that are switched off.
type faults []Fault

func (f faults) broken(rule Fault) bool { return slices.Contains(f, rule) }
