package health

import (
	"errors"
	"slices"
	"testing"

	"github.com/baton-ha/baton/node/api"
)

func TestCheckStopDuringRollout(t *testing.T) {
	reports := func(reason api.Reason, indexes ...int) func(*api.Cluster) {
		return func(c *api.Cluster) {
			for _, i := range indexes {
				addProblem(c, i, reason)
			}
		}
	}
	refuses := func(version string) func(*api.Cluster) {
		return func(c *api.Cluster) {
			addProblem(c, 2, api.ReasonNondeterminism)
			c.Members[2].RefusedVersion = version
		}
	}
	oldVoters := []string{"n3", "n4", "n5"}
	for _, test := range []struct {
		name     string
		upgraded int // n1 up to this node run the new release
		fault    func(*api.Cluster)
		refused  []string
	}{
		{"no fault", 2, func(*api.Cluster) {}, nil},
		{"an unrelated problem", 2, reports(api.ReasonCertificate, 1), nil},
		{"a crash", 2, reports(api.ReasonCrashed, 1), oldVoters},
		{"a hung handler", 2, reports(api.ReasonHandler, 1), oldVoters},
		{"a kill", 2, reports(api.ReasonKilled, 1), oldVoters},
		{"a crash before the last node", 4, reports(api.ReasonCrashed, 1), []string{"n5"}},
		{"a crash after the last node", 5, reports(api.ReasonCrashed, 1), nil},
		{"the new release fixes a crash", 2, reports(api.ReasonCrashed, 2, 3), []string{"n1", "n2"}},
		{"both releases crash", 2, reports(api.ReasonCrashed, 1, 2), []string{"n1", "n4", "n5"}},
		{"a crash loop", 2, func(c *api.Cluster) {
			addProblem(c, 1, api.ReasonCrashed)
			kill(c, 1)
		}, oldVoters},
		{"a learner crashes", 2, func(c *api.Cluster) {
			addProblem(c, 1, api.ReasonCrashed)
			c.Members[1].Voter = false
		}, nil},
		{"a learner and a silent voter may stop", 2, func(c *api.Cluster) {
			addProblem(c, 1, api.ReasonCrashed)
			c.Members[2].Voter = false
			kill(c, 3)
		}, []string{"n5"}},
		{"the new release refuses blocks", 2, reports(api.ReasonNondeterminism, 1), oldVoters},
		{"the old release refuses the new one's blocks", 2, refuses("new"), oldVoters},
		{"the old release refuses its own blocks", 2, refuses(""), nil},
		{"the old release has refused an earlier attempt", 2, refuses("rolled back"), nil},
		{"a voter has never reported", 0, func(c *api.Cluster) {
			addProblem(c, 2, api.ReasonNondeterminism)
			c.Members[4].Version = ""
		}, nil},
		{"both releases refuse blocks", 2, reports(api.ReasonNondeterminism, 1, 2, 3, 4), oldVoters},
		{"a diverged voter may stop", 2, func(c *api.Cluster) {
			reports(api.ReasonNondeterminism, 1, 2)(c)
			c.Members[2].Diverged = true
		}, []string{"n4", "n5"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := fiveNodeCluster()
			for i := range c.Members {
				c.Members[i].Version = "old"
				if i < test.upgraded {
					c.Members[i].Version = "new"
				}
			}
			test.fault(c)
			var refused []string
			for _, m := range c.Members {
				if errors.Is(CheckStop(c, m.ID), ErrBadRelease) {
					refused = append(refused, m.ID)
				}
			}
			if !slices.Equal(refused, test.refused) {
				t.Errorf("the check blames a bad release for %v, want %v", refused, test.refused)
			}
		})
	}
}
