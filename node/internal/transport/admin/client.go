package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
)

// baseURL precedes every path. Its host is a placeholder.
const baseURL = "http://admin"

// maxErrorBytes limits how much of an error response's body Export reads.
const maxErrorBytes = 8 << 10

// Export requests an archive of final blocks from the node that is running on dataDir. If state is true, the archive
// also includes the state. A from of 0 means the first stored block, and a to of 0 means the latest final block. The
// caller must verify and close the archive. The error wraps [ErrNoNode] if the node is not running, and an
// [*api.Error] if the node refuses the request.
func Export(ctx context.Context, dataDir string, from, to uint64, state bool) (io.ReadCloser, error) {
	target := fmt.Sprintf("%s?from=%d&to=%d", baseURL+PathExport, from, to)
	if state {
		target += "&state=1"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := NewHTTPClient(dataDir).Do(req)
	if err != nil {
		return nil, fmt.Errorf("export: %w", stripURL(err))
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBytes))
	if err != nil {
		return nil, fmt.Errorf("export: %w", err)
	}
	var errBody api.ErrorBody
	if json.Unmarshal(data, &errBody) != nil || errBody.Error.Message == "" {
		return nil, fmt.Errorf("export: the node responded with %s", resp.Status)
	}
	return nil, fmt.Errorf("export: the node refused: %w",
		&api.Error{Status: resp.StatusCode, Code: errBody.Error.Code, Message: errBody.Error.Message})
}

// NewHTTPClient returns an HTTP client that sends every request to the admin socket in dataDir. The host in the URL is
// ignored, so a typical URL is http://admin/status. The body of an error response is an [api.ErrorBody]. A request
// fails with [ErrFrozen] if the node stops responding.
func NewHTTPClient(dataDir string) *http.Client {
	return &http.Client{Transport: watchdog{&http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return Dial(ctx, dataDir)
		},
		DisableKeepAlives: true,
	}}}
}

// stripURL removes the placeholder URL that [http.Client] adds to [ErrNoNode] and [ErrFrozen]. It returns other errors
// unchanged.
func stripURL(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok && (errors.Is(err, ErrNoNode) || errors.Is(err, ErrFrozen)) {
		return u.Err
	}
	return err
}

// maxResponseBytes limits the size of a JSON response from the admin socket.
const maxResponseBytes = 64 << 20

// Client sends requests to the admin socket of one node, with a method for each operation. Every method returns
// [ErrNoNode] if the node is not running, and a [*ResponseError] if the node refuses the request.
type Client struct {
	// Node identifies the node in error messages.
	Node    string
	DataDir string
	// Timeout bounds each request, except for exports and imports. All other requests require it.
	Timeout time.Duration
	// Err is the reason why the node's data directory is unknown. If it is set, every method returns it.
	Err error
}

func get[T any](ctx context.Context, c Client, path string) (T, error) {
	return call[T](ctx, c, http.MethodGet, path, nil)
}

func post[T any](ctx context.Context, c Client, path string, in any) (T, error) {
	return call[T](ctx, c, http.MethodPost, path, in)
}

// call sends in, encoded as JSON, and decodes the response. If in is nil, the request has no body.
func call[T any](ctx context.Context, c Client, method, path string, in any) (out T, err error) {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return out, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	err = c.stream(ctx, method, path, &body, func(resp io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(resp, maxResponseBytes))
		if err == nil {
			err = json.Unmarshal(data, &out)
		}
		if err != nil {
			return fmt.Errorf("%s: read response: %w", c.Node, err)
		}
		return nil
	})
	return out, err
}

func (c Client) download(ctx context.Context, path string, w io.Writer) error {
	return c.stream(ctx, http.MethodGet, path, nil, func(r io.Reader) error {
		_, err := io.Copy(w, r)
		return err
	})
}

// stream sends a request without a time limit. If the request succeeds, stream passes the response body to read.
func (c Client) stream(ctx context.Context, method, path string, body io.Reader, read func(io.Reader) error) error {
	if c.Err != nil {
		return c.Err
	}
	req, err := http.NewRequestWithContext(ctx, method, baseURL+path, body)
	if err != nil {
		return err
	}
	resp, err := NewHTTPClient(c.DataDir).Do(req)
	if err != nil {
		return fmt.Errorf("%s: %w", c.Node, stripURL(err))
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	if resp.StatusCode != http.StatusOK {
		return decodeError(c.Node, resp)
	}
	return read(resp.Body)
}

// decodeError converts an error response into a [*ResponseError], or into a plain error if the body cannot be decoded.
func decodeError(id string, resp *http.Response) error {
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return fmt.Errorf("%s: read response: %w", id, err)
	}
	var errBody api.ErrorBody
	if json.Unmarshal(data, &errBody) != nil || errBody.Error.Message == "" {
		return fmt.Errorf("%s responded with %s", id, resp.Status)
	}
	return &ResponseError{Node: id, Message: errBody.Error.Message, Code: errBody.Error.Code}
}

// ResponseError is an error response from a node's admin socket.
type ResponseError struct {
	Node, Message string
	Code          api.Code
}

// Error formats the node's name, the message and the error code.
func (r *ResponseError) Error() string {
	return fmt.Sprintf("%s refused: %s (%s)", r.Node, r.Message, r.Code)
}

// CodeHalted is the error code with which a halted node responds to every request on its admin socket. The public API
// never returns it.
const CodeHalted api.Code = "halted"

// IsRejected reports whether err means that the node rejected the request, which therefore certainly had no effect.
func IsRejected(err error) bool {
	refused, ok := errors.AsType[*ResponseError](err)
	return ok && refused.Code == api.CodeRejected
}

// Status requests the status of the node that is running on dataDir. Only ctx limits how long it waits.
func Status(ctx context.Context, dataDir string) (api.Status, error) {
	return Client{Node: "the running node", DataDir: dataDir, Timeout: math.MaxInt64}.Status(ctx)
}

// CheckStopped returns blockstore.ErrInUse if a node is serving the admin socket in dataDir. This detects a running
// node even if the directory's lock file has been deleted.
func CheckStopped(ctx context.Context, dataDir string) error {
	if conn, err := Dial(ctx, dataDir); err == nil {
		return errors.Join(blockstore.ErrInUse, conn.Close())
	}
	return nil
}

// maxErrorParts is how many parts of a joined error [OneLine] shows.
const maxErrorParts = 10

// OneLine formats an error as a single line, with semicolons between the parts of a joined error. It cuts off a long
// list of parts.
func OneLine(err error) string {
	var parts []string
	for line := range strings.Lines(err.Error()) {
		if line = strings.Join(strings.Fields(line), " "); line != "" {
			parts = append(parts, line)
		}
	}
	if omitted := len(parts) - maxErrorParts; omitted > 1 {
		parts = append(parts[:maxErrorParts], fmt.Sprintf("and %d more problems", omitted))
	}
	return strings.Join(parts, "; ")
}
