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

// lateContext is a context that is cancelled with ErrEvicted immediately after the first call to Err.
type lateContext struct {
	context.Context //nolint:containedctx // it is a context
	cancel          context.CancelCauseFunc
}

func (c lateContext) Err() error {
	defer c.cancel(fairshare.ErrEvicted)
	return c.Context.Err()
}

// TestLateEvictionLeavesOutcomeUnknown verifies that a submission that is evicted at the last moment reports an
// unknown outcome. If submitError returned the plain error, the router would respond with 429, which promises that
// nothing was proposed.
func TestLateEvictionLeavesOutcomeUnknown(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	r := httptest.NewRequestWithContext(lateContext{ctx, cancel}, http.MethodPost, pathTransactions, nil)
	err := (&Server{log: zerolog.Nop()}).submitError(r, &block.Tx{}, context.DeadlineExceeded)
	if response, ok := errors.AsType[*api.Error](err); !ok || response.Code != api.CodeUnknownOutcome {
		t.Errorf("got %v", err)
	}
}
