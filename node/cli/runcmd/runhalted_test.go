package runcmd

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/supervise"
	"github.com/baton-ha/baton/node/cli/setupcmd"
	"github.com/baton-ha/baton/node/internal/processor"
)

func TestStopDuringStartupOfHaltedNode(t *testing.T) {
	p, dir := cmdutil.NewProgram("baton", nil, chain.Ledger()), filepath.Join(t.TempDir(), "cluster")
	root := &cobra.Command{}
	root.AddGroup(&cobra.Group{ID: cmdutil.GroupGettingStarted}, &cobra.Group{ID: cmdutil.GroupAdministration})
	setupcmd.AddCommands(root, p)
	root.SetOut(t.Output())
	root.SetErr(t.Output())
	root.SetArgs([]string{"init", "--out", dir, "--nodes", "1", "--hosts", clitest.UniqueHost()})
	if err := root.ExecuteContext(t.Context()); err != nil {
		t.Fatal(err)
	}
	conf := filepath.Join(dir, "node1", "config.json")
	files, err := p.OpenNode(conf)
	if err != nil {
		t.Fatal(err)
	}
	clitest.LeaveStaleSocket(t, processor.NewConfig(files).DataDir)
	ctx, stop := context.WithCancel(t.Context())
	stop()
	cmd := &cobra.Command{}
	cmd.SetContext(ctx)
	if _, err := runHaltedNode(p, cmd, conf, supervise.Unsupervised()); err != nil {
		t.Error(err)
	}
}
