package client

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"net/url"
	"strconv"

	"github.com/baton-ha/baton/node/api"
)

// maxIndexResponse limits the size of a response from the index. It allows for a 1 MiB page plus one large transaction.
const maxIndexResponse = 16 << 20

// AccountHistory returns a page of the transactions that an account has signed or whose events mention it. The history
// includes every transaction that was final before the call. Like all results from the index, it comes without a proof;
// use [Client.VerifyReceipt] to verify a transaction. A node without an index returns [api.CodeNoIndex]. If the query
// reaches into blocks that are older than the start of the index, the error code is [api.CodeGone].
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
	return getHistory[api.AccountHistory](ctx, c, path, maxIndexResponse)
}

// BalancesAt returns an account's balances as of a past block, from the index. If the block is older than the start of
// the index, the error code is [api.CodeGone].
func (c *Client) BalancesAt(ctx context.Context, account ed25519.PublicKey, at api.PointInTime) (api.Balances, error) {
	query := "?height=" + formatHeight(at.Height)
	if at.Time != nil {
		query = "?time=" + strconv.FormatInt(*at.Time, 10)
	}
	return getHistory[api.Balances](ctx, c, "/v1/accounts/"+hex.EncodeToString(account)+query, maxIndexResponse)
}

// Assets returns one page of the list of all assets, from the index. Pass an empty after for the first page, and the
// previous page's Next field for later pages. A limit of 0 uses the node's default.
func (c *Client) Assets(ctx context.Context, after string, limit int) (api.Assets, error) {
	return getHistory[api.Assets](ctx, c, "/v1/assets?"+pageArgs(after, limit).Encode(), maxIndexResponse)
}

// AssetOwners returns an asset and one page of its owners. Paging works as in [Client.Assets].
func (c *Client) AssetOwners(ctx context.Context, asset, after string, limit int) (api.AssetOwners, error) {
	path := "/v1/assets/" + url.PathEscape(asset) + "?" + pageArgs(after, limit).Encode()
	return getHistory[api.AssetOwners](ctx, c, path, maxIndexResponse)
}

// Search searches the index. text is a height, or a prefix of an asset name, a key or a hash. If nothing
// matches, but a block that is older than the start of the index might, the error code is [api.CodeGone].
func (c *Client) Search(ctx context.Context, text string) (api.Search, error) {
	return getHistory[api.Search](ctx, c, "/v1/search?q="+url.QueryEscape(text), maxIndexResponse)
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
