package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/baton-ha/baton/node/api"
)

// maxErrorBytes bounds the body of an error answer.
const maxErrorBytes = 8 << 10

// Export requests an archive of final blocks from the node whose data directory is dataDir, with the state if
// state is true. From 0 means the first stored block, to 0 the newest final one. The caller must verify and close the
// archive. The error is [ErrNoNode] or contains the node's [*api.Error].
func Export(ctx context.Context, dataDir string, from, to uint64, state bool) (io.ReadCloser, error) {
	url := fmt.Sprintf("http://admin/export?from=%d&to=%d", from, to)
	if state {
		url += "&state=1"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := Client(dataDir).Do(req)
	if err != nil {
		return nil, fmt.Errorf("export: %w", err)
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	if err != nil {
		return nil, fmt.Errorf("export: %w", err)
	}
	var answer api.ErrorBody
	if json.Unmarshal(data, &answer) != nil || answer.Error.Message == "" {
		return nil, fmt.Errorf("export: the node answered %s", resp.Status)
	}
	return nil, fmt.Errorf("export: the node refused: %w",
		&api.Error{Status: resp.StatusCode, Code: answer.Error.Code, Message: answer.Error.Message})
}

// Client returns an HTTP client that sends every request to the admin socket in dataDir, whatever host the URL
// names: http://admin/status. The body of an error answer is a [api.ErrorBody].
func Client(dataDir string) *http.Client {
	return &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return Dial(ctx, dataDir)
		},
		DisableKeepAlives: true,
	}}
}
