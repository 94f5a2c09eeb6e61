package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
)

const (
	maxAdminConns        = 32
	adminTimeout         = 10 * time.Second
	adminTransferTimeout = 30 * time.Second
	maxAdminBodyBytes    = 8 << 10
)

// Admin serves a node's admin socket. Call [Admin.Start] once, then [Admin.Shutdown].
type Admin struct {
	dataDir string
	backend AdminBackend
	log     zerolog.Logger
	router  *router
	http    *httpserver.Server
	conns   fairshare.Listener
}

// NewAdmin returns the admin server for the node whose data directory is dataDir. It does not listen until
// [Admin.Start] is called.
func NewAdmin(dataDir string, backend AdminBackend, log zerolog.Logger) *Admin {
	a := &Admin{dataDir: dataDir, backend: backend, log: log}
	a.conns.Pool = fairshare.NewPool(maxAdminConns)
	one := fairshare.NewPool(1)
	a.router = newRouter(log, nil, adminTimeout, []route{
		{method: http.MethodPost, path: admin.PathTransfer, pool: one, handle: a.postTransfer},
		{method: http.MethodGet, path: admin.PathMembers, handle: a.getMembers},
		{method: http.MethodPost, path: admin.PathMembers, pool: one, handle: a.postMembers},
		{method: http.MethodGet, path: admin.PathStatus, handle: a.getStatus},
		{method: http.MethodGet, path: admin.PathInspect + "{topic}", handle: a.getInspection},
		{method: http.MethodPost, path: admin.PathPause, pool: one, handle: a.postPause},
		{method: http.MethodPost, path: admin.PathDisabled, pool: one, handle: a.postDisabled},
		{method: http.MethodPost, path: admin.PathAcceptLoss, pool: one, handle: a.postAcceptLoss},
		{method: http.MethodPost, path: admin.PathBootstrap, pool: one, handle: a.postBootstrap},
		{method: http.MethodPost, path: admin.PathReload, pool: one, handle: a.postReload},
		{method: http.MethodGet, path: admin.PathKeys, handle: a.getKeys},
		{method: http.MethodPost, path: admin.PathPrepare, handle: a.postPrepare},
		{method: http.MethodPost, path: admin.PathRotate, handle: a.postRotate},
		{method: http.MethodGet, path: admin.PathUpgrade, handle: a.getUpgrade},
		{method: http.MethodPost, path: admin.PathUpgrade, pool: one, handle: a.postUpgrade},
		{method: http.MethodPost, path: admin.PathRehearse, pool: fairshare.NewPool(1), handle: a.postRehearsal},
		{
			method: http.MethodGet, path: admin.PathProfile + "{name}", pool: fairshare.NewPool(1),
			handle: a.getProfile, params: []param{{name: "seconds"}, {name: "debug"}},
		},
		{
			method: http.MethodGet, path: admin.PathExport, pool: fairshare.NewPool(1), handle: a.getExport,
			params: []param{{name: "from"}, {name: "to"}, {name: "state"}},
		},
		{method: http.MethodGet, path: admin.PathBackup, handle: a.getBackup},
		{method: http.MethodPost, path: admin.PathBackup, handle: a.postBackup},
		{method: http.MethodGet, path: admin.PathBackupState, handle: a.getBackupState},
		{
			method: http.MethodGet, path: admin.PathHistory, handle: a.getHistory,
			params: []param{{name: "from"}, {name: "to"}},
		},
		{method: http.MethodPost, path: admin.PathHistory, pool: fairshare.NewPool(1), handle: a.postHistory},
	})
	a.http = newSocketServer(a.router, log)
	return a
}

func newSocketServer(h http.Handler, log zerolog.Logger) *httpserver.Server {
	return httpserver.New(h, httpserver.Timeouts{
		Header: adminTimeout, Read: adminTimeout, Write: adminTimeout, Idle: adminTimeout,
	}, 16<<10, log)
}

// ServeAPI makes the public API's /v1/ routes available on the admin socket, without token checks or rate limiting.
// Call it before Start.
func (a *Admin) ServeAPI(s *Server) {
	a.router.mux.HandleFunc("/v1/", func(w http.ResponseWriter, r *http.Request) {
		s.router.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), operatorKey{}, true)))
	})
}

// Start listens on the admin socket and serves in the background. ctx applies only to the call itself. Start removes a
// stale socket left by a dead process, and returns [admin.ErrInUse] if another process is serving the socket.
func (a *Admin) Start(ctx context.Context) error {
	l, err := admin.Listen(ctx, a.dataDir)
	if err != nil {
		return err
	}
	a.conns.Listener = l
	a.http.Start(&a.conns, nil)
	return nil
}

// Failed returns a channel that receives one error if the server stops for any reason other than [Admin.Shutdown].
func (a *Admin) Failed() <-chan error { return a.http.Failed() }

// Shutdown stops listening, removes the socket, and waits for in-flight requests until ctx is done. It is safe to call
// more than once, and without a preceding [Admin.Start].
func (a *Admin) Shutdown(ctx context.Context) error {
	if err := a.http.Shutdown(ctx); err != nil {
		return fmt.Errorf("admin socket: %w", err)
	}
	return nil
}

// getMembers handles GET /members.
func (a *Admin) getMembers(w http.ResponseWriter, _ *http.Request) error {
	a.router.writeJSON(w, http.StatusOK, adminapi.MembersOf(a.backend.Status()))
	return nil
}

// getStatus handles GET /status.
func (a *Admin) getStatus(w http.ResponseWriter, _ *http.Request) error {
	status := a.backend.Status()
	if status.Members == nil {
		status.Members = []api.Member{}
	}
	a.router.writeJSON(w, http.StatusOK, status)
	return nil
}

// readBody reads the request body and then clears the read deadline, which would otherwise cancel a long-running
// request.
func (a *Admin) readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxAdminBodyBytes+1))
	if err != nil {
		return nil, apierror.Malformed("request body is incomplete")
	}
	if len(body) > maxAdminBodyBytes {
		return nil, apierror.TooLarge(maxAdminBodyBytes)
	}
	a.router.setReadDeadline(w, time.Time{})
	return body, nil
}

// readJSON reads the request body and decodes it into v.
func (a *Admin) readJSON(w http.ResponseWriter, r *http.Request, v any) error {
	body, err := a.readBody(w, r)
	if err != nil {
		return err
	}
	return decodeJSON(body, v)
}

// readOptionalJSON is like readJSON, but accepts an empty body and then leaves v unchanged.
func (a *Admin) readOptionalJSON(w http.ResponseWriter, r *http.Request, v any) error {
	body, err := a.readBody(w, r)
	if err != nil || len(body) == 0 {
		return err
	}
	return decodeJSON(body, v)
}

// postMembers handles POST /members. It applies a membership change and responds with the resulting members.
func (a *Admin) postMembers(w http.ResponseWriter, r *http.Request) error {
	var req adminapi.MemberRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	switch req.Op {
	case adminapi.MemberAdd, adminapi.MemberReplace, adminapi.MemberRemove, adminapi.MemberPromote,
		adminapi.MemberLeave:
	default:
		return apierror.Malformed(fmt.Sprintf("op is %.32q: must be add, replace, remove, promote or leave", req.Op))
	}
	if req.ID == "" {
		req.ID = a.backend.Status().ID
	}
	if a.backend.Membership == nil {
		return notMemberError()
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTimeout)
	defer cancel()
	if err := a.backend.ChangeMember(ctx, req); err != nil {
		if errors.Is(err, context.DeadlineExceeded) && r.Context().Err() == nil {
			return apierror.Unavailable("membership change did not complete within " + adminTransferTimeout.String() +
				"; it may still take effect")
		}
		return err
	}
	a.log.Info().Str("op", req.Op).Str("member", req.ID).Msg("changed membership at operator's request")
	return a.getMembers(w, r)
}

// postTransfer handles POST /leader/transfer and responds with the new leader. The request body is optional.
func (a *Admin) postTransfer(w http.ResponseWriter, r *http.Request) error {
	var req adminapi.TransferRequest
	if err := a.readOptionalJSON(w, r, &req); err != nil {
		return err
	}
	if a.backend.Membership == nil {
		return notMemberError()
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTimeout)
	defer cancel()
	if err := a.backend.TransferLeadership(ctx, req.To); err != nil {
		if errors.Is(err, context.DeadlineExceeded) && r.Context().Err() == nil {
			return apierror.Unavailable("no other node became leader within " + adminTransferTimeout.String())
		}
		return err
	}
	a.log.Info().Str("to", req.To).Msg("transferred leadership at operator's request")
	a.router.writeJSON(w, http.StatusOK, leaderOf(a.backend.Status()))
	return nil
}

// postReload handles POST /reload and responds with the config keys that changed.
func (a *Admin) postReload(w http.ResponseWriter, r *http.Request) error {
	done, err := a.backend.Reload(r.Context())
	return a.router.reply(w, done, err)
}

// getUpgrade handles GET /upgrade.
func (a *Admin) getUpgrade(w http.ResponseWriter, r *http.Request) error {
	status, err := a.backend.UpgradeStatus(r.Context())
	return a.router.reply(w, status, err)
}

// getUpgrade handles GET /v1/upgrade.
func (s *Server) getUpgrade(w http.ResponseWriter, r *http.Request) error {
	status, err := s.backend.UpgradeStatus(r.Context())
	return s.router.reply(w, status, err)
}

// postUpgrade handles POST /upgrade. It proposes or cancels an upgrade and responds with the resulting upgrade status.
func (a *Admin) postUpgrade(w http.ResponseWriter, r *http.Request) error {
	var req adminapi.UpgradeRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTimeout)
	defer cancel()
	var result adminapi.UpgradeResult
	var err error
	switch {
	case req.Op != adminapi.UpgradePropose && req.Op != adminapi.UpgradeCancel:
		err = apierror.Malformed(fmt.Sprintf("op is %.32q: must be propose or cancel", req.Op))
	case a.backend.Upgrader == nil:
		err = notMemberError()
	case req.Op == adminapi.UpgradePropose:
		result.Warnings, err = a.backend.RequestUpgrade(ctx, req)
	default:
		err = a.backend.CancelUpgrade(ctx)
	}
	if err != nil {
		return err
	}
	a.log.Info().Str("op", req.Op).Str("version", req.Version).Msg("changed upgrade proposal at operator's request")
	result.Upgrade, err = a.backend.UpgradeStatus(r.Context())
	return a.router.reply(w, result, err)
}

// postRehearsal handles POST /upgrade/rehearse. It responds once the rehearsal has finished. A rehearsal reads the
// entire state, so it has no time limit, and is canceled when the client disconnects.
func (a *Admin) postRehearsal(w http.ResponseWriter, r *http.Request) error {
	var req adminapi.RehearsalRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	if a.backend.Upgrader == nil {
		return notMemberError()
	}
	result, err := a.backend.RehearseUpgrade(r.Context(), req)
	return a.router.reply(w, result, err)
}
