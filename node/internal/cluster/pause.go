package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus"
	"github.com/baton-ha/baton/raftify/driver"
)

// Pause sets the end of the pause, in Unix milliseconds; 0 ends it. It returns when a majority has the change. An error
// for the operator is a *api.Error.
func Pause(ctx context.Context, election *driver.Node, until int64) error {
	value, err := election.UpdateRegister(ctx, nil)
	request := consensus.NextPause(value, until)
	if err == nil {
		value, err = election.UpdateRegister(ctx, request)
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return unavailable("no majority has acknowledged the change; it may still come about")
	case err != nil:
		return fmt.Errorf("pause: %w", err)
	case !bytes.Equal(value, request):
		return api.Rejected("another operator has paused or resumed at the same moment: look at the status")
	}
	return nil
}
