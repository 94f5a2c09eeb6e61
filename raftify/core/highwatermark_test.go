package core_test

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/core"
)

// A run may start at or above the node's previous high-water mark, but never below it.
func TestHighWaterMarkLacks(t *testing.T) {
	before := core.HighWaterMark{
		ID: "1", Inc: core.Inc{1}, Boot: 5, Session: 50, Term: 7, Cfg: core.ConfigVersion{CTerm: 6, Ver: 3},
		Pos: core.Position{Synced: 6, Height: 100},
	}
	for name, tt := range map[string]struct {
		change func(*core.HighWaterMark)
		lacks  string // a substring of the result, or "" if nothing is missing
	}{
		"the next run": {func(*core.HighWaterMark) {}, ""},
		"more of all": {
			func(s *core.HighWaterMark) { s.Term, s.Cfg.Ver, s.Pos.Height = 8, 4, 101 },
			"",
		},
		"fewer blocks of a later term": {
			func(s *core.HighWaterMark) { s.Pos = core.Position{Synced: 7, Height: 90} },
			"",
		},
		"the same run, which grows":     {func(s *core.HighWaterMark) { s.Boot, s.Session, s.Term = 5, 50, 6 }, ""},
		"another directory":             {func(s *core.HighWaterMark) { s.Inc, s.Boot = core.Inc{2}, 1 }, ""},
		"another node":                  {func(s *core.HighWaterMark) { s.ID, s.Boot = "2", 1 }, ""},
		"an earlier run":                {func(s *core.HighWaterMark) { s.Boot = 4 }, "reached 5"},
		"two runs of one number":        {func(s *core.HighWaterMark) { s.Boot = 5 }, "5 was already used"},
		"a lower term":                  {func(s *core.HighWaterMark) { s.Term = 6 }, "reached 7"},
		"an older configuration":        {func(s *core.HighWaterMark) { s.Cfg.Ver = 2 }, "6.3"},
		"fewer blocks of the same term": {func(s *core.HighWaterMark) { s.Pos.Height = 99 }, "100 in term 6"},
		"more blocks of an earlier term": {func(s *core.HighWaterMark) {
			s.Pos = core.Position{Synced: 5, Height: 200}
		}, "100 in term 6"},
		"no configuration and no blocks": {func(s *core.HighWaterMark) {
			s.Cfg, s.Pos = core.ConfigVersion{}, core.Position{}
		}, "6.3"},
	} {
		began := before
		began.Boot, began.Session = 6, 60
		tt.change(&began)
		if reason := began.StaleReason(before); (reason == "") != (tt.lacks == "") || !strings.Contains(reason, tt.lacks) {
			t.Errorf("%s: %q, want %q in it", name, reason, tt.lacks)
		}
	}
}
