package operator

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// AddResult is the result of [Node.AddMembers] for one node.
type AddResult struct {
	provision.JoinResult
	// Changed is false if the node had already been added, in which case no files were written.
	Changed bool `json:"changed"`
}

// AddMembers writes the files for new nodes and invites them to the cluster. A new node may reuse the ID and address of
// a removed node. AddMembers is idempotent: it skips a node that is already a member at the given address, and an
// invited node whose files are still in its output directory. Any other invited node gets a new key. If AddMembers
// fails, it removes the files that it wrote.
func (n *Node) AddMembers(ctx context.Context, nodes []provision.NodeSpec) ([]AddResult, error) {
	if _, err := n.Client().Status(ctx); err != nil {
		return nil, err
	}
	// Wait for a leader. Right after a recovery, for example, there may not be one yet.
	c, err := n.AwaitSafe(ctx, n.Timeout, func(c *api.Cluster) error {
		if c.Leader == "" {
			return fmt.Errorf("the cluster has no leader: see `%s status`", n.Binary.Program)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	status, err := n.Client().Status(ctx)
	if err != nil {
		return nil, err
	}
	results := make([]AddResult, len(nodes))
	var missing []provision.NodeSpec
	for i, x := range nodes {
		results[i].ID = x.ID
		switch m, member := health.FindMember(c, x.ID); {
		case member && !hasHost(m.Addr, x):
			return nil, fmt.Errorf("%s is already a member at %s: choose another id, or use `%s member replace`",
				x.ID, m.Addr, n.Binary.Program)
		case !member && !n.hasInvitedFiles(&status, x):
			results[i].Changed = true
			missing = append(missing, x)
		}
	}
	written, err := n.invite(ctx, missing)
	if err != nil {
		return nil, err
	}
	for i := range results {
		if results[i].Changed {
			results[i].JoinResult, written = written[0], written[1:]
		}
	}
	return results, nil
}

// hasHost reports whether the peer address addr matches x.Host, including the port if x.Host specifies one.
func hasHost(addr string, x provision.NodeSpec) bool {
	given, _, _ := strings.Cut(x.Host, "=")
	host, _, _ := net.SplitHostPort(addr)
	return given == addr || given == host
}

// hasInvitedFiles reports whether x.Out already contains files for x with a key that the cluster has invited.
func (n *Node) hasInvitedFiles(status *api.Status, x provision.NodeSpec) bool {
	cfg, err := n.Binary.Load(filepath.Join(x.Out, "config.json"))
	if err != nil {
		return false
	}
	self, _ := cfg.Self()
	return self.ID == x.ID && slices.Contains(status.InvitedKeys, self.PublicKey) && hasHost(self.Addr, x)
}

// invite writes the files for nodes that are not yet members, and registers their keys with the cluster.
func (n *Node) invite(ctx context.Context, nodes []provision.NodeSpec) ([]provision.JoinResult, error) {
	if len(nodes) == 0 {
		return nil, nil
	}
	written, err := n.writeFiles(provision.JoinOptions{Nodes: nodes, Replace: true, ChainStarted: true})
	if err != nil {
		return nil, err
	}
	for _, x := range written {
		if err := n.admit(ctx, x, adminapi.MemberAdd, false); err != nil {
			return nil, discardFiles(written, err)
		}
	}
	return written, nil
}

// WriteFiles writes the files for new nodes without changing the cluster. It works whether or not n is running.
func (n *Node) WriteFiles(nodes []provision.NodeSpec) ([]provision.JoinResult, error) {
	return n.writeFiles(provision.JoinOptions{Nodes: nodes})
}

// admit sends the membership request op, which registers a node's key and address with the cluster.
func (n *Node) admit(ctx context.Context, x provision.JoinResult, op string, force bool) error {
	req := adminapi.MemberRequest{Op: op, ID: x.ID, Key: x.PublicKey, Addr: x.Addr, Force: force}
	_, err := n.Client().ChangeMembers(ctx, req)
	return err
}

// discardFiles removes newly written files after a failed membership change, so that the operator can repeat the same
// command. This is safe even if the change did take effect: nobody holds the registered key, and the next attempt
// replaces it.
func discardFiles(written []provision.JoinResult, cause error) error {
	return errors.Join(fmt.Errorf("%w; no files were written, so you can repeat the command", cause),
		provision.RemoveFiles(written))
}

// writeFiles writes the files for opts.Nodes. It takes the member list and the processor key from what n has stored,
// because n's own files may be outdated.
func (n *Node) writeFiles(opts provision.JoinOptions) ([]provision.JoinResult, error) {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return nil, err
	}
	like := processor.NewConfig(&config.Node{Config: cfg})
	stored, err := like.PeersFile().Latest(like.DataDir, like.Peers)
	if err != nil {
		return nil, err
	}
	opts.Peers = admittedPeers(cfg, stored)
	opts.ChainStarted = opts.ChainStarted || hasFormed(cfg, stored)
	// Open the key ring only if there is one, because that may require a passphrase.
	if keyring.Exists(blockstore.Disk(), like.MetaDir, cfg.ID) {
		if opts.ProcessorKey, _, err = n.Binary.CurrentKeyFile(n.ConfigFile); err != nil {
			return nil, err
		}
	}
	opts.Template = n.ConfigFile
	return provision.Join(n.Binary.Program, opts)
}
