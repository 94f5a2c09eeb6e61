package cli

import (
	"bytes"
	"context"
	"io"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/clitest"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/rootcmd"
	"github.com/baton-ha/baton/node/internal/processor"
)

// stopOnAttach is a module that requests a shutdown after the node has been created, but before its servers start.
type stopOnAttach context.CancelFunc

func (stopOnAttach) Name() string { return "stop" }

func (stop stopOnAttach) Attach(*cmdutil.Program, *config.Node, cmdutil.Node, zerolog.Logger) error {
	stop()
	return nil
}

// A shutdown request interrupts the check for a stale admin socket. The node must not report that as a failure.
func TestStopDuringStartup(t *testing.T) {
	host := clitest.UniqueHost()
	dir, processorConf := cluster(t, "--nodes", "1", "--hosts", host)
	replica := writeReplica(t, dir, host, clitest.UniqueHost())
	for role, conf := range map[string]string{"processor": processorConf, "replica": replica} {
		t.Run(role, func(t *testing.T) {
			files, err := batonProgram().OpenNode(conf)
			if err != nil {
				t.Fatal(err)
			}
			clitest.LeaveStaleSocket(t, processor.NewConfig(files).DataDir)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			p := rootcmd.New("baton", append([]cmdutil.Module{stopOnAttach(stop)}, cmdutil.Registered()...), chain.Ledger())
			var stderr bytes.Buffer
			code := p.Execute(ctx, []string{"run", "--config", conf, "--no-supervise"}, io.Discard, &stderr)
			if code != 0 {
				t.Errorf("exit status %d, want 0:\n%s", code, &stderr)
			}
		})
	}
}
