package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/cmd/internal/supervise"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/recovery"
	"github.com/baton-ha/baton/node/trace"
)

func newRunCmd(p *program) *cobra.Command {
	var (
		file, traceFile     string
		noSupervise, worker bool
		debugger            bool
		versions            []string
	)
	cmd := &cobra.Command{
		Use: "run --config FILE", Short: "Run a node", Args: cobra.NoArgs,
		Long: "run runs one node until SIGTERM or SIGINT. The node then transfers leadership, closes and exits\n" +
			"with status 0. A second signal ends it immediately. Logs go to stderr.\n\n" +
			"The command starts the node as a separate worker process. If the worker dies, the command\n" +
			"notifies the other nodes, so that they need not wait for a timeout, and restarts it. With\n" +
			"--no-supervise there is only one process.\n\n" +
			"With \"roles\": [\"api\"] in the config the node is a replica: it follows the chain and serves the\n" +
			"API, without a vote and keys.\n\n" +
			"The worker has the node's keys in memory. Without --allow-debugger it writes no core dump, and\n" +
			"only root can attach a debugger.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !noSupervise && !worker {
				return p.superviseNode(cmd, file, traceFile, debugger, versions)
			}
			if len(versions) > 0 {
				demonstrated := *p
				demonstrated.apps = chain.Renamed(p.apps[0], versions)
				p = &demonstrated
			}
			if !debugger {
				if err := forbidDumps(); err != nil {
					return err
				}
			}
			hangups, done := hangups()
			defer done()
			parent := supervise.Alone()
			if worker {
				var err error
				if parent, err = supervise.Attach(func() { os.Exit(1) }); err != nil {
					return err
				}
			}
			n, err := p.openNode(file)
			if err != nil {
				return err
			}
			if n.Config.Replica() {
				return p.runReplica(cmd, file, n, parent, hangups)
			}
			cmd.SetContext(parent.Context(cmd.Context()))
			for err == nil && cmd.Context().Err() == nil {
				if err = p.runNode(cmd, file, n, parent, traceFile, hangups); errors.Is(err, recovery.ErrStandby) {
					n, err = p.standBy(cmd, file, parent)
				}
			}
			return err
		},
	}
	addConfig(cmd, &file)
	cmd.Flags().StringVar(&traceFile, "trace", "",
		"append the node's messages, writes and decisions to this file as JSON lines, for a checker")
	cobra.CheckErr(cmd.MarkFlagRequired("config"))
	cmd.Flags().BoolVar(&noSupervise, "no-supervise", false,
		"run the node in this process, for debuggers and for containers that restart it")
	cmd.Flags().BoolVar(&debugger, "allow-debugger", false, "allow core dumps and debuggers, which can read the keys")
	cmd.Flags().BoolVar(&worker, "worker", false, "run as the worker of a supervisor")
	cmd.Flags().StringSliceVar(&versions, "versions", nil,
		"for demonstrations: have the application under these versions, the newest first")
	cobra.CheckErr(errors.Join(cmd.Flags().MarkHidden("worker"), cmd.Flags().MarkHidden("versions")))
	return cmd
}

// exitError is the exit status of a worker that has already printed its error.
type exitError int

func (e exitError) Error() string { return fmt.Sprintf("the node ended with status %d", int(e)) }

// superviseNode runs the node as a worker process. The worker reads the config and reports its errors.
func (p *program) superviseNode(cmd *cobra.Command, file, traceFile string, debugger bool, versions []string) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("start the worker: %w; use --no-supervise to run without one", err)
	}
	stderr := cmd.ErrOrStderr()
	if _, file := stderr.(*os.File); !file {
		stderr = &lockedWriter{to: stderr}
	}
	worker := []string{self, "run", "--config", file, "--worker"}
	if traceFile != "" {
		worker = append(worker, "--trace", traceFile)
	}
	if debugger {
		worker = append(worker, "--allow-debugger")
	}
	if len(versions) > 0 {
		worker = append(worker, "--versions", strings.Join(versions, ","))
	}
	hangups, done := hangups()
	defer done()
	status, err := supervise.Run(cmd.Context(), supervise.Options{
		Command: worker, Reload: hangups,
		Stdout: cmd.OutOrStdout(), Stderr: stderr,
		Logger: func(level, format string) zerolog.Logger {
			return newLogger(stderr, config.Log{Level: level, Format: format})
		},
		Notify: supervise.NotifySystemd,
	})
	if err == nil && status != 0 {
		return exitError(status)
	}
	return err
}

// hangups returns a channel for SIGHUP, which then no longer ends the process.
func hangups() (_ <-chan os.Signal, done func()) {
	ch := make(chan os.Signal, 1)
	signal.Notify(ch, syscall.SIGHUP)
	return ch, func() { signal.Stop(ch) }
}

func (p *program) runNode(cmd *cobra.Command, file string, files *config.Node, parent *supervise.Parent,
	traceFile string, hangups <-chan os.Signal,
) error {
	tuneGC()
	held := &holdingWriter{to: cmd.ErrOrStderr()}
	log, gate := newGatedLogger(held, files.Config.Log)
	cfg, err := nodeConfig(files, log)
	if err != nil {
		return err
	}
	cfg.Apps, cfg.SupervisorPID, cfg.Machine = p.apps, parent.PID(), machine()
	cfg.Status = longStart(held, parent)
	watchApps(&cfg, parent)
	if err := os.MkdirAll(cfg.StateDir, 0o700); err != nil {
		return fmt.Errorf("state_dir: %w", err)
	}
	if traceFile != "" {
		f, err := os.OpenFile(traceFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return fmt.Errorf("--trace: %w", err)
		}
		defer f.Close() //nolint:errcheck // the important data was written before it took effect
		cfg.Trace = trace.New(f, cfg.Logger)
	}
	reload := &reloader{
		program: p, file: file, gate: gate, log: log, parent: parent, now: files,
		gossipKeys: files.GossipKeys,
	}
	cfg.Reload = reload.reload
	n, err := openFolder(cmd.Context(), parent.PID() > 0, func() (*node.Node, error) { return node.New(cfg) })
	if errors.Is(err, execution.ErrWrongKey) {
		// The error of CheckProcessorKey names the file, so it comes first.
		err = errors.Join(files.CheckProcessorKey(), err)
	}
	if err != nil {
		return err
	}
	roles, err := newRoles(files, n, log)
	if err == nil {
		err = held.release()
	}
	if err != nil {
		return errors.Join(err, n.Close())
	}
	breakRules(n)
	reload.n = n
	hello := supervise.Hello{
		Notice: n.ExitNotice(), LogLevel: files.Config.Log.Level,
		LogFormat: files.Config.Log.Format,
	}
	if err := errors.Join(parent.Hello(hello), parent.Targets(n.NoticeTargets())); err != nil {
		return errors.Join(err, n.Close())
	}
	ctx, ended := context.WithCancelCause(cmd.Context())
	var reports sync.WaitGroup
	defer reports.Wait()
	reports.Go(func() { report(ctx, parent, n.Started(), func(ctx context.Context) { checkLoop(ctx, n, parent) }) })
	reports.Go(func() { parent.EndIfStuck(ctx, stuckAfter) })
	reports.Go(func() { reloadOnSignal(ctx, hangups, parent, reload.reload) })
	reports.Go(func() { roles(ctx) })
	err = n.Run(ctx)
	ended(err)
	if errors.Is(err, node.ErrStateDamaged) && parent.PID() > 0 {
		cfg.Logger.Error().Err(err).Msg("restarting")
		return exitError(statusRestart)
	}
	return err
}

// standBy runs in the place of a node until that may run again, and returns the node's files.
func (p *program) standBy(cmd *cobra.Command, file string, parent *supervise.Parent) (*config.Node, error) {
	files, cfg, err := p.openRecovery(file)
	if err != nil {
		return nil, err
	}
	cfg.Logger = newLogger(cmd.ErrOrStderr(), files.Config.Log)
	s, err := recovery.NewStandby(cmd.Context(), cfg)
	if err != nil {
		return nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- s.Run(cmd.Context()) }()
	_ = parent.Ready() // a missing supervisor ends the context
	for {
		_ = errors.Join(parent.Status(s.Waiting()), parent.Watchdog())
		select {
		case <-time.After(reportInterval):
		case err := <-ended:
			_ = parent.Status("running")
			return files, err
		}
	}
}

// longStart returns a function for the progress of a long start: the service manager gets it, and from then on the log
// is written at once.
func longStart(held *holdingWriter, parent *supervise.Parent) func(string) {
	return func(text string) {
		_ = held.release()
		_ = parent.Status(text)
	}
}

// stuckAfter is how long an application may execute one transaction. Its accesses to the state are limited, so it can
// only be in an endless loop of its own.
const stuckAfter = 30 * time.Second

// watchApps has the supervisor know which transaction an application executes, and which migration it tries. The
// built-in ledger needs no such care.
func watchApps(cfg *node.Config, parent *supervise.Parent) {
	if !slices.ContainsFunc(cfg.Apps, func(a chain.App) bool { _, builtIn := a.(chain.Ledger); return !builtIn }) {
		return
	}
	cfg.Supervisor = parent
}

// statusRestart is the exit status of a worker that requests a restart.
const statusRestart = 3

// folderTimeout is how long a worker waits for a data folder that is in use. After its supervisor was killed, the
// previous worker transfers leadership before it ends.
const folderTimeout = 3 * time.Second

// openFolder calls open. If wait is true, it waits for a data folder that is in use.
func openFolder[T any](ctx context.Context, wait bool, open func() (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, folderTimeout)
	defer cancel()
	for {
		n, err := open()
		if !wait || !errors.Is(err, blockstore.ErrInUse) {
			return n, err
		}
		again := time.NewTimer(10 * time.Millisecond)
		select {
		case <-again.C:
		case <-ctx.Done():
			again.Stop()
			return n, err
		}
	}
}

// reportInterval is how often a node reports that its owner loop runs, and the targets of its exit notice. The
// watchdog's timeout must be several times as long.
const reportInterval = time.Second

// report sends the state of a node to the supervisor and the service manager until ctx ends. check is called once in
// each reportInterval. It ignores errors: a missing supervisor is detected elsewhere.
func report(ctx context.Context, parent *supervise.Parent, started <-chan struct{}, check func(context.Context)) {
	tick := time.NewTicker(reportInterval)
	defer tick.Stop()
	for {
		select {
		case <-started:
			started = nil
			_ = parent.Ready()
		case <-tick.C:
			check(ctx)
		case <-ctx.Done():
			if !errors.Is(context.Cause(ctx), recovery.ErrStandby) { // then the process goes on
				_ = parent.Stopping()
			}
			return
		}
	}
}

// checkLoop reports that the owner loop of a node runs, and the targets of its exit notice.
func checkLoop(ctx context.Context, n *node.Node, parent *supervise.Parent) {
	turned, cancel := context.WithTimeout(ctx, reportInterval)
	defer cancel()
	if n.CheckLoop(turned) == nil {
		_ = parent.Watchdog()
	}
	_ = parent.Targets(n.NoticeTargets())
}

// reloadOnSignal calls reload for each SIGHUP and each request of the supervisor, until ctx ends. The results are only
// logged.
func reloadOnSignal(ctx context.Context, hangups <-chan os.Signal, parent *supervise.Parent,
	reload func(context.Context, wire.ReloadRequest) (wire.Reloaded, error),
) {
	for {
		select {
		case <-hangups:
		case <-parent.Reloads():
		case <-ctx.Done():
			return
		}
		_, _ = reload(ctx, wire.ReloadRequest{})
	}
}
