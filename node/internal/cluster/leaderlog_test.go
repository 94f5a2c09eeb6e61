package cluster

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/core"
)

func TestLeaderLog(t *testing.T) {
	start := time.UnixMilli(1_000_000)
	at := func(ms int) time.Time { return start.Add(time.Duration(ms) * time.Millisecond) }
	h := NewLeaderLog(at(0))
	h.Record("", 1, at(5)) // consecutive leaderless terms form one span
	h.Record("a", 2, at(10))
	h.Record("a", 2, at(20)) // already recorded
	h.Record("", 2, at(30))
	h.Record("", 4, at(35))
	h.Record("", 3, at(36)) // an older term changes nothing
	h.Record("b", 4, at(40))
	h.Record("b", 6, at(50)) // the same leader, elected again
	got := h.Leaders("x", at(100))
	want := []api.LeaderSpan{
		{Leader: "", Term: 1, From: 1_000_000, Micros: 10_000},
		{Leader: "a", Term: 2, From: 1_000_010, Micros: 20_000},
		{Leader: "", Term: 4, From: 1_000_030, Micros: 10_000},
		{Leader: "b", Term: 4, From: 1_000_040, Micros: 10_000},
		{Leader: "b", Term: 6, From: 1_000_050, Micros: 50_000},
	}
	if got.Node != "x" || got.Time != 1_000_100 || got.Dropped != 0 || !reflect.DeepEqual(got.Spans, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestLeaderLogAdoptsTheLeadersTimes(t *testing.T) {
	at := func(ms int64) time.Time { return time.UnixMilli(ms) }
	type sighting struct {
		leader string
		term   core.Term
		ms     int64
	}
	history := func(sightings []sighting) *LeaderLog {
		h := NewLeaderLog(at(0))
		for _, s := range sightings {
			h.Record(s.leader, s.term, at(s.ms))
		}
		return h
	}
	// b lost the leader a at 2,000 ms, and took over at 3,500 ms.
	witness, restarted := []sighting{{"a", 1, 10}, {"", 1, 2000}, {"b", 2, 3500}}, []sighting{{"b", 2, 3500}}
	frozen := []sighting{{"a", 1, 10}, {"", 2, 30_000}, {"b", 2, 30_211}}
	for name, test := range map[string]struct {
		local, leader []sighting
		want          string
	}{
		"frozen":                {frozen, witness, "a@10 @2000 b@3500"},
		"no gap noticed":        {[]sighting{{"a", 1, 10}, {"b", 2, 30_000}}, witness, "a@10 @2000 b@3500"},
		"on time":               {[]sighting{{"a", 1, 10}, {"", 1, 2001}, {"b", 2, 3499}}, witness, "a@10 @2001 b@3499"},
		"started later":         {[]sighting{{"b", 2, 30_000}}, witness, "b@30000"},
		"the same leader again": {[]sighting{{"b", 2, 3600}, {"", 2, 9000}, {"b", 2, 30_000}}, witness, "b@3600 @9000 b@30000"},
		"cut off":               {[]sighting{{"a", 1, 10}, {"", 1, 500}, {"b", 2, 30_000}}, witness, "a@10 @2000 b@3500"},
		"the leader saw no gap": {[]sighting{{"a", 1, 10}, {"", 1, 2001}, {"b", 2, 30_000}}, restarted, "a@10 @2001 b@3500"},
	} {
		h, report := history(test.local), api.NodeReport{Term: 2}
		leader := history(test.leader)
		leader.SetReason(2, "a was lost")
		leader.FillReport("b", &report, at(31_000))
		h.ApplyReport(&report, at(31_000))
		h.ApplyReport(&report, at(30_900)) // a later report from a leader whose clock runs fast
		var got []string
		for _, s := range h.Leaders("a", at(32_000)).Spans[1:] {
			got = append(got, fmt.Sprintf("%s@%d", s.Leader, s.From))
		}
		if _, reason, _ := h.Current(); strings.Join(got, " ") != test.want || reason != "a was lost" {
			t.Errorf("%s: got %v with the reason %q, want %s", name, got, reason, test.want)
		}
	}
}

// A node that has missed several failovers learns only the gap before the last. That gap does not end the period of the
// last leader that the node knew.
func TestLeaderLogDoesNotCreditMissedTerms(t *testing.T) {
	h := NewLeaderLog(time.UnixMilli(0))
	h.Record("a", 1, time.UnixMilli(10))
	h.Record("", 1, time.UnixMilli(2000))
	h.Record("c", 3, time.UnixMilli(30_000))
	report := api.NodeReport{Term: 3, LeaderReason: "b was lost", LeadingMs: 10_000, LeaderGapMs: 1500}
	h.ApplyReport(&report, time.UnixMilli(31_000))
	spans := h.Leaders("a", time.UnixMilli(32_000)).Spans
	if len(spans) != 4 || spans[2].From != 2000 || spans[3].From != 21_000 {
		t.Errorf("got %+v, want no known leader from 2000 to 21000", spans)
	}
}

func TestLeaderLogIsBounded(t *testing.T) {
	h := NewLeaderLog(time.UnixMilli(0))
	for i := range maxSpans + 9 {
		h.Record(fmt.Sprint(i%2), core.Term(i), time.UnixMilli(int64(i)))
	}
	got := h.Leaders("x", time.UnixMilli(1000))
	if len(got.Spans) != maxSpans || got.Dropped != 10 || got.Spans[0].Term != 9 ||
		got.Spans[maxSpans-1].Micros != 1000*(1000-int64(maxSpans)-8) {
		t.Errorf("%d spans, %d dropped, first %+v, last %+v", len(got.Spans), got.Dropped, got.Spans[0],
			got.Spans[len(got.Spans)-1])
	}
	if cap(h.spans) > 4*maxSpans {
		t.Errorf("memory for %d spans", cap(h.spans))
	}
}
