package operator

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// PollInterval is the time between two questions of a procedure that waits.
	PollInterval = 200 * time.Millisecond
	// SettleTime is how long a procedure that stops or removes a node waits for a cluster that is busy with an
	// election.
	SettleTime = 3 * time.Second
)

var errReplica = errors.New("a replica is no member of the cluster: use the config of a processor")

// Node is a node on this machine, which may run or not. Each request reads its config file again.
type Node struct {
	Binary     *Binary
	ConfigFile string
	// Timeout bounds each request to the admin socket.
	Timeout time.Duration
}

// Call sends one request to the node's admin socket, see [admin.Call].
func (n *Node) Call(ctx context.Context, method, path string, in, out any) error {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	return admin.Call(ctx, cfg.ID, cfg.Paths().DataDir, method, path, in, out)
}

// Answer is the decoded answer of one node. Value is nil if Error is set.
type Answer[T any] struct {
	api.Inspection
	Value *T
}

// Inspect asks all members about a topic, through the node n. If that node does not run, Inspect connects to the
// peers with the node's key.
func Inspect[T any](ctx context.Context, n *Node, topic api.Topic) ([]Answer[T], error) {
	var all []api.Inspection
	err := n.Call(ctx, http.MethodGet, "/inspect/"+string(topic), nil, &all)
	if errors.Is(err, admin.ErrNoNode) {
		var files *config.Node
		if files, err = n.Binary.Open(n.ConfigFile); err == nil {
			all, err = inspectPeers(ctx, files, topic)
		}
	}
	out := make([]Answer[T], len(all))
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
		return nil, errReplica
	}
	cfg := withStoredPeers(files)
	return cfg.InspectPeers(ctx, topic)
}

// ClusterStatus returns the newest view of the cluster: that of the leader, or else that of any member.
func (n *Node) ClusterStatus(ctx context.Context) (*api.Cluster, error) {
	answers, err := Inspect[api.Cluster](ctx, n, api.TopicCluster)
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

// AwaitSafe asks the cluster until safe accepts its view, but at least once and for at most limit. It returns the last
// view, nil if no member has answered, and the last error.
func (n *Node) AwaitSafe(ctx context.Context, limit time.Duration, safe func(*api.Cluster) error,
) (*api.Cluster, error) {
	for end := time.Now().Add(limit); ; {
		c, err := n.ClusterStatus(ctx)
		if err == nil {
			err = safe(c)
		}
		if err == nil || time.Now().After(end) || !wait.Sleep(ctx, PollInterval) {
			return c, err
		}
	}
}

// MemberOf returns a member of a cluster.
func MemberOf(c *api.Cluster, id string) (api.ClusterMember, bool) {
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == id })
	if i < 0 {
		return api.ClusterMember{}, false
	}
	return c.Members[i], true
}

// profileBytes bounds a profile.
const profileBytes = 1 << 30

// WriteProfile writes a profile of the running node to the new file out. seconds is the length of a CPU profile or a
// trace, which must be below the node's Timeout.
func (n *Node) WriteProfile(ctx context.Context, name string, seconds int, out string) error {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, n.Timeout)
	defer cancel()
	path := "/debug/pprof/" + url.PathEscape(name) + "?seconds=" + strconv.Itoa(seconds)
	return admin.Ask(ctx, cfg.ID, cfg.Paths().DataDir, http.MethodGet, path, http.NoBody, func(answer io.Reader) error {
		f, err := os.OpenFile(out, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(f, io.LimitReader(answer, profileBytes))
		return cmp.Or(err, f.Close())
	})
}
