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
	"strings"

	"github.com/baton-ha/baton/blockstore"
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

// maxAnswerBytes bounds an answer with JSON.
const maxAnswerBytes = 64 << 20

// Call sends the JSON of in to the admin socket in dataDir, and decodes the answer into out. in may be nil. id is the
// name of the node in errors. The error is [ErrNoNode] if the node does not run, and a [*Refusal] if it refuses.
func Call(ctx context.Context, id, dataDir, method, path string, in, out any) error {
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	return Ask(ctx, id, dataDir, method, path, &body, func(answer io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(answer, maxAnswerBytes))
		if err == nil {
			err = json.Unmarshal(data, out)
		}
		if err != nil {
			return fmt.Errorf("%s: read the answer: %w", id, err)
		}
		return nil
	})
}

// Ask is [Call] for bodies that are not JSON. It calls read with the body of a successful answer.
func Ask(ctx context.Context, id, dataDir, method, path string, body io.Reader,
	read func(answer io.Reader) error,
) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://admin"+path, body)
	if err != nil {
		return err
	}
	client := Client(dataDir)
	defer client.CloseIdleConnections()
	resp, err := client.Do(req)
	if err != nil {
		return fmt.Errorf("%s: %w", id, err)
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	if resp.StatusCode != http.StatusOK {
		return answerError(id, resp)
	}
	return read(resp.Body)
}

// answerError returns the error of an error answer.
func answerError(id string, resp *http.Response) error {
	data, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswerBytes))
	if err != nil {
		return fmt.Errorf("%s: read the answer: %w", id, err)
	}
	var answer api.ErrorBody
	if json.Unmarshal(data, &answer) != nil || answer.Error.Message == "" {
		return fmt.Errorf("%s answered %s", id, resp.Status)
	}
	return &Refusal{Node: id, Message: answer.Error.Message, Code: answer.Error.Code}
}

// Refusal is an error answer of a node.
type Refusal struct {
	Node, Message string
	Code          api.Code
}

// Error returns the node, the message and the code.
func (r *Refusal) Error() string {
	return fmt.Sprintf("%s refused: %s (%s)", r.Node, r.Message, r.Code)
}

// CodeHalted is the error code with which a halted node responds to every request on its admin socket. The public API
// never returns it.
const CodeHalted api.Code = "halted"

// Rejected reports whether err is the answer to a request that has certainly had no effect.
func Rejected(err error) bool {
	refused, ok := errors.AsType[*Refusal](err)
	return ok && refused.Code == api.CodeRejected
}

// Status asks the node that uses a data directory for its status.
func Status(ctx context.Context, dataDir string) (s api.Status, err error) {
	err = Call(ctx, "the running node", dataDir, http.MethodGet, "/status", nil, &s)
	return s, err
}

// CheckStopped returns blockstore.ErrInUse if a node serves the admin socket of a data directory. The lock does not
// show that node if its file was deleted.
func CheckStopped(ctx context.Context, dataDir string) error {
	if conn, err := Dial(ctx, dataDir); err == nil {
		return errors.Join(blockstore.ErrInUse, conn.Close())
	}
	return nil
}

// OneLine returns the text of an error on one line. It separates the parts of joined errors by semicolons.
func OneLine(err error) string {
	var parts []string
	for line := range strings.Lines(err.Error()) {
		if line = strings.Join(strings.Fields(line), " "); line != "" {
			parts = append(parts, line)
		}
	}
	return strings.Join(parts, "; ")
}
