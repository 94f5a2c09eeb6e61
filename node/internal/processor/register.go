package processor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/pkg/pubsub"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/driver"
)

// clusterSettings reads the values that the election replicates for the whole cluster. It implements
// [execution.Cluster].
type clusterSettings struct{ raft *driver.Node }

// FoundedTerm returns the term in which a disaster recovery formed this node's cluster, or 0 if this is the chain's
// original cluster.
func (s *clusterSettings) FoundedTerm() uint64 {
	return uint64(recovery.FoundedTerm(block.Hash(s.raft.Status().ClusterID)))
}

// Disabled returns the message types that operators have disabled for the given application version.
func (s *clusterSettings) Disabled(version string) []string {
	return consensus.DecodeRegister(s.raft.Status().Cfg.Register).DisabledTypes(version)
}

// operator changes the cluster's [consensus.Register] on an operator's request. It implements [server.Operator].
type operator struct {
	fullNode *fullnode.Node
	raft     *driver.Node
	view     *pubsub.Value[replication.View]
	clocks   *cluster.ClockMonitor
	poller   *cluster.StatusPoller
}

// Pause implements server.Operator.
func (o *operator) Pause(ctx context.Context, length time.Duration) (adminapi.PauseResult, error) {
	if o.view.Load().Leader == "" {
		return adminapi.PauseResult{}, apierror.NoLeader(0)
	}
	var p adminapi.PauseResult
	if length > 0 {
		offset, _ := o.clocks.Offset()
		p.Until = o.clocks.LocalMs() + (length - offset).Milliseconds()
	}
	return p, o.changeRegister(ctx, func(r *consensus.Register) { r.PausedUntil = p.Until })
}

// AcceptLoss implements server.Operator.
func (o *operator) AcceptLoss(ctx context.Context) (block.Height, error) {
	below, err := health.PermanentLoss(new(o.poller.PollCluster(ctx)))
	if err != nil {
		return 0, apierror.Rejected(err.Error())
	}
	return below, o.changeRegister(ctx, func(r *consensus.Register) { r.BlocksLostBelow = below })
}

// Disable implements server.Operator.
func (o *operator) Disable(ctx context.Context, req adminapi.DisableRequest) (adminapi.Disabled, error) {
	// Unlike Pause, Disable waits for a leader instead of failing, because the faulty messages may be the very reason
	// why leaders keep failing.
	out := adminapi.Disabled{Version: o.fullNode.Final.State().ChainVersion()}
	known := o.fullNode.Executor.MessageTypes(out.Version)
	for _, typ := range slices.Concat(req.Disable, req.Enable) {
		if !slices.Contains(known, typ) {
			return out, apierror.Rejected(fmt.Sprintf(
				"%.64q is not a message type of the application; the types in version %s are: %s", typ,
				out.Version, strings.Join(known, ", ")))
		}
	}
	err := o.changeRegister(ctx, func(r *consensus.Register) {
		out.Types = slices.DeleteFunc(known, func(typ string) bool {
			wanted := slices.Contains(r.DisabledTypes(out.Version), typ) || slices.Contains(req.Disable, typ)
			return !wanted || slices.Contains(req.Enable, typ)
		})
		r.Version = out.Version
		r.Disabled = out.Types
	})
	return out, err
}

// changeRegister reads the latest value of the cluster's register, applies change to it, and returns once a majority
// has stored the result. Errors meant for the operator are of type *api.Error.
func (o *operator) changeRegister(ctx context.Context, change func(*consensus.Register)) error {
	value, err := o.raft.UpdateRegister(ctx, nil)
	register := consensus.DecodeRegister(value)
	change(&register)
	request := register.EncodeRequest()
	if err == nil {
		value, err = o.raft.UpdateRegister(ctx, request)
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return &api.Error{
			Status: http.StatusServiceUnavailable, Code: api.CodeUnavailable,
			Message: "a majority has not acknowledged the change; it may still take effect",
		}
	case err != nil:
		return fmt.Errorf("change the register: %w", err)
	case !bytes.Equal(value, request):
		return apierror.Rejected(
			"another operator made a conflicting change at the same time: check the status before you retry")
	}
	return nil
}
