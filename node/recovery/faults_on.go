//go:build faults

package recovery

import "slices"

// faults are the rules that were switched off.
type faults []string

func (f faults) broken(rule string) bool { return slices.Contains(f, rule) }

// Break switches rules off for a negative test. Present only in builds with the tag `faults`.
func (c *Config) Break(rules ...string) { c.faults = append(c.faults, rules...) }

// Break is [Config.Break] for an agent that does not run yet.
func (a *Agent) Break(rules ...string) { a.cfg.Break(rules...) }
