package server

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// lateContext gives way just after its state was read for the first time.
type lateContext struct {
	context.Context //nolint:containedctx // it is a context
	cancel          context.CancelCauseFunc
}

func (c lateContext) Err() error {
	defer c.cancel(fairshare.ErrGaveWay)
	return c.Context.Err()
}

// The router answers 429 for the plain error of a request that gave way. That would promise that nothing was proposed.
func TestGivingWayLateLeavesTheOutcomeUnknown(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	r := httptest.NewRequestWithContext(lateContext{ctx, cancel}, http.MethodPost, pathTransactions, nil)
	err := (&Server{log: zerolog.Nop()}).submitError(r, &block.Tx{}, context.DeadlineExceeded)
	if answer, ok := errors.AsType[*api.Error](err); !ok || answer.Code != api.CodeUnknownOutcome {
		t.Errorf("got %v", err)
	}
}
