package server

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// Operator changes the settings that apply to the whole cluster.
type Operator interface {
	// Pause suspends automatic membership changes for the given duration; 0 resumes them. It may be called on any
	// node, and returns once a majority has stored the change. If the request is rejected, an [*api.Error] gives the
	// reason.
	Pause(ctx context.Context, length time.Duration) (adminapi.PauseResult, error)
	// Disable changes the set of disabled message types. Like Pause, it may be called on any node, and returns once a
	// majority has stored the change.
	Disable(ctx context.Context, req adminapi.DisableRequest) (adminapi.Disabled, error)
	// AcceptLoss records that the history that no member currently stores is permanently lost, which clears the
	// warning about it. Like Pause, it may be called on any node, and returns once a majority has stored the change.
	// It returns the height that follows the latest missing block.
	AcceptLoss(ctx context.Context) (block.Height, error)
}

// Inspector collects diagnostics from the members.
type Inspector interface {
	// Inspect collects diagnostics on a topic from this node and all its peers. It returns within 30 seconds.
	Inspect(ctx context.Context, topic adminapi.Topic) []adminapi.Inspection
}

// Bootstrapper starts a new chain.
type Bootstrapper interface {
	// Bootstrap allows a new chain to start for the first time. It may be called on any node. If the request is
	// rejected, an [*api.Error] gives the reason.
	Bootstrap(ctx context.Context) error
}

// operator returns the backend, or an error if the node is a replica.
func (a *Admin) operator() (*AdminBackend, error) {
	if a.backend.Operator != nil {
		return &a.backend, nil
	}
	return nil, apierror.Rejected("a replica is not a cluster member: run this command with a processor's config")
}

// getInspection handles GET /inspect/{topic} and responds with an array of [adminapi.Inspection].
func (a *Admin) getInspection(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	a.router.writeJSON(w, http.StatusOK, o.Inspect(r.Context(), adminapi.Topic(r.PathValue("topic"))))
	return nil
}

// postPause handles POST /pause.
func (a *Admin) postPause(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	var req adminapi.PauseRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	if req.DurationMs < 0 || req.DurationMs > adminapi.MaxPause.Milliseconds() {
		return apierror.Malformed(fmt.Sprintf("duration_ms is %d: must be 0 to %d",
			req.DurationMs, adminapi.MaxPause.Milliseconds()))
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTimeout)
	defer cancel()
	paused, err := o.Pause(ctx, time.Duration(req.DurationMs)*time.Millisecond)
	return a.router.reply(w, paused, err)
}

// postDisabled handles POST /disabled.
func (a *Admin) postDisabled(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	var req adminapi.DisableRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTimeout)
	defer cancel()
	disabled, err := o.Disable(ctx, req)
	return a.router.reply(w, disabled, err)
}

// postAcceptLoss handles POST /history/accept-loss.
func (a *Admin) postAcceptLoss(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTimeout)
	defer cancel()
	below, err := o.AcceptLoss(ctx)
	return a.router.reply(w, below, err)
}

// postBootstrap handles POST /bootstrap.
func (a *Admin) postBootstrap(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	return a.router.reply(w, struct{}{}, o.Bootstrap(r.Context()))
}
