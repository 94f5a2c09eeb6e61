package cli

import (
	"context"
	"errors"
	"os"
	"reflect"
	"slices"
	"sync"

	"github.com/rs/zerolog"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/internal/supervise"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/replica"
)

// replicaConfig returns the replica's settings from its files.
func replicaConfig(files *config.Node, log zerolog.Logger) (replica.Config, error) {
	n, err := nodeConfig(files, log)
	return replica.Config{Config: n.Config, Upstream: files.Config.Upstream}, err
}

// runReplica runs a node with the role api. Its supervisor only restarts it: nobody has to learn of its exit.
func (p *program) runReplica(cmd *cobra.Command, file string, files *config.Node, parent *supervise.Parent,
	hangups <-chan os.Signal,
) error {
	tuneGC()
	held := &holdingWriter{to: cmd.ErrOrStderr()}
	log, gate := newGatedLogger(held, files.Config.Log)
	cfg, err := replicaConfig(files, log)
	if err != nil {
		return err
	}
	cfg.Apps, cfg.SupervisorPID, cfg.Status = p.apps, parent.PID(), longStart(held, parent)
	reload := &replicaReloader{program: p, file: file, gate: gate, log: log, parent: parent, now: files}
	cfg.Reload = reload.reload
	r, err := openFolder(cmd.Context(), parent.PID() > 0, func() (*replica.Replica, error) { return replica.New(cfg) })
	if err != nil {
		return err
	}
	reload.r = r
	roles, err := newRoles(files, r, log)
	if err == nil {
		err = held.release()
	}
	if err != nil {
		return errors.Join(err, r.Close())
	}
	if err := parent.Hello(supervise.Hello{
		LogLevel:  files.Config.Log.Level,
		LogFormat: files.Config.Log.Format,
	}); err != nil {
		return errors.Join(err, r.Close())
	}
	ctx, ended := context.WithCancel(parent.Context(cmd.Context()))
	var reports sync.WaitGroup
	defer reports.Wait()
	defer ended()
	reports.Go(func() { report(ctx, parent, r.Started(), func(context.Context) { _ = parent.Watchdog() }) })
	reports.Go(func() { reloadOnSignal(ctx, hangups, parent, reload.reload) })
	reports.Go(func() { roles(ctx) })
	err = r.Run(ctx)
	if errors.Is(err, execution.ErrStateDamaged) && parent.PID() > 0 {
		cfg.Logger.Error().Err(err).Msg("restarting")
		return exitError(statusRestart)
	}
	return err
}

// replicaReloader reloads the config of a running replica. It is safe for concurrent use.
type replicaReloader struct {
	program *program
	file    string
	gate    *logGate
	log     zerolog.Logger
	parent  *supervise.Parent

	mu  sync.Mutex
	r   *replica.Replica
	now *config.Node // current settings; those that need a restart keep their old values
}

// reload applies changes of the log level, the rate limit and the certificate, and names the changes that need a
// restart.
func (l *replicaReloader) reload(context.Context, wire.ReloadRequest) (wire.Reloaded, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-l.r.Started():
		_ = l.parent.Reloading()
		defer func() { _ = l.parent.Ready() }()
	default: // a replica that is not ready must not report that it is
	}
	done := wire.Reloaded{Changed: []string{}, Restart: []string{}}
	next, err := l.program.Open(l.file)
	if err == nil && next.TLS != nil && l.now.TLS != nil && !sameCertificate(next, l.now) {
		if err = l.r.SetCertificate(*next.TLS); err == nil {
			l.now.TLS = next.TLS
			done.Changed = append(done.Changed, keyTLSCert)
		}
	}
	if err != nil {
		l.log.Error().Str("why", oneLine(err)).Msg("config not reloaded, nothing has changed")
		return done, api.NotReloadable(oneLine(err))
	}
	now, want := l.now.Config, next.Config
	if now.Log.Level != want.Log.Level {
		l.gate.set(want.Log.Level)
		_ = l.parent.Level(want.Log.Level, now.Log.Format)
		now.Log.Level = want.Log.Level
		done.Changed = append(done.Changed, keyLevel)
	}
	if now.API.RateLimit != want.API.RateLimit || now.API.RateBurst != want.API.RateBurst {
		l.r.SetRateLimit(want.API.RateLimit, want.API.RateBurst)
		now.API.RateLimit, now.API.RateBurst = want.API.RateLimit, want.API.RateBurst
		done.Changed = append(done.Changed, keyRateLimit)
	}
	old := settings(now)
	for key, value := range settings(want) {
		if !reflect.DeepEqual(old[key], value) {
			done.Restart = append(done.Restart, key)
		}
	}
	slices.Sort(done.Restart)
	l.log.Log().Str(zerolog.LevelFieldName, zerolog.InfoLevel.String()).
		Strs("changed", done.Changed).Strs("restart", done.Restart).Msg("config reloaded: " + reloadText(done))
	return done, nil
}
