package cmdutil

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

func TestProgressPrintsLatestStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cmd := WithProgress(&cobra.Command{RunE: func(cmd *cobra.Command, _ []string) error {
			ctx := cmd.Context()
			wait.Sleep(ctx, progressInterval+time.Second) // nothing has been reported yet
			progress.Reportf(ctx, "block %d", 1)
			progress.Reportf(ctx, "block %d", 2)
			wait.Sleep(ctx, 2*progressInterval)
			_, err := io.Copy(io.Discard, progress.NewReader(ctx, strings.NewReader(strings.Repeat("x", 1<<19)), "saving"))
			wait.Sleep(ctx, progressInterval)
			return err
		}})
		var stdout, stderr strings.Builder
		cmd.SetOut(&stdout)
		cmd.SetErr(&stderr)
		cmd.SetArgs([]string{})
		if err := cmd.ExecuteContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		wait.Sleep(t.Context(), progressInterval) // the command has returned
		const want = "progress: block 2 (20s elapsed)\nprogress: block 2 (30s elapsed)\nprogress: saving: 0.5 MiB (40s elapsed)\n"
		if stderr.String() != want || stdout.Len() > 0 {
			t.Errorf("stdout %q, stderr %q; want only stderr %q", &stdout, &stderr, want)
		}
	})
}
