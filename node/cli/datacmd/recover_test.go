package datacmd

import (
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/internal/recovery"
)

func TestIncompleteBranchIsReported(t *testing.T) {
	warnings := incompleteBranchWarnings([]recovery.Fork{{
		Local: recovery.Branch{Node: "node1", Listed: 5, Tip: 5},
		Other: recovery.Branch{Node: "node2", Listed: 7, Tip: 9},
	}})
	if len(warnings) != 1 || !strings.Contains(warnings[0], "blocks 8 to 9 of node2") {
		t.Errorf("warnings: %q", warnings)
	}
}
