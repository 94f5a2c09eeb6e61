package command

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/admin"
)

// stopOnAttach is a module that requests a shutdown after the node has been created, but before its servers start.
type stopOnAttach context.CancelFunc

func (stopOnAttach) Name() string { return "stop" }

func (stop stopOnAttach) Attach(*Program, *config.Node, Node, zerolog.Logger) error {
	stop()
	return nil
}

// leaveStaleSocket creates the admin socket that a crashed node leaves behind. It changes the working directory,
// because the socket's absolute path may be too long for a socket address.
func leaveStaleSocket(t *testing.T, configFile string) {
	t.Helper()
	files, err := batonProgram().OpenNode(configFile)
	if err != nil {
		t.Fatal(err)
	}
	dir := node.NewConfig(files).DataDir
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir)
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: admin.SocketName})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}

// A shutdown request interrupts the check for a stale admin socket. The node must not report that as a failure.
func TestStopDuringStartup(t *testing.T) {
	host := uniqueHost()
	dir, processor := cluster(t, "--nodes", "1", "--hosts", host)
	replica := writeReplica(t, dir, host, uniqueHost())
	for role, conf := range map[string]string{"processor": processor, "replica": replica} {
		t.Run(role, func(t *testing.T) {
			leaveStaleSocket(t, conf)
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			p := New("baton", append([]Module{stopOnAttach(stop)}, allModules...), chain.Ledger())
			var stderr bytes.Buffer
			code := p.Execute(ctx, []string{"run", "--config", conf, "--no-supervise"}, io.Discard, &stderr)
			if code != 0 {
				t.Errorf("exit status %d, want 0:\n%s", code, &stderr)
			}
		})
	}
}
