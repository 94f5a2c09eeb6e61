package operator

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/pkg/progress"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// pollInterval is how often a procedure polls the cluster while it waits.
	pollInterval = 200 * time.Millisecond
	// convergeTimeout is how long a procedure waits for an election in progress to finish, or for a membership change
	// to reach the local node.
	convergeTimeout = 3 * time.Second
)

// ErrNoResponse is returned by [Node.ClusterStatus] if neither the local node nor any of its peers responds.
var ErrNoResponse = errors.New("no member responds")

var errReplica = errors.New("a replica is not a member of the cluster: use the config of a processor")

// Node represents a node on this machine, which may or may not be running. Every request rereads its config file.
type Node struct {
	Binary     *Binary
	ConfigFile string
	// Timeout bounds each request to the admin socket.
	Timeout time.Duration
}

// Client returns a client for the node's admin socket. If the config cannot be loaded, its requests return that error.
func (n *Node) Client() admin.Client {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return admin.Client{Err: err}
	}
	return n.ClientFor(cfg)
}

// ClientFor is like [Node.Client], for a config that is already loaded.
func (n *Node) ClientFor(cfg *config.Config) admin.Client {
	return admin.Client{Node: cfg.ID, DataDir: cfg.Paths().DataDir, Timeout: n.Timeout}
}

// Response is one node's decoded response to [Inspect]. Value is nil if Error is set.
type Response[T any] struct {
	adminapi.Inspection
	Value *T
}

// Inspect queries all members about a topic, through the local node n. If n is not running, Inspect connects to the
// peers directly, using n's node key.
func Inspect[T any](ctx context.Context, n *Node, topic adminapi.Topic) ([]Response[T], error) {
	all, err := n.Client().Inspect(ctx, topic)
	if errors.Is(err, admin.ErrNoNode) {
		var files *config.Node
		if files, err = n.Binary.Open(n.ConfigFile); err == nil {
			all, err = inspectPeers(ctx, files, topic)
		}
	}
	out := make([]Response[T], len(all))
	for i, a := range all {
		out[i].Inspection = a
		if a.Error != "" {
			continue
		}
		value := new(T)
		if err := json.Unmarshal(a.Result, value); err != nil {
			out[i].Error = err.Error()
		} else {
			out[i].Value = value
		}
	}
	return out, err
}

func inspectPeers(ctx context.Context, files *config.Node, topic adminapi.Topic) ([]adminapi.Inspection, error) {
	if files.Config.IsReplica() {
		return nil, errReplica
	}
	cfg := withStoredPeers(files)
	return cfg.InspectPeers(ctx, topic)
}

// ClusterStatus returns the most authoritative view of the cluster available: the leader's if it responds, and
// otherwise another member's.
func (n *Node) ClusterStatus(ctx context.Context) (*api.Cluster, error) {
	responses, err := Inspect[api.Cluster](ctx, n, adminapi.TopicCluster)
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
	errs := []error{ErrNoResponse}
	for _, a := range responses {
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

// AwaitSafe polls the cluster status until safe returns nil or [health.ErrBadRelease], or until limit has passed. It
// always polls at least once. It returns the last status, which is nil if no member responded, and the last error.
func (n *Node) AwaitSafe(ctx context.Context, limit time.Duration, safe func(*api.Cluster) error,
) (*api.Cluster, error) {
	for end := time.Now().Add(limit); ; {
		c, err := n.ClusterStatus(ctx)
		if err == nil {
			err = safe(c)
		}
		decided := err == nil || errors.Is(err, health.ErrBadRelease)
		if decided || time.Now().After(end) || !wait.Sleep(ctx, pollInterval) {
			return c, err
		}
		progress.Reportf(ctx, "waiting: %s%s", admin.OneLine(err), describeCatchUp(c))
	}
}

// describeCatchUp returns a clause, starting with a semicolon, for each member of c that is catching up. c may be nil.
func describeCatchUp(c *api.Cluster) string {
	if c == nil {
		return ""
	}
	var text strings.Builder
	for _, m := range c.Members {
		if p, behind := health.FindProblem(m.Problems, api.ReasonBehind); behind {
			fmt.Fprintf(&text, "; %s: %s", m.ID, p.Text)
		}
	}
	return text.String()
}

// maxProfileBytes is the maximum size of a profile that WriteProfile saves.
const maxProfileBytes = 1 << 30

// WriteProfile saves a pprof profile of the running node to out, which must not exist. seconds is the duration of a
// CPU profile or trace, and must be shorter than n.Timeout.
func (n *Node) WriteProfile(ctx context.Context, name string, seconds int, out string) error {
	return n.Client().Profile(ctx, name, seconds, func(response io.Reader) error {
		f, err := os.OpenFile(out, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(f, io.LimitReader(response, maxProfileBytes))
		return cmp.Or(err, f.Close())
	})
}
