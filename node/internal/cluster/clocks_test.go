package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/baton-ha/baton/node/test/sim/simulated"
	"github.com/baton-ha/baton/raftify/core"
)

// fixedVoters is a fake election with the given number of voters, named a, b, and so on.
type fixedVoters int

func (v fixedVoters) Status() (s core.Status) {
	for i := range v {
		s.Cfg.Members = append(s.Cfg.Members, core.Member{ID: core.NodeID(rune('a' + i)), Voter: true})
	}
	return s
}

func TestClusterTime(t *testing.T) {
	type hours = map[string]time.Duration // how far each peer's clock is ahead of a's
	for name, test := range map[string]struct {
		voters  fixedVoters
		peers   hours
		age     time.Duration
		want    time.Duration
		unknown bool
	}{
		"alone":                  {voters: 1},
		"no second opinion":      {voters: 3, unknown: true},
		"only that of a learner": {voters: 3, peers: hours{"z": 0}, unknown: true},
		"only an old one":        {voters: 3, peers: hours{"b": 0}, age: readingTTL + 1, unknown: true},
		"readings advance":       {voters: 3, peers: hours{"b": 0}, age: readingTTL},
		"the median":             {voters: 3, peers: hours{"b": 1, "c": 9}, want: 1},
		"the earlier of two":     {voters: 3, peers: hours{"b": -9}, want: -9},
		"two of five are ahead":  {voters: 5, peers: hours{"b": 9, "c": 9}},
		"two of four are ahead":  {voters: 4, peers: hours{"b": 9, "c": 9, "d": 1}, want: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := NewClockMonitor(ClockMonitorConfig{ID: "a", Clock: simulated.NewClock(0), Election: test.voters})
			then := time.Now().Add(-test.age)
			for id, ahead := range test.peers {
				c.record(id, then.Add(ahead*time.Hour).UnixMilli(), then)
			}
			if offset, known := c.Offset(); known == test.unknown || offset != -test.want*time.Hour {
				t.Errorf("%s: offset %v, known %t", name, offset, known)
			}
		})
	}
}
