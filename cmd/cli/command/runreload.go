package command

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/cli/internal/reload"
	"github.com/baton-ha/baton/cmd/internal/supervise"
	"github.com/baton-ha/baton/node/api"
)

// reloader serves the requests to reload a running processor or replica: those of the admin socket, of SIGHUP and of
// the supervisor. It logs their results, and reports them to the service manager. It is safe for concurrent use.
type reloader struct {
	log    zerolog.Logger
	parent *supervise.Parent

	mu       sync.Mutex
	server   Node
	settings *reload.Reloader
}

// reload reads the files again, applies the settings that can change, and logs and returns the changed keys.
func (r *reloader) reload(context.Context) (api.Reloaded, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	select {
	case <-r.server.Started():
		_ = r.parent.Reloading()
		defer func() { _ = r.parent.Ready() }()
	default: // a node that is not ready must not report that it is
	}
	done, err := r.settings.Apply(r.server)
	if err != nil {
		r.log.Error().Str("why", oneLine(err)).Msg("config not reloaded, nothing has changed")
		return done, api.Rejected(oneLine(err))
	}
	r.log.Log().Str(zerolog.LevelFieldName, zerolog.InfoLevel.String()).
		Strs("changed", done.Changed).Strs("restart", done.Restart).Msg("config reloaded: " + reloadText(done))
	return done, nil
}

// run reloads for each SIGHUP and each request of the supervisor, until ctx ends. The results are only logged. In
// between, it keeps the node's report of a pending restart up to date.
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
			r.settings.ReportPending(r.server)
			r.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// processLog is the log of the worker and of its supervisor.
type processLog struct {
	gate   *logGate
	parent *supervise.Parent
	format string
}

// SetLevel implements [reload.Log].
func (l processLog) SetLevel(level string) {
	l.gate.set(level)
	_ = l.parent.Level(level, l.format) // a missing supervisor is detected elsewhere
}
