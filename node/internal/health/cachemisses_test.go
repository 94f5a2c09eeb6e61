package health

import (
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/api"
)

func TestCacheMissDetector(t *testing.T) {
	var d CacheMissDetector
	total, now, reported := time.Hour, time.Unix(1e9, 0), false
	for i, window := range []struct {
		percent int
		want    bool
	}{{0, false}, {9, false}, {11, true}, {6, true}, {4, false}, {6, false}, {80, true}, {0, false}} {
		for range missWindow / checkInterval {
			if got := len(d.Detect(total, now)) > 0; got != reported {
				t.Fatalf("the result changed to %t during window %d", got, i)
			}
			total += checkInterval * time.Duration(window.percent) / 100
			now = now.Add(checkInterval)
		}
		if reported = len(d.Detect(total, now)) > 0; reported != window.want {
			t.Errorf("window %d with %d %% of misses: reported = %t", i, window.percent, reported)
		}
	}
}

func TestCacheMissesAreOnlyANote(t *testing.T) {
	c := fiveNodeCluster()
	healthy := Evaluate(c)
	addProblem(c, 2, api.ReasonCacheMisses)
	v := Evaluate(c)
	if v.Level != api.LevelOK || v.Text != healthy.Text {
		t.Errorf("the verdict changed to %+v", v)
	}
	if len(v.Notes) != 1 || !strings.HasPrefix(v.Notes[0], "n3") || !strings.Contains(v.Notes[0], "state_cache_bytes") {
		t.Errorf("notes = %q, want one that names the node and the setting", v.Notes)
	}
}
