package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
)

// maxErrorBytes limits how much of an error response's body Export reads.
const maxErrorBytes = 8 << 10

// Export requests an archive of final blocks from the node that is running on dataDir. If state is true, the archive
// also includes the state. A from of 0 means the first stored block, and a to of 0 means the latest final block. The
// caller must verify and close the archive. The error wraps [ErrNoNode] if the node is not running, and an
// [*api.Error] if the node refuses the request.
func Export(ctx context.Context, dataDir string, from, to uint64, state bool) (io.ReadCloser, error) {
	target := fmt.Sprintf("http://admin/export?from=%d&to=%d", from, to)
	if state {
		target += "&state=1"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := NewClient(dataDir).Do(req)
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

// NewClient returns an HTTP client that sends every request to the admin socket in dataDir. The host in the URL is
// ignored, so a typical URL is http://admin/status. The body of an error response is an [api.ErrorBody]. A request
// fails with [ErrFrozen] if the node stops responding.
func NewClient(dataDir string) *http.Client {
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

// Call sends in, encoded as JSON, to the admin socket in dataDir, and decodes the response into out. If in is nil, the
// request has no body. id identifies the node in error messages. Call returns [ErrNoNode] if the node is not running,
// and a [*ResponseError] if the node refuses the request.
func Call(ctx context.Context, id, dataDir, method, path string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	return CallRaw(ctx, id, dataDir, method, path, &body, func(resp io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(resp, maxResponseBytes))
		if err == nil {
			err = json.Unmarshal(data, out)
		}
		if err != nil {
			return fmt.Errorf("%s: read response: %w", id, err)
		}
		return nil
	})
}

// CallRaw is like [Call], but for request and response bodies that are not JSON. If the request succeeds, CallRaw
// passes the response body to read.
func CallRaw(ctx context.Context, id, dataDir, method, path string, body io.Reader,
	read func(resp io.Reader) error,
) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://admin"+path, body)
	if err != nil {
		return err
	}
	resp, err := NewClient(dataDir).Do(req)
	if err != nil {
		return fmt.Errorf("%s: %w", id, stripURL(err))
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	if resp.StatusCode != http.StatusOK {
		return decodeError(id, resp)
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

// Status requests the status of the node that is running on dataDir.
func Status(ctx context.Context, dataDir string) (s api.Status, err error) {
	err = Call(ctx, "the running node", dataDir, http.MethodGet, "/status", nil, &s)
	return s, err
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
