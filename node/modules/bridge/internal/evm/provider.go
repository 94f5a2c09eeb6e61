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
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/internal/evm/ethwire"
)

// maxResponseBytes is the maximum size of a provider's response, in bytes. A bridge log takes about 700 bytes.
const maxResponseBytes = 8 << 20

var errTooLarge = fmt.Errorf("response exceeds %d bytes", maxResponseBytes)

// errNull is returned when the provider responds with null, because it does not know the requested block or receipt.
var errNull = errors.New("JSON-RPC result is null")

// RevertError is returned when the contract reverts a call.
type RevertError struct {
	// Reason is the name of the contract's custom error or, if that is unknown, the provider's error message.
	Reason string
}

func (e *RevertError) Error() string { return "refused by the contract: " + e.Reason }

// rpcError is an error that the provider returned.
type rpcError struct {
	Code    int             `json:"code"`
	Message string          `json:"message"`
	Data    json.RawMessage `json:"data"`
}

func (e *rpcError) Error() string {
	const most = 200 // the provider controls the message, so truncate it
	message := e.Message
	if len(message) > most {
		message = message[:most] + "…"
	}
	return fmt.Sprintf("%q (%d)", message, e.Code)
}

// provider is a JSON-RPC server.
type provider struct {
	url     string
	http    *http.Client
	timeout time.Duration
	checked atomic.Bool // its chain id has been verified
	ids     atomic.Uint64

	mu   sync.Mutex
	span uint64 // current block range of an eth_getLogs request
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

// call sends a JSON-RPC request and decodes its result. It returns a [RevertError] if a contract call reverted, and
// an *rpcError for any other error that the provider reports. Errors never include the URL, which may contain an API
// key.
func (p *provider) call(ctx context.Context, result any, method string, params ...any) error {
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
		refusal.Message = hideAPIKey(refusal.Message, req.URL)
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
	if err := json.Unmarshal(text, &a); err != nil {
		return fmt.Errorf("response is not JSON-RPC (HTTP status %d)", status)
	}
	if a.Error != nil {
		return asRevertError(a.Error)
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

// asRevertError converts e to a [RevertError] if it reports a reverted contract call, and otherwise returns e
// unchanged.
func asRevertError(e *rpcError) error {
	var returned ethwire.Data
	if json.Unmarshal(e.Data, &returned) == nil {
		if reason := contract.RevertReason(returned); reason != "" {
			return &RevertError{Reason: reason}
		}
	}
	if e.Code == 3 || strings.Contains(e.Message, "execution reverted") {
		return &RevertError{Reason: e.Error()}
	}
	return e
}

// withoutURL removes the URL that net/http puts into its errors.
func withoutURL(err error) error {
	if u, ok := errors.AsType[*url.Error](err); ok {
		return u.Err
	}
	return err
}
