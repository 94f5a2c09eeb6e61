package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/raftify/driver"
)

// ChangeRegister reads the latest value of the cluster's register, applies change to it, and returns once a majority
// has stored the result. Errors meant for the operator are of type *api.Error.
func ChangeRegister(ctx context.Context, election *driver.Node, change func(*consensus.Register)) error {
	value, err := election.UpdateRegister(ctx, nil)
	register := consensus.DecodeRegister(value)
	change(&register)
	request := register.EncodeRequest()
	if err == nil {
		value, err = election.UpdateRegister(ctx, request)
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return unavailableError("a majority has not acknowledged the change; it may still take effect")
	case err != nil:
		return fmt.Errorf("change the register: %w", err)
	case !bytes.Equal(value, request):
		return apierror.Rejected(
			"another operator made a conflicting change at the same time: check the status before you retry")
	}
	return nil
}
