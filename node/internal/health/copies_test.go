package health

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

func TestVerdictCountsCopies(t *testing.T) {
	full, late := api.StoredHistory{Base: 1}, api.StoredHistory{Base: 50}
	const ok, noDisk = "OK: 3 of 3 voters, 1 more may fail", "WARNING: 3 of 3 voters, 1 more may stop, no disk may be lost"
	backup := func(from, to block.Height) func(*api.Cluster) {
		return func(c *api.Cluster) { c.Members[1].Backup = api.Backup{Time: 1, From: from, To: to} }
	}
	belowGap := histories{{Base: 50, Detached: span(1, 20)}, late, late}
	for name, x := range map[string]struct {
		stored     histories
		change     func(*api.Cluster)
		text, note string
	}{
		"one backfill":   {histories{full, full, late}, nil, ok, "n3 (h3) is backfilling; blocks remaining: 49"},
		"two backfills":  {histories{full, late, late}, nil, noDisk, "blocks 1 to 49 have 1 of 2 copies (only n1), and no backup"},
		"in the backup":  {histories{full, late, late}, backup(1, 60), noDisk, "the backup contains them"},
		"partly saved":   {histories{full, late, late}, backup(30, 60), noDisk, "the backup contains only some of them"},
		"a later backup": {histories{full, late, late}, backup(50, 60), noDisk, "no backup contains them"},
		"detached copies": {
			histories{full, {Base: 50, Detached: span(1, 30)}, {Base: 60, Detached: span(1, 40)}},
			nil,
			noDisk, "blocks 41 to 49 have 1 of 2 copies",
		},
		"one archive":            {histories{full, pruned(50), pruned(50)}, nil, ok, ""},
		"one of two archives":    {histories{full, late, pruned(50)}, nil, noDisk, "blocks 1 to 49"},
		"no copy at all":         {histories{late, late, late}, nil, ok, ""},
		"below missing history":  {belowGap, nil, noDisk, "blocks 1 to 20"},
		"below an accepted loss": {belowGap, func(c *api.Cluster) { c.BlocksLostBelow = 50 }, ok, ""},
		"imported after an accepted loss": {
			histories{full, late, late}, func(c *api.Cluster) { c.BlocksLostBelow = 50 }, noDisk, "blocks 1 to 49",
		},
		"a learner's copy": {
			histories{full, late, late, full}, func(c *api.Cluster) { c.Members[3].Voter, c.Quorum = false, 2 }, ok, "",
		},
		"the first block": {
			histories{full, {}, {}}, func(c *api.Cluster) { c.Members[1].Height, c.Members[2].Height = 0, 0 }, ok, "",
		},
		"two of five": {
			histories{full, full, late, late, late},
			nil,
			"WARNING: 5 of 5 voters, 2 more may stop, 1 disk may be lost", "2 of 3 copies (only n1, n2)",
		},
		"a silent holder": {
			histories{full, full, late, late, late},
			func(c *api.Cluster) { kill(c, 1) },
			"WARNING: 4 of 5 voters, 1 more may stop, no disk may be lost", "1 of 3 copies (only n1)",
		},
		"a corrupt holder": {
			histories{full, late, late, late, late},
			func(c *api.Cluster) { addProblem(c, 0, api.ReasonCorrupt) },
			"WARNING: 4 of 5 voters, 1 more may stop, no disk may be lost", "0 of 3 copies (no healthy member)",
		},
	} {
		c := storing(x.stored)
		if x.change != nil {
			x.change(c)
		}
		v := Evaluate(c)
		if !strings.HasPrefix(v.Text, x.text) || !strings.Contains(strings.Join(v.Notes, "\n"), x.note) {
			t.Errorf("%s: got %+v, want %q and %q", name, v, x.text, x.note)
		}
		if healthy := !strings.Contains(x.text, "4 of 5"); IsHealthyExceptForCopies(c) != healthy {
			t.Errorf("%s: IsHealthyExceptForCopies() = %t", name, !healthy)
		}
	}
}

// TestCopiesMatchNaiveCount compares the under-replicated ranges with a count of each block's copies.
func TestCopiesMatchNaiveCount(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		stored := make(histories, 3+rng.IntN(3))
		for i := range stored {
			stored[i].Base = 1 + block.Height(rng.IntN(100))
			if from, to := block.Height(1+rng.IntN(50)), block.Height(rng.IntN(100)); from <= to && to+1 < stored[i].Base {
				stored[i].Detached = span(from, to)
			}
		}
		c := storing(stored)
		ranges := Assess(c).UnderReplicated
		for h := block.Height(1); h <= c.Height; h++ {
			var want, got []string
			for _, m := range c.Members {
				if h >= m.Base || block.HeightSet(m.Detached).Contains(h) {
					want = append(want, m.ID)
				}
			}
			if len(want) >= c.Quorum {
				want = nil
			}
			for _, r := range ranges {
				if r.Contains(h) {
					got = append(got, r.Holders...)
				}
			}
			if !slices.Equal(got, want) {
				t.Fatalf("block %d of %+v: got the holders %v, want %v", h, stored, got, want)
			}
		}
	}
}

func TestCheckCopies(t *testing.T) {
	full, late := api.StoredHistory{Base: 1}, api.StoredHistory{Base: 50}
	for name, x := range map[string]struct {
		stored       histories // n1 is leaving
		wipe, remove string    // a part of the error, or "" for none
	}{
		"all have all blocks":        {histories{full, full, full}, "", ""},
		"another is backfilling":     {histories{full, full, late}, "blocks 1 to 49 have 1 of 2", "n3 (h3) is backfilling"},
		"it drops no scarce block":   {histories{late, full, late}, "", ""},
		"it drops some":              {histories{{Base: 40}, full, late}, "(only n2)", "(only n2)"},
		"the quorum shrinks":         {histories{full, full, full, late}, "2 of 3 copies", ""},
		"only a minority retains":    {histories{full, full, pruned(50), pruned(50), pruned(50)}, "", ""},
		"the majority stops to keep": {histories{full, full, pruned(50)}, "1 of 2 copies", ""},
	} {
		c := storing(x.stored)
		for i, err := range []error{CheckCopiesAfterWipe(c, "n1"), CheckCopiesAfterRemoval(c, "n1")} {
			want := []string{x.wipe, x.remove}[i]
			if errors.Is(err, ErrTooFewCopies) != (want != "") || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s: got %v, want %q", name, err, want)
			}
		}
		if err := CheckStop(c, "n1"); err != nil {
			t.Errorf("%s: a restart waits for the backfill: %v", name, err)
		}
	}
}

// If all nodes are corrupt, each is reinitialized in turn, so their copies must count for each other.
func TestCorruptMembersMayBeWipedInTurn(t *testing.T) {
	c := storing(histories{{Base: 1}, {Base: 1}, {Base: 1}})
	addProblem(c, 1, api.ReasonCorrupt)
	if err := CheckCopiesAfterWipe(c, "n1"); err == nil {
		t.Error("a healthy member may be wiped while another member is corrupt")
	}
	addProblem(c, 0, api.ReasonCorrupt)
	if err := CheckCopiesAfterWipe(c, "n1"); err != nil {
		t.Error(err)
	}
}
