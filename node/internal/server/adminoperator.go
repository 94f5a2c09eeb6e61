package server

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// Operator is an [AdminBackend] that is a member of the cluster. Its methods are called concurrently.
type Operator interface {
	Backups
	// Inspect asks this node and all its peers about a topic. It returns within half a minute.
	Inspect(ctx context.Context, topic api.Topic) []api.Inspection
	// Pause stops the automatic changes of the members for a time; 0 resumes them. It may be called on any node, and
	// returns when a majority has the change. An [*api.Error] names the reason of a refusal.
	Pause(ctx context.Context, length time.Duration) (api.Paused, error)
	// Disable changes the list of the disabled messages, in the same way as Pause.
	Disable(ctx context.Context, req api.DisableRequest) (api.Disabled, error)
	// Bootstrap permits the first start of the chain. It may be called on any node. An [*api.Error] names the reason of
	// a refusal.
	Bootstrap(ctx context.Context) error
}

func (a *Admin) operator() (Operator, error) {
	if o, ok := a.backend.(Operator); ok {
		return o, nil
	}
	return nil, api.Rejected("a replica is no member of the cluster: use the config of a processor")
}

// getInspection answers GET /inspect/{topic} with a list of [api.Inspection].
func (a *Admin) getInspection(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	a.router.writeJSON(w, http.StatusOK, o.Inspect(r.Context(), api.Topic(r.PathValue("topic"))))
	return nil
}

// postPause answers POST /pause.
func (a *Admin) postPause(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	var req api.PauseRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	if req.ForMs < 0 || req.ForMs > api.MaxPause.Milliseconds() {
		return api.Malformed(fmt.Sprintf("for_ms is %d: must be 0 to %d", req.ForMs, api.MaxPause.Milliseconds()))
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTime)
	defer cancel()
	paused, err := o.Pause(ctx, time.Duration(req.ForMs)*time.Millisecond)
	return a.router.reply(w, paused, err)
}

// postDisabled answers POST /disabled.
func (a *Admin) postDisabled(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	var req api.DisableRequest
	if err := a.readJSON(w, r, &req); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), adminTransferTime)
	defer cancel()
	disabled, err := o.Disable(ctx, req)
	return a.router.reply(w, disabled, err)
}

// postBootstrap answers POST /bootstrap.
func (a *Admin) postBootstrap(w http.ResponseWriter, r *http.Request) error {
	o, err := a.operator()
	if err != nil {
		return err
	}
	return a.router.reply(w, struct{}{}, o.Bootstrap(r.Context()))
}
