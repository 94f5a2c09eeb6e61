package runcmd

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/reload"
	"github.com/baton-ha/baton/node/cli/internal/supervise"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// reloader handles config reloads of a running processor or replica, whether requested through the admin socket, by
// SIGHUP or by the supervisor. It logs each result and notifies the service manager. It is safe for concurrent use.
type reloader struct {
	log    zerolog.Logger
	parent *supervise.Parent

	mu       sync.Mutex
	server   cmdutil.Node
	settings *reload.Reloader
}

// reload rereads the node's files, applies the reloadable settings, and logs and returns the keys that changed.
func (r *reloader) reload(context.Context) (adminapi.ReloadResult, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	select {
	case <-r.server.Started():
		_ = r.parent.NotifyReloading()
		defer func() { _ = r.parent.NotifyReady() }()
	default: // still starting: the Ready call that ends a reload would wrongly report readiness
	}
	done, err := r.settings.Apply(r.server)
	if err != nil {
		r.log.Error().Str("reason", cmdutil.OneLine(err)).Msg("config not reloaded, nothing has changed")
		return done, apierror.Rejected(cmdutil.OneLine(err))
	}
	r.log.Log().Str(zerolog.LevelFieldName, zerolog.InfoLevel.String()).
		Strs("changed", done.Changed).Strs("restart", done.Restart).
		Msg("config reloaded: " + cmdutil.FormatReloadResult(done))
	return done, nil
}

// run reloads the config on every SIGHUP or supervisor request until ctx is canceled; the results are only logged.
// Once per second it also checks for changes on disk that require a restart.
func (r *reloader) run(ctx context.Context, hangups <-chan os.Signal) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-hangups:
			_, _ = r.reload(ctx)
		case <-r.parent.Reloads():
			_, _ = r.reload(ctx)
		case <-tick.C:
			r.mu.Lock()
			r.settings.ReportPendingRestart(r.server)
			r.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// processLog applies log level changes to both the worker and its supervisor.
type processLog struct {
	gate   *levelFilter
	parent *supervise.Parent
	format string
}

// SetLevel implements [reload.Log].
func (l processLog) SetLevel(level string) {
	l.gate.set(level)
	_ = l.parent.SetLogLevel(level, l.format) // the loss of the supervisor is detected elsewhere
}
