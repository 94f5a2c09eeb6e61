package devchain

import (
	"bytes"
	"encoding/json"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// Plan describes the limits of a hosted JSON-RPC provider, and the errors with which it enforces them.
type Plan struct {
	// LogBlocks is the longest block range of an eth_getLogs request.
	LogBlocks uint64
	// A request costs CallCost units, or LogCost for eth_getLogs. The units come from a bucket of Burst units, which
	// refills at PerSecond.
	CallCost, LogCost, Burst, PerSecond float64

	rangeError, rateError failure
}

// failure is a response that reports an error. Without a code, its body is not JSON-RPC.
type failure struct {
	status, code int
	message      string
}

// Alchemy returns the documented limits of Alchemy's free plan.
func Alchemy() Plan {
	return Plan{
		LogBlocks: 10, CallCost: 26, LogCost: 75, Burst: 5000, PerSecond: 500,
		rangeError: failure{http.StatusBadRequest, -32600, "the free plan allows a 10 block range for eth_getLogs"},
		rateError:  failure{http.StatusTooManyRequests, 429, "exceeded the compute units per second"},
	}
}

// QuickNode returns the documented limits of QuickNode's trial.
func QuickNode() Plan {
	return Plan{
		LogBlocks: 5, CallCost: 1, LogCost: 1, Burst: 15, PerSecond: 15,
		rangeError: failure{http.StatusRequestEntityTooLarge, -32615, "eth_getLogs is limited to a 5 range"},
		rateError:  failure{http.StatusOK, -32012, "15/second limit reached"},
	}
}

// Dialect replaces go-ethereum's refusals of a transaction with those of another node.
type Dialect map[string]string

// Erigon returns the refusals of Erigon.
func Erigon() Dialect {
	return Dialect{
		"replacement transaction underpriced": "INTERNAL_ERROR: could not replace existing tx",
		"already known":                       "ALREADY_EXISTS: already known",
		"nonce too low":                       "INVALID: nonce too low",
	}
}

// Nethermind returns the refusals of Nethermind, whose later releases use go-ethereum's instead.
func Nethermind() Dialect {
	return Dialect{
		"replacement transaction underpriced": "ReplacementNotAllowed",
		"already known":                       "AlreadyKnown",
		"nonce too low":                       "OldNonce",
	}
}

// ProviderConfig configures a [Provider]. The zero value passes all requests on.
type ProviderConfig struct {
	Plan    Plan
	Dialect Dialect
	// FailureRate is the fraction of the requests that fail at random. Half of those have reached the node.
	FailureRate float64
	Seed        uint64
}

// Provider emulates a hosted JSON-RPC provider in front of an Ethereum node. It is safe for concurrent use.
type Provider struct {
	node   http.Handler
	config ProviderConfig

	mu       sync.Mutex
	rand     *rand.Rand
	units    float64
	refilled time.Time
}

// NewProvider returns a provider for node, such as a [Chain].
func NewProvider(node http.Handler, config ProviderConfig) *Provider {
	return &Provider{node: node, config: config, rand: rand.New(rand.NewPCG(config.Seed, 0)), units: config.Plan.Burst}
}

// ServeHTTP handles a JSON-RPC request.
func (p *Provider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequest))
	var q request
	if err != nil || json.Unmarshal(body, &q) != nil {
		http.Error(w, "not a JSON-RPC request", http.StatusBadRequest)
		return
	}
	problem, forward := p.admit(&q)
	response := httptest.NewRecorder()
	if forward {
		r.Body = io.NopCloser(bytes.NewReader(body))
		r.Header.Del("Accept-Encoding") // the response is edited below
		p.node.ServeHTTP(response, r)
	}
	if problem != nil {
		problem.write(w, q.ID)
		return
	}
	text := response.Body.String()
	for usual, own := range p.config.Dialect {
		text = strings.Replace(text, usual, own, 1)
	}
	_, _ = io.WriteString(w, text) // fails only if the client has disconnected
}

// admit returns the error with which to respond to q, or nil, and whether the node receives q.
func (p *Provider) admit(q *request) (problem *failure, forward bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	plan, cost := &p.config.Plan, p.config.Plan.CallCost
	var filter struct{ FromBlock, ToBlock ethwire.Quantity }
	if q.Method == "eth_getLogs" && len(q.Params) > 0 && json.Unmarshal(q.Params[0], &filter) == nil {
		cost = plan.LogCost
	}
	p.units, p.refilled = min(p.units+time.Since(p.refilled).Seconds()*plan.PerSecond, plan.Burst), time.Now()
	if p.units < cost {
		return &plan.rateError, false
	}
	p.units -= cost
	if plan.LogBlocks > 0 && uint64(filter.ToBlock-filter.FromBlock) >= plan.LogBlocks {
		return &plan.rangeError, false
	}
	if p.rand.Float64() >= p.config.FailureRate {
		return nil, true
	}
	failures := []failure{
		Alchemy().rateError,
		QuickNode().rateError,
		{http.StatusTooManyRequests, 0, "slow down"},
		{http.StatusBadGateway, 0, "<html>502 Bad Gateway</html>"},
		{http.StatusServiceUnavailable, -32001, "unable to complete the request"},
		{http.StatusOK, -32603, "internal error"},
		{http.StatusOK, -32000, "header not found"},
	}
	return &failures[p.rand.IntN(len(failures))], p.rand.IntN(2) == 0
}

func (f *failure) write(w http.ResponseWriter, id json.RawMessage) {
	if f.code == 0 {
		http.Error(w, f.message, f.status)
		return
	}
	w.WriteHeader(f.status)
	_ = json.NewEncoder(w).Encode(map[string]any{ // fails only if the client has disconnected
		"jsonrpc": "2.0", "id": id, "error": map[string]any{"code": f.code, "message": f.message},
	})
}
