package sim

import (
	"regexp"
	"slices"
	"sync"
	"testing"
)

// coverageSeeds is the number of seeds that must reach every expected event. The rarest event occurs in about one of
// 20 seeds, so fewer seeds could miss it by chance.
const coverageSeeds = 300

// coverage collects the faults and other events that occurred in a range of seeds. It is safe for concurrent use.
type coverage struct{ reached sync.Map }

var positiveCount = regexp.MustCompile(`(\S+)=[1-9]`)

// add reads the name=count pairs in a report that runSeed printed.
func (c *coverage) add(report string) {
	for _, m := range positiveCount.FindAllStringSubmatch(report, -1) {
		c.reached.Store(m[1], true)
	}
}

// missing returns the events that ordinary plans, or operator plans, should have reached but did not.
func (c *coverage) missing(operator bool) []string {
	events := []string{"leaders", "installs", "restores", "deposits", "withdrawals"}
	kinds := slices.Concat(faultKinds, bridgeKinds)
	if operator {
		events = append([]string{"recoveries", "restores", "trusted"}, operatorKinds...)
		kinds = slices.Concat(recoveryKinds, keyKinds)
	}
	for _, k := range kinds {
		events = append(events, k.name)
	}
	return slices.DeleteFunc(events, func(event string) bool {
		_, ok := c.reached.Load(event)
		return ok
	})
}

func TestCoverageReportsMissingEvents(t *testing.T) {
	var c coverage
	c.add("seed 1: leaders=3 installs=0 restores=10 deposits=1 withdrawals=1")
	for seed := range uint64(coverageSeeds) {
		c.add(RandomPlan(seed+1, *virtual).String())
	}
	if got := c.missing(false); !slices.Equal(got, []string{"installs"}) {
		t.Errorf("missing events = %q, want only installs", got)
	}
}
