package settings

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

func TestMode(t *testing.T) {
	valid := map[Mode]block.Height{
		"state": 0, "block": 0, "from:1": 1, ModeFrom(7): 7, "from:18446744073709551615": 1<<64 - 1,
	}
	invalid := []Mode{
		"", "from", "from:", "from:0", "from:-1", "from:1x", "State", "archive", "from:18446744073709551616",
	}
	for _, mode := range slices.AppendSeq(invalid, maps.Keys(valid)) {
		s := Default()
		s.Sync.Mode = mode
		if from, ok := valid[mode]; mode.From() != from || (s.Validate() == nil) != ok {
			t.Errorf("%q is from %d, %v", mode, mode.From(), s.Validate())
		}
	}
}

// Each invalid value produces exactly one problem, which names the field.
func TestValidate(t *testing.T) {
	for want, change := range map[string]func(*Sections){
		"sync.pin.hash":        func(s *Sections) { s.Sync.Pin.Height = 3 },
		"sync.pin.height":      func(s *Sections) { s.Sync.Pin.Hash = "03" },
		"sync.rate is 1":       func(s *Sections) { s.Sync.Rate = 1 },
		"sync.rate is -1":      func(s *Sections) { s.Sync.Rate = -1 },
		"sync.sources[0]":      func(s *Sections) { s.Sync.Sources = []string{"host:7"} },
		"scrub.interval":       func(s *Sections) { s.Scrub.Interval = -1 },
		"Scrub.BytesPerSecond": func(s *Sections) { s.Scrub.BytesPerSecond = 0 },
		"Limits.MempoolTxs":    func(s *Sections) { s.Limits.MempoolTxs = 0 },
		"Limits.BodyBytes":     func(s *Sections) { s.Limits.BodyBytes = 1 },
		"Limits.AheadTxs":      func(s *Sections) { s.Limits.AheadTxs = 0 },
		"Limits.AheadWait":     func(s *Sections) { s.Limits.AheadWait = 0 },
	} {
		s := Default()
		change(&s)
		if got := fmt.Sprint(s.Validate()); !strings.HasPrefix(got, want) || strings.Contains(got, "\n") {
			t.Errorf("want %s, got %s", want, got)
		}
	}
}
