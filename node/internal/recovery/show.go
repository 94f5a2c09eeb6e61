package recovery

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/cluster"
	"github.com/baton-ha/baton/node/internal/consensus"
	"github.com/baton-ha/baton/raftify/core"
)

// Overview is the result of [Show].
type Overview struct {
	*NodeStatus
	Running bool `json:"running"`
	// Trusted is false if the directory is known to lack data that its node has acknowledged. Problems lists the
	// reasons.
	Trusted       bool         `json:"trusted"`
	FinalHeight   block.Height `json:"final_height"`
	DurableHeight block.Height `json:"durable_height"`
	// Others contains one reply for each known peer address.
	Others []Reply `json:"others"`
	// Forks contains one entry for each other cluster found in Others.
	Forks []Fork `json:"forks,omitempty"`
	// Silent are the ids of the members that did not respond.
	Silent []string `json:"silent,omitempty"`
	// Replicas contains the latest report of each replica that follows a running node.
	Replicas []cluster.ReplicaReport `json:"replicas,omitempty"`
	// Backups and Best are set by [Overview.SelectBestCopy].
	Backups Backups   `json:"backups,omitzero"`
	Best    *BestCopy `json:"best,omitempty"`
}

// NewOverview returns an Overview that describes a single node, without any replies from other nodes.
func NewOverview(s *NodeStatus, running bool) *Overview {
	return &Overview{
		NodeStatus: s, Running: running, Trusted: len(s.Problems) == 0, FinalHeight: s.Final.Height,
		DurableHeight: s.Position.Tip.Height, Others: []Reply{},
	}
}

// Fork compares the best chains of two clusters.
type Fork struct {
	// Common is the highest height up to which the two chains agree. Heights that either chain has pruned are assumed
	// to agree.
	Common block.Height `json:"common_height"`
	Local  Branch       `json:"local"`
	Other  Branch       `json:"other"`
}

// Branch describes one side of a [Fork]: the blocks above Fork.Common in one cluster's chain.
type Branch struct {
	Node    string       `json:"node"`
	Cluster block.Hash   `json:"cluster,omitzero"`
	Tip     block.Height `json:"tip"`
	// Transactions lists the transactions in the branch up to height Listed, which is below Tip if the branch is too
	// long to list in full.
	Transactions []Transaction `json:"transactions"`
	Listed       block.Height  `json:"listed"`
}

// Transaction is a transaction of a [Branch].
type Transaction struct {
	Height  block.Height `json:"height"`
	Hash    block.Hash   `json:"hash"`
	Payload string       `json:"payload"`
}

// maxListedPages limits how many pages of blocks are read for a Branch, and thereby its memory use.
const maxListedPages = 16

// Show describes the data directory of a running or stopped node, and requests the status of all known addresses. It
// changes nothing. It returns [blockstore.ErrInUse] for a running replica.
func Show(ctx context.Context, cfg Config) (_ *Overview, err error) {
	own := &NodeStatus{}
	reader, err := blockstore.OpenReader(cfg.Disk, cfg.DataDir)
	running := errors.Is(err, blockstore.ErrInUse) && cfg.Keys != nil
	switch {
	case err == nil:
		defer func() { err = errors.Join(err, reader.Close()) }()
		if own, err = cfg.offlineStatus(reader); err != nil {
			return nil, err
		}
	case blockstore.IsCorruption(err):
		own.Problems = []string{err.Error()}
	case errors.Is(err, os.ErrNotExist):
		own.Problems = []string{"the data directory is empty"}
	case !running:
		return nil, err
	}
	cfg.fillStatus(own)
	if cfg.Keys == nil {
		return NewOverview(own, false), nil
	}
	c := newClient(&cfg)
	var blocks chainSource = cfg.localChain(reader)
	if running {
		blocks = remoteChain{c, cfg.Peer.Listen}
		r := c.exchangeStatus(ctx, cfg.Peer.Listen, nil)
		if own = r.Status; own == nil {
			return nil, fmt.Errorf("the data directory is in use, but no node responds at %s: %s", r.Addr, r.Error)
		}
	}
	o := NewOverview(own, running)
	o.Others = append(o.Others, c.queryAll(ctx, own)...)
	others := statusesOf(o.Others)
	o.Silent = cfg.unresponsiveMembers(cfg.memberLists([]*NodeStatus{own}, others), others)
	o.Replicas = latestReports(own.Replicas, others)
	return o, o.findForks(ctx, c, blocks)
}

// offlineStatus returns the status of a stopped node, including the problems that the node would detect at startup.
func (c *Config) offlineStatus(r *blockstore.Reader) (*NodeStatus, error) {
	s, err := readDirStatus(r)
	if err != nil {
		return nil, err
	}
	s.Served = core.Term(c.localChain(r).signers().Latest().FoundedTerm)
	problems := []error{r.OpenError()}
	if s.Intent == nil {
		synced, height, _ := r.Position()
		position := core.Position{Synced: core.Term(synced), Height: uint64(height)}
		marker := consensus.NewMarker(c.Disk, c.MetaDir, c.ID, c.ChainID)
		problems = append(problems, marker.CheckDir(r.Election(), position))
	}
	for _, err := range problems {
		if err != nil {
			s.Problems = append(s.Problems, err.Error())
		}
	}
	return s, nil
}

// findForks fills in o.Forks by comparing our cluster's chain with the chain of each other cluster that responded. own
// provides this node's blocks.
func (o *Overview) findForks(ctx context.Context, c *client, own chainSource) error {
	if o.Genesis.IsZero() {
		return nil
	}
	var others []block.Hash
	nodes := map[block.Hash][]*NodeStatus{o.Cluster: {o.NodeStatus}}
	sources := map[*NodeStatus]chainSource{o.NodeStatus: own}
	for _, r := range o.Others {
		if s := r.Status; s != nil && !s.Cluster.IsZero() {
			if nodes[s.Cluster] == nil {
				others = append(others, s.Cluster)
			}
			nodes[s.Cluster] = append(nodes[s.Cluster], s)
			sources[s] = remoteChain{c, r.Addr}
		}
	}
	ours := bestChain(nodes[o.Cluster])
	for _, id := range others {
		theirs := bestChain(nodes[id])
		common, err := lastCommonHeight(ctx, sources[ours], sources[theirs],
			min(ours.Position.Tip.Height, theirs.Position.Tip.Height))
		f := Fork{Common: common}
		if err == nil {
			err = errors.Join(f.Local.loadTransactions(ctx, ours, sources[ours], common),
				f.Other.loadTransactions(ctx, theirs, sources[theirs], common))
		}
		if err != nil {
			return fmt.Errorf("compare %s with %s: %w", ours.ID, theirs.ID, err)
		}
		if !o.Cluster.IsZero() || f.Local.Tip > common { // a new node that is merely behind is not a fork
			o.Forks = append(o.Forks, f)
		}
	}
	return nil
}

// lastCommonHeight uses binary search to find the highest height, at most top, up to which two chains agree.
func lastCommonHeight(ctx context.Context, a, b chainSource, top block.Height) (common block.Height, err error) {
	for common < top {
		middle := top - (top-common)/2
		differs, err := chainsDifferAt(ctx, a, b, middle)
		if err != nil {
			return 0, err
		}
		if differs {
			top = middle - 1
		} else {
			common = middle
		}
	}
	return common, nil
}

// loadTransactions fills in b with the transactions in node s's blocks above the given height.
func (b *Branch) loadTransactions(ctx context.Context, s *NodeStatus, from chainSource, above block.Height) error {
	*b = Branch{
		Node: s.ID, Cluster: s.Cluster, Tip: s.Position.Tip.Height, Listed: above, Transactions: []Transaction{},
	}
	for range maxListedPages {
		page, err := from.blocks(ctx, max(b.Listed+1, s.Base), b.Tip)
		if len(page) == 0 {
			return err
		}
		for _, blk := range page {
			b.Listed = blk.Header.Height
			for _, tx := range blk.Txs {
				b.Transactions = append(b.Transactions, Transaction{b.Listed, tx.Hash(), string(tx.Payload)})
			}
		}
	}
	return nil
}

// Keep resolves a split brain in favor of this node's cluster, whatever another cluster has reported. The node must be
// running, and passes the decision on to the other nodes. If the other cluster is running and has also been kept, both
// clusters halt, and Keep returns an error.
func Keep(ctx context.Context, cfg Config) error {
	_, err := newClient(&cfg).call(ctx, cfg.Peer.Listen, request{Op: opKeep, Proof: cfg.signKeepRequest()})
	if errors.Is(err, errUnreachable) {
		return fmt.Errorf("%s: %w; start the node first", cfg.ID, err)
	}
	return err
}
