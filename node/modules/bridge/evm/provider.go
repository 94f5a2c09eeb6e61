package evm

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// maxResponseBytes is the maximum size of a provider's response, in bytes. A bridge log takes about 700 bytes.
const maxResponseBytes = 8 << 20

// provider is a JSON-RPC server.
type provider struct {
	url     string
	http    *http.Client
	timeout time.Duration
	checked atomic.Bool // its chain id has been verified
	ids     atomic.Uint64

	span logSpan
	// searches contains the latest search of each reader. A call takes it out while it runs, so that a concurrent call
	// starts its own instead of waiting.
	searches [readers]atomic.Pointer[eventSearch]
}

// checkChainID verifies that the provider serves the expected chain id. A successful check is not repeated.
func (p *provider) checkChainID(ctx context.Context, want uint64) error {
	if p.checked.Load() {
		return nil
	}
	var id ethwire.Quantity
	if err := p.call(ctx, &id, "eth_chainId"); err != nil {
		return err
	}
	if uint64(id) != want {
		return fmt.Errorf("the provider's chain id is %d, expected %d", id, want)
	}
	p.checked.Store(true)
	return nil
}

// call is like [provider.callOnce], but repeats a request whose failure proves nothing, within a bound.
func (p *provider) call(ctx context.Context, result any, method string, params ...any) error {
	var budget retryBudget
	for {
		err := p.callOnce(ctx, result, method, params...)
		if err == nil {
			return nil
		}
		if pause, retry := budget.next(err); !retry || !wait.Sleep(ctx, pause) {
			return err
		}
	}
}

// callOnce sends a JSON-RPC request and decodes its result. It returns a [RevertError] if a contract call reverted, and
// an [rpcError] for any other error that the provider reports. Errors never include the URL, which may contain an API
// key.
func (p *provider) callOnce(ctx context.Context, result any, method string, params ...any) error {
	if err := p.request(ctx, result, method, params); err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	return nil
}

func (p *provider) request(ctx context.Context, result any, method string, params []any) error {
	id := p.ids.Add(1)
	if params == nil {
		params = []any{}
	}
	body, err := json.Marshal(map[string]any{"jsonrpc": "2.0", "id": id, "method": method, "params": params})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url, bytes.NewReader(body))
	if err != nil {
		return errors.New("bad URL")
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := p.http.Do(req)
	if err != nil {
		return withoutURL(err)
	}
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	if err != nil {
		return withoutURL(err)
	}
	if len(text) > maxResponseBytes {
		return errTooLarge
	}
	err = decodeResponse(text, resp.StatusCode, id, result)
	if refusal, ok := errors.AsType[*rpcError](err); ok {
		seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 31)
		refusal.Message, refusal.retryAfter = hideAPIKey(refusal.Message, req.URL), time.Duration(seconds)*time.Second
		return refusal.classify(resp.StatusCode)
	}
	return err
}

// hideAPIKey removes the parts of a provider's URL that may be secret from its message, such as "invalid key 5f0c…".
func hideAPIKey(message string, u *url.URL) string {
	const minKeyBytes = 12 // shorter parts are words, such as v3 or mainnet
	password, _ := u.User.Password()
	parts := append(strings.Split(u.Path, "/"), password, u.User.Username())
	for _, values := range u.Query() {
		parts = append(parts, values...)
	}
	for _, part := range parts {
		if len(part) >= minKeyBytes {
			message = strings.ReplaceAll(message, part, "(hidden)")
		}
	}
	return message
}

func decodeResponse(text []byte, status int, id uint64, result any) error {
	var a struct {
		ID     json.RawMessage `json:"id"`
		Result json.RawMessage `json:"result"`
		Error  *rpcError       `json:"error"`
	}
	switch err := json.Unmarshal(text, &a); {
	case err == nil && a.Error != nil:
		return a.Error
	case status >= http.StatusBadRequest:
		return &rpcError{Code: status, Message: "HTTP " + http.StatusText(status)}
	case err != nil:
		return fmt.Errorf("response is not JSON-RPC (HTTP status %d)", status)
	}
	if string(a.ID) != fmt.Sprint(id) {
		return errors.New("response id does not match the request")
	}
	if a.Result == nil {
		return fmt.Errorf("response contains no result (HTTP status %d)", status)
	}
	if string(a.Result) == "null" {
		return errNull
	}
	if err := json.Unmarshal(a.Result, result); err != nil {
		return fmt.Errorf("malformed result: %w", err)
	}
	return nil
}

// withoutURL removes the URL that net/http puts into its errors.
func withoutURL(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		return u.Err
	}
	return err
}
