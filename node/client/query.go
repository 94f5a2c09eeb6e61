package client

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"strconv"

	"github.com/baton-ha/baton/node/api"
)

// Query runs an application query and decodes the JSON result into response, which must be a pointer. args may be nil.
// The response reflects every transaction that was reported as final before the call.
func (c *Client) Query(ctx context.Context, path string, args url.Values, response any) error {
	_, err := c.getInto(ctx, queryPath(path, args), response)
	return err
}

// QueryWithHeight is like [Client.Query], and also returns the height of the state that the query has read. To follow
// the changes without a gap, pass that height plus one to [Client.AppEvents].
func (c *Client) QueryWithHeight(ctx context.Context, path string, args url.Values, response any) (Height, error) {
	header, err := c.getInto(ctx, queryPath(path, args), response)
	if err != nil {
		return 0, err
	}
	height, err := strconv.ParseUint(header.Get(api.HeaderHeight), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("query %s: the response lacks the %s header: a proxy may have removed it", path,
			api.HeaderHeight)
	}
	return Height(height), nil
}

func queryPath(path string, args url.Values) string {
	return (&url.URL{Path: "/v1/app/" + path, RawQuery: args.Encode()}).String()
}

// QueryLocal is like [Client.Query], but uses the local state of whichever node responds. The result may be stale, but
// the query does not require a leader.
func (c *Client) QueryLocal(ctx context.Context, path string, args url.Values, response any) error {
	own := url.Values{"consistency": {"local"}}
	maps.Copy(own, args)
	return c.Query(ctx, path, own, response)
}
