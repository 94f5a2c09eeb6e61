//go:build !faults

package simtest

// breakRules needs the build tag `faults`.
func (c *cluster) breakRules(any) {}
