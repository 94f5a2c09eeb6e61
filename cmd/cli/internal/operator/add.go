package operator

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus/keyring"
)

// Add writes the files of new nodes, and admits their keys. A node may have the id and the address of a removed node.
// After an error no files remain, and Add may be repeated: it gives a node that is only invited a new key.
func (n *Node) Add(ctx context.Context, nodes []config.NewNode) ([]config.JoinResult, error) {
	if err := n.Call(ctx, http.MethodGet, "/status", nil, new(api.Status)); err != nil {
		return nil, err
	}
	// The node may not lead yet, as right after a recovery.
	c, err := n.AwaitSafe(ctx, n.Timeout, func(c *api.Cluster) error {
		if c.Leader == "" {
			return fmt.Errorf("the cluster has no leader: see `%s status`", n.Binary.Program)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, x := range nodes {
		if _, member := MemberOf(c, x.ID); member {
			return nil, fmt.Errorf("%s is a member: choose another id, or use `%s member replace`", x.ID,
				n.Binary.Program)
		}
	}
	written, err := n.writeFiles(config.JoinOptions{Nodes: nodes, Replace: true})
	if err != nil {
		return nil, err
	}
	for _, x := range written {
		if err := n.admit(ctx, x, api.MemberAdd, false); err != nil {
			return nil, discard(written, err)
		}
	}
	return written, nil
}

// WriteFiles writes the files of new nodes, and does not change the cluster. The node n may run or not.
func (n *Node) WriteFiles(nodes []config.NewNode) ([]config.JoinResult, error) {
	return n.writeFiles(config.JoinOptions{Nodes: nodes})
}

// admit gives the key and the addresses of a node to the cluster.
func (n *Node) admit(ctx context.Context, x config.JoinResult, op string, force bool) error {
	req := api.MemberRequest{Op: op, ID: x.ID, Key: x.PublicKey, Addr: x.Gossip, PeerAddr: x.Peer, Force: force}
	return n.Call(ctx, http.MethodPost, "/members", req, new(api.Members))
}

// discard removes new files after a failed admission, so that the operator can repeat the same command. If the cluster
// has admitted a key after all, nobody has that key, and the next attempt replaces it.
func discard(written []config.JoinResult, cause error) error {
	return errors.Join(fmt.Errorf("%w; no files are written, and the command may be repeated", cause),
		config.RemoveFiles(written))
}

// writeFiles writes the files of opts.Nodes, with the members and the processor key that the node n has stored: its
// config file does not follow their changes.
func (n *Node) writeFiles(opts config.JoinOptions) ([]config.JoinResult, error) {
	cfg, err := n.Binary.Load(n.ConfigFile)
	if err != nil {
		return nil, err
	}
	like := config.NodeConfig(&config.Node{Config: cfg})
	stored, err := like.PeersFile().Newest(like.DataDir, like.Peer.Peers)
	if err != nil {
		return nil, err
	}
	for _, x := range stored.Peers {
		if x.ID == cfg.ID {
			x.Peer, x.Gossip = like.Peer.Self().Addr, cfg.Raftify.Gossip()
		}
		if !x.Removed && x.Gossip != "" {
			opts.Peers = append(opts.Peers, config.Peer{ID: x.ID, Addr: x.Peer, PublicKey: x.Key.String()})
			opts.PeerList = append(opts.PeerList, x.Gossip)
		}
	}
	if keyring.Stored(blockstore.Disk(), like.MetaDir, cfg.ID) { // otherwise no passphrase is needed
		if opts.ProcessorKey, _, err = n.Binary.PresentKeyFile(n.ConfigFile); err != nil {
			return nil, err
		}
	}
	opts.Like = n.ConfigFile
	return n.Binary.Join(opts)
}
