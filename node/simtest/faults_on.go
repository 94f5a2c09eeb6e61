//go:build faults

package simtest

// breakRules switches the rules of Options.Break off.
func (c *cluster) breakRules(n interface{ Break(rules ...string) }) { n.Break(c.breaks...) }
