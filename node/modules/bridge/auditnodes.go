package bridge

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// NodeAudit is the audit of one node.
type NodeAudit struct {
	Node string `json:"node"`
	// Audit is nil if the node has not answered.
	*Audit
	// Problem is why there is no audit, or how the node's blocks differ from those of the first node.
	Problem string `json:"problem,omitempty"`
}

// AuditNodes audits the state of each node of c, and checks that all have the same blocks (PROTOCOL B25). With blocks
// it also sums up the events of all blocks, which the nodes must still have. contract is as for [NewAudit].
func AuditNodes(ctx context.Context, c *client.Client, name string, contract *evm.Client, blocks bool) []NodeAudit {
	var audits []NodeAudit
	var first *auditedNode
	for _, url := range c.URLs() {
		n := &auditedNode{url: url}
		err := n.read(ctx, c, name, contract)
		if err == nil && blocks {
			err = n.sumBlocks(ctx)
		}
		if err == nil {
			first = cmp.Or(first, n)
			err = n.sameBlocks(ctx, first)
		}
		out := NodeAudit{Node: url, Audit: n.audit}
		if err != nil {
			out.Problem = err.Error()
		}
		if n.audit != nil {
			n.audit.Backed = n.audit.Backed && err == nil
		}
		audits = append(audits, out)
	}
	return audits
}

type auditedNode struct {
	url    string
	client *client.Client
	audit  *Audit
}

func (n *auditedNode) read(ctx context.Context, c *client.Client, name string, contract *evm.Client) (err error) {
	if n.client, err = c.Only(n.url); err != nil {
		return err
	}
	if _, err := c.StatusOf(ctx, n.url); err != nil { // other requests would be repeated until ctx ends
		return err
	}
	n.audit, err = NewAudit(ctx, n.client, name, contract)
	return err
}

// sameBlocks returns an error unless this node has the block that an earlier audit has read.
func (n *auditedNode) sameBlocks(ctx context.Context, earlier *auditedNode) error {
	want, hash := earlier.audit, n.audit.Hash
	if n.audit.Height != want.Height {
		b, err := n.client.Block(ctx, block.Height(want.Height))
		if err != nil {
			return fmt.Errorf("block %d of %s: %w", want.Height, earlier.url, err)
		}
		hash = b.Hash
	}
	if hash != want.Hash {
		return fmt.Errorf("its block %d is %s, and that of %s is %s", want.Height, hash, earlier.url, want.Hash)
	}
	return nil
}

// sumBlocks sets [AuditedAsset.Blocks]. The assets of a bridge begin with nothing.
func (n *auditedNode) sumBlocks(ctx context.Context) error {
	sums := map[string]*big.Int{}
	for _, a := range n.audit.Assets {
		sums[a.Asset] = new(big.Int)
	}
	if err := n.audit.eachMovement(ctx, n.client, 1, func(m *chain.Movement) {
		switch sum := sums[m.Asset]; {
		case m.From == nil:
			add(sum, m.Amount)
		case m.To == nil:
			sum.Sub(sum, m.Amount.Big())
		}
	}); err != nil {
		return fmt.Errorf("read blocks: %w", err)
	}
	for i := range n.audit.Assets {
		a := &n.audit.Assets[i]
		a.Blocks = sums[a.Asset].String()
		n.audit.Backed = n.audit.Backed && a.Blocks == a.Accounts
	}
	return nil
}

// eachMovement calls fn for each change of balances in the bridge's assets, from a block to the audited one.
func (a *Audit) eachMovement(ctx context.Context, node Accounts, from block.Height, fn func(*chain.Movement)) error {
	if a.count.EventsHeight < from {
		return nil
	}
	var previous block.Hash
	for events, err := range node.AppEvents(ctx, from, client.AppFilter{}) {
		if err != nil {
			return err
		}
		if known := from == 1 || previous != (block.Hash{}); known && events.PreviousHash != previous {
			return fmt.Errorf("events before block %d are missing", events.Height)
		}
		previous = events.Hash()
		for _, e := range events.Events {
			var m chain.Movement
			if chain.IsMovement(e.Type) && json.Unmarshal(e.Fields, &m) != nil {
				return fmt.Errorf("block %d has a malformed event", events.Height)
			}
			if slices.ContainsFunc(a.config.Assets, func(x ledger.Asset) bool { return x.Asset == m.Asset }) {
				fn(&m)
			}
		}
		if events.Height >= a.count.EventsHeight {
			break
		}
	}
	return ctx.Err()
}
