package client

import (
	"context"
	"net/url"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// Only returns a client with the same options that asks only the node at url.
func (c *Client) Only(url string) (*Client, error) { return New([]string{url}, c.opts) }

// BridgeCount has a node sum up the assets of a bridge in all accounts.
func (c *Client) BridgeCount(ctx context.Context, bridge string) (api.BridgeCount, error) {
	return get[api.BridgeCount](ctx, c, "/v1/bridges/"+url.PathEscape(bridge)+"/count", stateAnswerBytes)
}

// Deposit returns the state of the deposit in a transaction of the external chain. Only listeners, approvers and
// submitters answer; other nodes return an [*APIError] with the code not_found.
func (c *Client) Deposit(ctx context.Context, bridge string, tx block.Hash) (api.Deposit, error) {
	path := (&url.URL{Path: "/v1/bridges/" + bridge + "/deposits/0x" + tx.String()}).String()
	return get[api.Deposit](ctx, c, path, stateAnswerBytes)
}

// Statement returns an approver's signed statement that it has executed a block, its newest one for height 0. It does
// not verify the signature.
func (c *Client) Statement(ctx context.Context, h Height) (api.Statement, error) {
	path := "/v1/approver/statement?height=" + formatHeight(h)
	return getHistory[api.Statement](ctx, c, path, smallAnswerBytes)
}
