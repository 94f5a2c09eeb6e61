package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

// answerOf is the decoded answer of one node. Value is nil if Error is set.
type answerOf[T any] struct {
	api.Inspection
	Value *T
}

// inspect asks all members about a topic, through the node of the config file. If that node does not run, the command
// connects to the peers with the node's key.
func inspect[T any](ctx context.Context, f *adminFlags, topic api.Topic) ([]answerOf[T], error) {
	var all []api.Inspection
	err := f.call(ctx, http.MethodGet, "/inspect/"+string(topic), nil, &all)
	if errors.Is(err, admin.ErrNoNode) {
		var files *config.Node
		if files, err = f.program.Open(f.config); err == nil {
			all, err = inspectPeers(ctx, files, topic)
		}
	}
	out := make([]answerOf[T], len(all))
	for i, a := range all {
		out[i].Inspection = a
		if a.Error != "" {
			continue
		}
		value := new(T)
		if err := json.Unmarshal(a.Answer, value); err != nil {
			out[i].Error = err.Error()
		} else {
			out[i].Value = value
		}
	}
	return out, err
}

func inspectPeers(ctx context.Context, files *config.Node, topic api.Topic) ([]api.Inspection, error) {
	if files.Config.Replica() {
		return nil, errors.New("a replica is no member of the cluster: use the config of a processor")
	}
	cfg := withStoredPeers(files)
	return cfg.InspectPeers(ctx, topic)
}

// clusterStatus returns the newest view of the cluster: that of the leader, or else that of any member.
func (f *adminFlags) clusterStatus(ctx context.Context) (*api.Cluster, error) {
	answers, err := inspect[api.Cluster](ctx, f, api.TopicCluster)
	if err != nil {
		return nil, err
	}
	rank := func(c *api.Cluster) int {
		switch {
		case c.Leader == c.Node:
			return 3
		case c.Leader != "":
			return 2
		case c.ConfigVersion > 0:
			return 1
		}
		return 0
	}
	var best *api.Cluster
	errs := []error{errors.New("no member answers")}
	for _, a := range answers {
		if a.Value == nil {
			errs = append(errs, fmt.Errorf("%s (%s): %s", a.ID, a.Addr, a.Error))
		} else if best == nil || rank(a.Value) > rank(best) {
			best = a.Value
		}
	}
	if best == nil {
		return nil, errors.Join(errs...)
	}
	return best, nil
}

// settleTime is how long a command that stops or removes a node waits for a cluster that is busy with an election.
const settleTime = 3 * time.Second

// awaitSafe asks the cluster until safe accepts it, but at least once and for at most limit.
func (f *adminFlags) awaitSafe(ctx context.Context, limit time.Duration, safe func(*api.Cluster) error,
) (*api.Cluster, error) {
	for end := time.Now().Add(limit); ; {
		c, err := f.clusterStatus(ctx)
		if err == nil {
			err = safe(c)
		}
		if err == nil || time.Now().After(end) || !wait.Sleep(ctx, waitEvery) {
			return c, err
		}
	}
}

// memberOf returns a member of a cluster.
func memberOf(c *api.Cluster, id string) (api.ClusterMember, bool) {
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == id })
	if i < 0 {
		return api.ClusterMember{}, false
	}
	return c.Members[i], true
}
