package client

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"net/url"
	"strconv"

	"github.com/baton-ha/baton/node/api"
)

// indexAnswerBytes bounds an answer of an index: a page of 1 MiB and one large transaction.
const indexAnswerBytes = 16 << 20

// AccountHistory returns a page of the transactions that an account has signed, or whose events name it. It includes
// all that were final before the call. Like all answers of an index it has no proof: see [Client.VerifyReceipt]. A node
// without an index answers [api.CodeNoIndex].
func (c *Client) AccountHistory(ctx context.Context, account ed25519.PublicKey, q api.HistoryQuery) (
	api.AccountHistory, error,
) {
	args := pageArgs("", q.Limit)
	if q.Before != nil {
		args.Set("before", q.Before.String())
	}
	if q.After != nil {
		args.Set("after", q.After.String())
	}
	path := "/v1/accounts/" + hex.EncodeToString(account) + "/transactions?" + args.Encode()
	return getHistory[api.AccountHistory](ctx, c, path, indexAnswerBytes)
}

// BalancesAt returns the balances of an account after a block, from an index. The answer is [api.CodeGone] for a block
// before the index begins.
func (c *Client) BalancesAt(ctx context.Context, account ed25519.PublicKey, at api.Moment) (api.Balances, error) {
	query := "?height=" + formatHeight(at.Height)
	if at.Time != nil {
		query = "?time=" + strconv.FormatInt(*at.Time, 10)
	}
	return getHistory[api.Balances](ctx, c, "/v1/accounts/"+hex.EncodeToString(account)+query, indexAnswerBytes)
}

// Assets returns a page of all assets, from an index. after is empty, or Next of the page before. Limit 0 is the node's
// default.
func (c *Client) Assets(ctx context.Context, after string, limit int) (api.Assets, error) {
	return getHistory[api.Assets](ctx, c, "/v1/assets?"+pageArgs(after, limit).Encode(), indexAnswerBytes)
}

// AssetOwners returns an asset with a page of its owners, like [Client.Assets].
func (c *Client) AssetOwners(ctx context.Context, asset, after string, limit int) (api.AssetOwners, error) {
	path := "/v1/assets/" + url.PathEscape(asset) + "?" + pageArgs(after, limit).Encode()
	return getHistory[api.AssetOwners](ctx, c, path, indexAnswerBytes)
}

// Search returns what an index finds for a height, or for the beginning of an asset's name, a key or a hash.
func (c *Client) Search(ctx context.Context, text string) (api.Search, error) {
	return getHistory[api.Search](ctx, c, "/v1/search?q="+url.QueryEscape(text), indexAnswerBytes)
}

func pageArgs(after string, limit int) url.Values {
	args := url.Values{}
	if after != "" {
		args.Set("after", after)
	}
	if limit > 0 {
		args.Set("limit", strconv.Itoa(limit))
	}
	return args
}
