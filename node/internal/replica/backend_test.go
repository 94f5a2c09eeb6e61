package replica

import (
	"fmt"
	"testing"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
	"github.com/baton-ha/baton/node/internal/execution"
)

// Only a replica whose latest block has been undone may make the replicas behind it stop serving.
func TestOnlyAnUndoneTipIsReportedAsAFork(t *testing.T) {
	for err, want := range map[error]bool{
		fmt.Errorf("block 7: %w", execution.ErrForked):                  true,
		fmt.Errorf("%w: %w", blockstore.ErrForked, execution.ErrForked): false,
		fastsync.ErrUntrusted: false,
	} {
		p := chainMismatchProblem(err)
		p.Text = "another release may word this differently"
		if got := reportsFork([]api.Problem{p}); got != want {
			t.Errorf("%v: reportsFork = %t, want %t", err, got, want)
		}
	}
}
