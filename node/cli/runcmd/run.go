package runcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/datacmd"
	"github.com/baton-ha/baton/node/cli/internal/host"
	"github.com/baton-ha/baton/node/cli/internal/reload"
	"github.com/baton-ha/baton/node/cli/internal/supervise"
	"github.com/baton-ha/baton/node/cli/terminal/logqueue"
	"github.com/baton-ha/baton/node/internal/consensus/trace"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/gctune"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/replica"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

func newRunCmd(p *cmdutil.Program) *cobra.Command {
	var (
		file, traceFile     string
		noSupervise, worker bool
		debugger            bool
	)
	cmd := &cobra.Command{
		Use: "run", Short: "Run a node", Args: cobra.NoArgs,
		Long: "run runs one node until it receives SIGTERM or SIGINT. The node then transfers leadership, shuts\n" +
			"down gracefully and exits with status 0. A second signal terminates it immediately. Logs go to\n" +
			"stderr; if the reader is too slow, lines are dropped and counted.\n\n" +
			"The node runs in a separate worker process. If the worker dies, run notifies the other nodes, so\n" +
			"that they do not have to wait for a timeout, and restarts the worker. With --no-supervise there is\n" +
			"only one process.\n\n" +
			"If the config contains \"roles\": [\"api\"], the node is a replica: it follows the chain and\n" +
			"serves the API, but does not vote and holds no keys.\n\n" +
			"The worker holds the node's keys in memory. Unless you pass --allow-debugger, it does not write\n" +
			"core dumps, and only root can attach a debugger.",
		Example: "  baton run --config cluster/node1/config.json",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			stderr := cmd.ErrOrStderr()
			if _, file := stderr.(*os.File); !file {
				stderr = zerolog.SyncWriter(stderr)
			}
			logs := logqueue.New(stderr)
			cmd.SetErr(logs)
			defer func() {
				if status := reportFailure(p, logs, file, err); status != 0 {
					err = cmdutil.ExitError(status)
				}
				logs.Close()
			}()
			if !noSupervise && !worker {
				return superviseNode(p, cmd, stderr, file, traceFile, debugger)
			}
			hangups, done := notifySIGHUP()
			defer done()
			parent := supervise.Unsupervised()
			if worker {
				if parent, err = supervise.Attach(func() { os.Exit(1) }); err != nil {
					return err
				}
			}
			defer parent.NotifyExiting() //nolint:errcheck // a supervisor that is gone restarts nothing
			parent.NotifyStarting()
			if !debugger {
				if err := disableCoreDumps(); err != nil {
					return err
				}
			}
			n, err := p.LoadForStart(file)
			if err == nil {
				err = host.CheckNotRoot(n.Config)
			}
			if err != nil {
				return err
			}
			cmd.SetContext(parent.Context(cmd.Context()))
			for err == nil && cmd.Context().Err() == nil {
				if err = runNode(p, cmd, file, n, parent, traceFile, hangups); errors.Is(err, recovery.ErrHalted) {
					parent.NotifyStarting()
					n, err = runHaltedNode(p, cmd, file, parent)
					parent.NotifyStarting()
				}
			}
			return err
		},
	}
	cmdutil.AddConfigFlag(cmd, &file)
	cmd.Flags().StringVar(&traceFile, "trace", "",
		"append the node's messages, writes and decisions to this file as JSON lines, for a protocol checker")
	cmd.Flags().BoolVar(&noSupervise, "no-supervise", false,
		"run the node in this process, for debuggers and for containers that handle restarts")
	cmd.Flags().BoolVar(&debugger, "allow-debugger", false, "allow core dumps and debuggers, which can read the keys")
	cmd.Flags().BoolVar(&worker, "worker", false, "run as the worker of a supervisor")
	cobra.CheckErr(cmd.Flags().MarkHidden("worker"))
	return cmd
}

// reportFailure is like [cmdutil.Program.PrintError], but writes a JSON line if the config in file asks for a JSON log.
func reportFailure(p *cmdutil.Program, stderr io.Writer, file string, err error) int {
	if err == nil || errors.As(err, new(cmdutil.ExitError)) || !config.LogsJSON(file) {
		return p.PrintError(stderr, err)
	}
	log := newLogger(stderr, config.Log{Level: "error", Format: "json"})
	log.Error().Msg(cmdutil.OneLine(err))
	return 1
}

// superviseNode runs the node in a worker process and supervises it. The worker loads the config and reports any
// errors in it. The worker writes directly to stderr, because it has its own log queue.
func superviseNode(
	p *cmdutil.Program, cmd *cobra.Command, stderr io.Writer, file, traceFile string, debugger bool,
) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("start the worker: %w; use --no-supervise to run without a supervisor", err)
	}
	worker := []string{self, "run", "--config", file, "--worker"}
	if traceFile != "" {
		worker = append(worker, "--trace", traceFile)
	}
	if debugger {
		worker = append(worker, "--allow-debugger")
	}
	if len(p.Renamed) > 0 {
		worker = append(worker, "--versions", strings.Join(p.Renamed, ","))
	}
	hangups, done := notifySIGHUP()
	defer done()
	status, err := supervise.Run(cmd.Context(), supervise.Options{
		Command: worker, Reload: hangups,
		Stdout: cmd.OutOrStdout(), Stderr: stderr,
		Logger: func(level, format string) zerolog.Logger {
			log := newLogger(cmd.ErrOrStderr(), config.Log{Level: level, Format: format})
			cmd.ErrOrStderr().(*logqueue.Queue).ReportTo(log)
			return log
		},
		Notify: supervise.NotifySystemd,
	})
	if err == nil && status != 0 {
		return cmdutil.ExitError(status)
	}
	return err
}

// notifySIGHUP returns a channel that receives SIGHUP. Until done is called, the signal does not terminate the process.
func notifySIGHUP() (_ <-chan os.Signal, done func()) {
	ch := make(chan os.Signal, 1)
	signal.Notify(ch, syscall.SIGHUP)
	return ch, func() { signal.Stop(ch) }
}

// newServer opens a processor or a replica, depending on the roles in the config.
func newServer(files *config.Node, cfg processor.Config) (cmdutil.Node, error) {
	if files.Config.IsReplica() {
		return replica.New(replica.Config{Config: cfg.Config, Upstream: files.Config.Upstream})
	}
	n, err := processor.New(cfg)
	if errors.Is(err, execution.ErrWrongKey) {
		// Put the error from CheckProcessorKey first, because it includes the path of the key file.
		err = errors.Join(files.CheckProcessorKey(), err)
	}
	return n, err
}

// runNode runs a processor or a replica until it stops.
func runNode(p *cmdutil.Program, cmd *cobra.Command, file string, files *config.Node, parent *supervise.Parent,
	traceFile string, hangups <-chan os.Signal,
) error {
	stateCacheBytes, _ := files.Config.Limits.StateCache()
	gctune.Start(stateCacheBytes)
	logs := cmd.ErrOrStderr().(*logqueue.Queue)
	held := &deferredWriter{to: logs}
	log, gate := newFilteredLogger(held, files.Config.Log)
	log = log.Hook(&repeatLimiter{})
	logs.ReportTo(log)
	for _, v := range p.EnvVars(files.Config) {
		log.Info().Msg(v.String())
	}
	metrics := []prometheus.Collector{logs.Metric("baton_log_lines_dropped_total",
		"Log lines dropped because the log reader was too slow or had exited.")}
	cfg := processor.NewConfig(files)
	cfg.Logger = log
	cfg.Apps = p.Apps
	cfg.Version = p.Release
	cfg.SupervisorPID = parent.PID()
	if death, died := parent.LastCrash(); died {
		cfg.LastCrash = health.Crash(death)
	}
	cfg.Status = func(text string) {
		_ = held.release() // a slow startup is reporting progress, so stop holding back its log
		_ = parent.SetStatus(text)
	}
	cfg.Interrupt = cmd.Context().Done()
	ownApp := func(a chain.App) bool { return !statemachine.IsLedger(a) }
	if parent.PID() > 0 && slices.ContainsFunc(p.Apps, ownApp) {
		// Only custom applications need this: no transaction can crash or hang the built-in ledger.
		cfg.Supervisor = parent
	}
	if !files.Config.IsReplica() {
		if err := blockstore.MakeDir(blockstore.Disk(), cfg.MetaDir); err != nil {
			return fmt.Errorf("meta_dir: %w", err)
		}
		if err := provision.RemoveUnusedBootstrapFile(files); err != nil {
			return err
		}
	}
	if err := host.SyncFiles(file, files.Config); err != nil {
		return err
	}
	if traceFile != "" && !files.Config.IsReplica() {
		// O_RDWR, so that opening a named pipe does not block until it has a reader.
		f, err := os.OpenFile(traceFile, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
		if err != nil {
			return fmt.Errorf("--trace: %w", err)
		}
		defer f.Close() //nolint:errcheck // the important data was written before it took effect
		cfg.Trace = trace.New(f, log)
		// A trace checker needs each line to be written before the action that it records. We can do that
		// synchronously only for a regular file. A pipe could block the node, so its lines are queued.
		if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
			lines := logqueue.New(f)
			defer lines.Close()
			lines.ReportTo(log.With().Str("component", "trace").Logger())
			cfg.Trace = trace.New(lines, log)
			metrics = append(metrics, lines.Metric("baton_trace_lines_dropped_total",
				"Trace lines dropped because the reader of the --trace pipe was too slow or had exited."))
		}
	}
	level := processLog{gate: gate, parent: parent, format: files.Config.Log.Format}
	reloads := &reloader{log: log, parent: parent, settings: reload.New(&p.Binary, file, files, level)}
	cfg.Reload = reloads.reload
	n, err := openServer(cmd.Context(), files, cfg)
	if errors.Is(err, context.Canceled) {
		return nil // a shutdown that interrupts startup is not a failure
	}
	if errors.Is(err, execution.ErrWrongChain) {
		return fmt.Errorf("%w; if genesis.json matches the other nodes' copies, run `%s reinit`",
			err, p.Program)
	}
	if err != nil {
		return err
	}
	for _, m := range cmdutil.ModulesImplementing[cmdutil.NodeModule](p) {
		err = errors.Join(err, m.Attach(p, files, n, log))
	}
	for _, m := range metrics {
		err = errors.Join(err, n.AddMetrics(m))
	}
	if err == nil {
		err = held.release()
	}
	if err != nil {
		return errors.Join(err, n.Close())
	}
	reloads.server = n
	if err := sendHello(cmd.Context(), parent, n, files.Config.Log); err != nil {
		return errors.Join(err, n.Close())
	}
	ctx, ended := context.WithCancelCause(cmd.Context())
	var reports sync.WaitGroup
	defer reports.Wait()
	reports.Go(func() { reportStatus(ctx, p, parent, n) })
	reports.Go(func() { reloads.run(ctx, hangups) })
	err = n.Run(ctx)
	ended(err)
	if shouldRestart(parent, err) {
		cfg.Logger.Error().Err(err).Msg("restarting")
		return cmdutil.ExitError(supervise.StatusRestart)
	}
	return err
}

// shouldRestart reports whether the supervisor should start a new worker after the node has stopped with err.
func shouldRestart(parent *supervise.Parent, err error) bool {
	return parent.Restarting() || errors.Is(err, execution.ErrStateCorrupt) && parent.PID() > 0
}

// runHaltedNode keeps the process in the halted state until the node is allowed to run again. It returns the node's
// files.
func runHaltedNode(
	p *cmdutil.Program, cmd *cobra.Command, file string, parent *supervise.Parent,
) (*config.Node, error) {
	files, cfg, err := datacmd.OpenRecovery(p, file)
	if err == nil {
		err = files.Config.CheckExposure() // the file may have changed since the start
	}
	if err != nil {
		return nil, err
	}
	cfg.Logger = newLogger(cmd.ErrOrStderr(), files.Config.Log)
	s, err := recovery.NewHaltedNode(cmd.Context(), cfg)
	if err != nil {
		if cmd.Context().Err() != nil {
			return files, nil //nolint:nilerr // a shutdown that interrupts startup is not a failure
		}
		return nil, err
	}
	ended := make(chan error, 1)
	go func() { ended <- s.Run(cmd.Context()) }()
	_ = parent.NotifyReady() // if the supervisor is gone, the context is canceled anyway
	for {
		_ = errors.Join(parent.SetStatus("HALTED: "+s.HaltReason()), parent.PingWatchdog())
		select {
		case <-time.After(reportInterval):
		case err := <-ended:
			_ = parent.SetStatus("running")
			return files, err
		}
	}
}

// dirLockTimeout is how long a worker waits for a locked data directory. If the previous supervisor was killed, its
// worker may still hold the lock while it transfers leadership and finishes its requests.
const dirLockTimeout = fullnode.StopTimeout + time.Second

// openServer calls newServer. Under a supervisor, it retries for up to dirLockTimeout while the data directory is
// locked.
func openServer(ctx context.Context, files *config.Node, cfg processor.Config) (cmdutil.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, dirLockTimeout)
	defer cancel()
	for {
		n, err := newServer(files, cfg)
		if cfg.SupervisorPID == 0 || !errors.Is(err, blockstore.ErrInUse) || !wait.Sleep(ctx, 10*time.Millisecond) {
			return n, err
		}
	}
}

// sendHello sends the log settings to the supervisor. For a processor it also sends the exit notice, which the
// supervisor delivers to the peers if the worker dies.
func sendHello(ctx context.Context, parent *supervise.Parent, s cmdutil.Node, log config.Log) error {
	hello := supervise.Hello{LogLevel: log.Level, LogFormat: log.Format}
	n, ok := s.(*processor.Node)
	if !ok {
		return parent.SendHello(hello)
	}
	hello.Notice, hello.Source = n.ExitNotice(), n.NoticeSource(ctx)
	return errors.Join(parent.SendHello(hello), parent.SetNoticeTargets(n.NoticeTargets()))
}

// reportInterval is how often a node sends its watchdog heartbeat, and the current recipients of its exit notice, to
// the supervisor. The watchdog timeout must be several times longer.
const reportInterval = time.Second

// reportStatus sends the node's status to the supervisor and the service manager until ctx is canceled. It ignores
// errors, because the loss of the supervisor is detected elsewhere.
func reportStatus(ctx context.Context, p *cmdutil.Program, parent *supervise.Parent, s cmdutil.Node) {
	started := s.Started()
	tick := time.NewTicker(reportInterval)
	defer tick.Stop()
	for {
		select {
		case <-started:
			started = nil
			_ = parent.NotifyReady()
		case <-tick.C:
			if n, ok := s.(*processor.Node); ok {
				pingWatchdog(ctx, n, parent)
			} else {
				_ = parent.PingWatchdog()
			}
			if started == nil {
				_ = parent.SetStatus(p.SubstituteName(s.Cluster().Verdict.Text))
			}
		case <-ctx.Done():
			// Do not report "stopping" if the node has halted or is about to restart: the service keeps running.
			cause := context.Cause(ctx)
			if !errors.Is(cause, recovery.ErrHalted) && !shouldRestart(parent, cause) {
				_ = parent.NotifyStopping()
			}
			return
		}
	}
}

// pingWatchdog sends a watchdog heartbeat if the node's owner loop is responsive, and updates the recipients of the
// node's exit notice.
func pingWatchdog(ctx context.Context, n *processor.Node, parent *supervise.Parent) {
	ctx, cancel := context.WithTimeout(ctx, reportInterval)
	defer cancel()
	if n.CheckLoop(ctx) == nil {
		_ = parent.PingWatchdog()
	}
	_ = parent.SetNoticeTargets(n.NoticeTargets())
}
