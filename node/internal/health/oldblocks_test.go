package health

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

const dayMs = 24 * 60 * 60 * 1000

type histories = []api.StoredHistory

// span returns a list that contains one range.
func span(from, to block.Height) []block.HeightRange {
	return []block.HeightRange{{From: from, To: to}}
}

// pruned returns the history of a node that retains blocks for a day, which currently means from base.
func pruned(base block.Height) api.StoredHistory {
	return api.StoredHistory{Base: base, RetainsFrom: base, RetentionMs: dayMs}
}

// storing returns a healthy cluster at height 100, whose members n1, n2 and so on store the given histories.
func storing(stored histories) *api.Cluster {
	c := fiveNodeCluster()
	c.Height, c.Quorum, c.Members = 100, len(stored)/2+1, c.Members[:len(stored)]
	for i, h := range stored {
		c.Members[i].Height, c.Members[i].StoredHistory = c.Height, h
	}
	return c
}

func TestCheckHistoryRedundant(t *testing.T) {
	for name, x := range map[string]struct {
		bases       []block.Height // node1 is leaving, and node4 does not respond
		retainsFrom block.Height
		refused     bool
	}{
		"all have all blocks":          {[]block.Height{1, 1, 1}, 1, false},
		"no machine has old blocks":    {[]block.Height{50, 50, 50}, 1, false},
		"one other has its blocks":     {[]block.Height{1, 50, 1}, 1, false},
		"only it has old blocks":       {[]block.Height{49, 50, 60}, 1, true},
		"a silent one has its blocks":  {[]block.Height{1, 50, 50, 1}, 1, true},
		"another has no block at all":  {[]block.Height{1, 50, 0}, 1, true},
		"it has no blocks":             {[]block.Height{0, 50, 50}, 1, false},
		"the others have pruned since": {[]block.Height{10, 50, 50}, 50, false},
		"they lack what they retain":   {[]block.Height{10, 50, 50}, 49, true},
	} {
		var c api.Cluster
		for i, base := range x.bases {
			stored := api.StoredHistory{Base: base, RetainsFrom: min(base, x.retainsFrom), RetentionMs: dayMs}
			report := api.NodeReport{Height: 100, StoredHistory: stored}
			m := api.ClusterMember{ID: fmt.Sprint("node", i+1), Alive: i == 1 || i == 2, NodeReport: report}
			c.Members = append(c.Members, m)
		}
		if err := CheckHistoryRedundant(&c, "node1"); (err != nil) != x.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestUniqueHistory(t *testing.T) {
	for name, x := range map[string]struct {
		stored histories // n1 is leaving
		want   string
	}{
		"the only archive":           {histories{{Base: 1}, pruned(50)}, "blocks 1 to 49"},
		"a second archive":           {histories{{Base: 1}, pruned(50), {Base: 1}}, ""},
		"a longer period":            {histories{{Base: 10, RetainsFrom: 20, RetentionMs: 2 * dayMs}, pruned(50)}, "blocks 20 to 49"},
		"another retains its blocks": {histories{{Base: 10, RetainsFrom: 50, RetentionMs: dayMs}, {Base: 50}}, "blocks 10 to 49"},
		"a detached range":           {histories{{Base: 90, Detached: span(1, 20)}, {Base: 50}}, "blocks 1 to 20"},
		"detached on both":           {histories{{Base: 90, Detached: span(1, 20)}, {Base: 50, Detached: span(1, 30)}}, ""},
		"the other copy is detached": {histories{{Base: 1}, {Base: 50, Detached: span(1, 49)}}, "blocks 1 to 49"},
	} {
		c := storing(x.stored)
		if got := UniqueHistory(c, "n1", x.stored[0], c.Height); got != x.want {
			t.Errorf("%s: got %q, want %q", name, got, x.want)
		}
		if err := CheckHistoryRedundant(c, "n1"); (err != nil) != (x.want != "") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A node that restarted after a member had stopped knows neither the member's blocks nor its retention period.
func TestCheckHistoryRedundantWithoutReport(t *testing.T) {
	for name, x := range map[string]struct {
		other    api.StoredHistory
		accepted block.Height
		refused  bool
	}{
		"the other has everything": {api.StoredHistory{Base: 1}, 0, false},
		"the other lacks blocks":   {api.StoredHistory{Base: 50}, 0, true},
		"the other prunes":         {pruned(50), 0, true},
		"the loss was accepted":    {api.StoredHistory{Base: 50}, 50, true},
	} {
		c := storing(histories{{}, x.other})
		c.Members[0].Alive, c.Members[0].ReportAgeMs = false, -1
		c.BlocksLostBelow = x.accepted
		if err := CheckHistoryRedundant(c, "n1"); (err != nil) != x.refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestMissingHistory(t *testing.T) {
	for name, x := range map[string]struct {
		stored histories
		want   string
	}{
		"a new chain":              {histories{{}, {}}, ""},
		"a backfill":               {histories{{Base: 1}, {Base: 50}}, ""},
		"pruning":                  {histories{pruned(50), {Base: 90, RetainsFrom: 1, RetentionMs: dayMs}}, ""},
		"gaps that can be filled":  {histories{{Base: 30, Detached: span(1, 10)}, {Base: 60, Detached: span(1, 40)}}, ""},
		"a common gap":             {histories{{Base: 30, Detached: span(1, 10)}, {Base: 60, Detached: span(1, 20)}}, "blocks 21 to 29"},
		"an archive that was late": {histories{pruned(50), {Base: 40}}, "blocks 1 to 39"},
	} {
		c := storing(x.stored)
		if p, _ := detectMissingHistory(c); strings.TrimPrefix(p.Text, "no responding member stores ") != x.want {
			t.Errorf("%s: got %q, want %q", name, p.Text, x.want)
		}
		var err error
		if c.BlocksLostBelow, err = PermanentLoss(c); (err == nil) != (x.want != "") {
			t.Errorf("%s: accept the loss: %v", name, err)
		}
		if p, missing := detectMissingHistory(c); missing {
			t.Errorf("%s: after the loss was accepted: %s", name, p.Text)
		}
	}
}

func TestNewLossIsReported(t *testing.T) {
	// The first case loses part of the history again after it was imported.
	for _, stored := range (histories{{Base: 20}, {Base: 51}, {Base: 71, Detached: span(50, 59)}}) {
		c := storing(histories{stored, {Base: 1}})
		kill(c, 1)
		c.BlocksLostBelow = 50
		if _, missing := detectMissingHistory(c); !missing {
			t.Errorf("no warning for %+v", stored)
		}
		if below, err := PermanentLoss(c); err == nil {
			t.Errorf("the loss below block %d is considered permanent while a member is down", below)
		}
	}
}

func TestMissingHistoryBlocksNothing(t *testing.T) {
	c := storing(histories{{Base: 50}, {Base: 50}, {Base: 50}})
	f := &Snapshot{Cluster: c, Links: map[string]Link{"n1": {Connected: true}, "n3": {Connected: true}}}
	var e Detector
	if early := e.Detect(f, time.Unix(1, 0)); len(early) > 0 {
		t.Errorf("reported without waiting for the members: %v", early)
	}
	for i := range c.Members {
		c.Members[i].Problems = e.Detect(f, time.Unix(61, 0))
	}
	want := api.Verdict{
		Level: api.LevelOK, Text: "OK: 3 of 3 voters, 1 more may fail", Next: NewProblem(api.ReasonHistoryMissing, "").Next,
		Notes: []string{"no responding member stores blocks 1 to 49"},
	}
	if got := Evaluate(c); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	for _, check := range []func(*api.Cluster, string) error{
		CheckStop, CheckVoter, CheckQuorumAfterWipe, CheckQuorumAfterRemoval, CheckHistoryRedundant,
	} {
		if err := check(c, "n1"); err != nil {
			t.Error(err)
		}
	}
}

func TestBackfillNotes(t *testing.T) {
	complete := api.StoredHistory{Base: 1}
	for name, x := range map[string]struct {
		local, other api.StoredHistory
		want         string
	}{
		"only the gap":       {api.StoredHistory{Base: 51, Detached: span(1, 40)}, complete, "remaining: 10"},
		"only the retention": {api.StoredHistory{Base: 50, RetainsFrom: 1, RetentionMs: dayMs}, api.StoredHistory{Base: 1, RetainsFrom: 30, RetentionMs: dayMs}, "remaining: 20"},
		"only what exists":   {api.StoredHistory{Base: 50}, pruned(43), "remaining: 7"},
		"a permanent gap":    {api.StoredHistory{Base: 50, Detached: span(1, 40)}, pruned(50), "lacks blocks 41 to 49"},
	} {
		replica := storing(histories{x.other})
		replica.Node, replica.History = "replica1", x.local
		for _, c := range []*api.Cluster{storing(histories{x.other, x.local}), replica} {
			v := Evaluate(c)
			if !IsHealthyExceptForCopies(c) || !slices.ContainsFunc(v.Notes, func(note string) bool {
				return strings.HasPrefix(note, c.Node) && strings.HasSuffix(note, x.want)
			}) {
				t.Errorf("%s on %s: got %+v, want %q", name, c.Node, v, x.want)
			}
		}
	}
}

func TestMayBackfill(t *testing.T) {
	local := api.StoredHistory{Base: 50, Detached: span(1, 10)}
	for name, x := range map[string]struct {
		other      api.StoredHistory
		down, want bool
	}{
		"the other lacks the same blocks": {other: api.StoredHistory{Base: 50}},
		"the other is down":               {other: api.StoredHistory{Base: 50}, down: true, want: true},
		"the other has part of the gap":   {other: api.StoredHistory{Base: 20}, want: true},
		"the other's blocks cannot link":  {other: api.StoredHistory{Base: 50, Detached: span(1, 48)}},
	} {
		c := storing(histories{local, x.other})
		if x.down {
			kill(c, 1)
		}
		if got := MayBackfill(c, local); got != x.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
