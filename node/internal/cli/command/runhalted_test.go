package command

import (
	"context"
	"testing"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/internal/cli/supervise"
)

func TestStopDuringStartupOfHaltedNode(t *testing.T) {
	_, conf := cluster(t, "--nodes", "1", "--hosts", uniqueHost())
	leaveStaleSocket(t, conf)
	ctx, stop := context.WithCancel(t.Context())
	stop()
	cmd := &cobra.Command{}
	cmd.SetContext(ctx)
	if _, err := batonProgram().runHaltedNode(cmd, conf, supervise.Unsupervised()); err != nil {
		t.Error(err)
	}
}
