package server

import (
	"cmp"
	"encoding/json"
	"net/http"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// API paths that are also referenced outside the route table.
const (
	pathTransactions = "/v1/transactions"
	pathEvents       = "/v1/events"
	pathHealth       = "/healthz"
	pathReady        = "/readyz"
	pathLeader       = "/leader"
	pathMetrics      = "/metrics"
)

// route describes one endpoint, that is, a method and a path. Both the router and the OpenAPI document are built from
// the routes.
type route struct {
	method, path string
	pool         *fairshare.Pool // limits in-flight requests; nil means no limit
	handle       handler
	// needs lists the areas of the [Backend] that handle calls. If one of them is nil, the route responds with 404.
	needs []any
	// scopes lists the token scopes that grant access; any one of them is enough. The default is the read scope. An
	// open route requires no token.
	scopes settings.Scope
	open   bool

	// name is the OpenAPI operation ID, which generated clients use as the method name. summary is the operation's
	// short description, which also appears in reference/http.md. A route without a name is not documented.
	name, summary string
	// ofModule marks a module's route, which the OpenAPI document lists only if the chain has modules.
	ofModule bool
	// params declares the path parameters and all query parameters. The router rejects any other parameter unless
	// moreParams is set.
	params     []param
	moreParams bool
	// retryableQueryErrors marks the errors for invalid query parameters as retryable; see [requestFault].
	retryableQueryErrors bool
	// request and response are zero values of the JSON types of the request and response bodies; nil means no body.
	// accepted is the body of a 202 response.
	request, response, accepted any
	// media is the content type of the response if it is not JSON.
	media string
}

// eventStream is the content type of a server-sent event stream.
const eventStream = "text/event-stream"

// requiredScopes returns the token scopes that request r requires on this route. A nil r stands for a request without
// parameters.
func (ro *route) requiredScopes(r *http.Request) scopeRequirement {
	switchedOn := func(name string) bool {
		if r == nil || r.URL.RawQuery == "" {
			return false
		}
		on, _ := parseBool(r.URL.Query(), name) // the handler rejects invalid values
		return on
	}
	switch {
	case ro.open:
		return nil
	case ro.path == pathTransactions && switchedOn("dry_run"):
		return scopeRequirement{settings.ScopeRead}
	case ro.path == pathEvents && switchedOn("cluster"):
		return scopeRequirement{settings.ScopeRead, settings.ScopeMonitor}
	}
	return scopeRequirement{cmp.Or(ro.scopes, settings.ScopeRead)}
}

// oneOf describes a body that may have any of the listed types. A generated client picks the first type whose required
// fields are present, so list the more specific types first.
type oneOf []any

// Parameters shared by several routes.
var (
	paramConsistency = param{
		name: "consistency", value: enumSchema("linearizable", "local"),
		doc: "With local, the node reads its own state, which may be stale, and needs no leader.",
	}
	paramAtHeight = param{
		name: "at_height", value: valueNumber,
		doc: "Reads the state as of this block, which this node must hold (see getHeight) unless it is very recent.",
	}
	paramProof  = param{name: "proof", value: valueBool, doc: "Includes a proof that can be verified offline."}
	paramPubkey = param{name: "pubkey", value: valueAccount, doc: "The account ID: its first key, or a 0x address."}
)

// routes returns all routes except the index routes and the status page routes. scrape serves /metrics.
func (s *Server) routes(scrape http.Handler) []route {
	const get = http.MethodGet
	const readOrMonitor = settings.ScopeRead | settings.ScopeMonitor
	b := &s.backend
	return []route{{
		method: http.MethodPost, path: pathTransactions, pool: s.submits, handle: s.postTransaction,
		needs:  []any{b.Submitter},
		scopes: settings.ScopeSubmit, retryableQueryErrors: true,
		name: "submit", summary: "Submits a transaction or a batch. Resending the same bytes is safe.",
		params: []param{
			{
				name: "wait", value: enumSchema("final", "accepted"),
				doc: "When to respond. The default is final. With accepted, the transaction may still be lost.",
			},
			{name: "dry_run", value: valueBool, doc: "Only simulates one transaction, which may be unsigned."},
		},
		request: oneOf{api.TxRequest{}, []api.TxRequest{}},
		response: oneOf{
			api.Receipt{}, api.DryRun{}, []oneOf{{api.Receipt{}, api.Accepted{}, api.ErrorBody{}}},
		},
		accepted: api.Accepted{},
	}, {
		method: get, path: "/v1/transactions/{hash}", pool: s.reads, handle: s.getTransaction,
		needs: []any{b.BlockReader},
		name:  "getReceipt", summary: "Returns the receipt of a final transaction.", response: api.Receipt{},
		params: []param{{name: "hash", value: valueHex32, doc: "The hash of the transaction."}},
	}, {
		method: get, path: "/v1/blocks", pool: s.reads, handle: s.getBlocks, needs: []any{b.BlockReader},
		name: "getBlocks", response: api.Blocks{},
		summary: "Returns final blocks in ascending order. A page may end early, so continue after its last block.",
		params: []param{
			{name: "from", value: valueNumber, doc: "The height to start at. The default is 0."},
			{name: "limit", value: valueNumber, doc: "Page size: 100 blocks by default, at most 1000."},
		},
	}, {
		method: get, path: "/v1/blocks/{height}", pool: s.reads, handle: s.getBlock, needs: []any{b.BlockReader},
		name: "getBlock", summary: "Returns a final block.", response: api.Block{},
		params: []param{{name: "height", value: patternSchema("^([0-9]+|latest)$"), doc: "A height, or latest."}},
	}, {
		method: get, path: "/v1/height", pool: s.reads, handle: s.getHeight, response: api.Height{},
		needs: []any{b.BlockReader},
		name:  "getHeight", summary: "Returns a height that covers every block that was final before the request.",
		params: []param{{
			name: "hold", value: valueBool,
			doc: "Keeps the state at this height readable with at_height for some minutes, on this node only.",
		}},
	}, {
		method: get, path: "/v1/accounts/{pubkey}", pool: s.reads, handle: s.getAccount, needs: []any{b.AccountReader},
		name: "getAccount", summary: "Returns an account's nonce, balances and keys. A new account has nonce 0.",
		params: []param{
			paramPubkey, paramConsistency, paramProof,
			{name: "height", value: valueNumber, doc: "Returns only the balances as of this block. Requires an index."},
			{name: "time", value: valueString, doc: "Like height, but as of a time, in RFC 3339 or Unix milliseconds."},
		},
		response: oneOf{api.Account{}, api.Balances{}},
	}, {
		method: get, path: "/v1/accounts/{pubkey}/idempotency-keys/{key...}", pool: s.reads,
		handle: s.getIdempotencyKey, needs: []any{b.StateReader},
		name: "getIdempotencyKey", summary: "Returns the record of an idempotency key, or reports that it is unused.",
		params: []param{
			paramPubkey,
			{name: "key", value: valueString, doc: "The idempotency key, percent-encoded."},
			paramConsistency, paramProof,
		},
		response: api.KeyLookup{},
	}, {
		method: get, path: "/v1/state/{key}", pool: s.reads, handle: s.getState, needs: []any{b.StateReader},
		name: "getState", summary: "Returns a state entry, or reports that it is absent.", response: api.StateEntry{},
		params: []param{
			{name: "key", value: patternSchema("^([0-9a-fA-F]{2})+$"), doc: "The hex-encoded state key."},
			paramConsistency, paramProof,
		},
	}, {
		method: get, path: "/v1/maps", pool: s.reads, handle: s.getMaps, needs: []any{b.MapReader},
		name: "getMaps", summary: "Lists the application's maps and queries.", response: api.Maps{},
		params: []param{paramConsistency, paramAtHeight},
	}, {
		method: get, path: "/v1/maps/{name...}", pool: s.reads, handle: s.getMap, needs: []any{b.MapReader},
		name: "getMap", summary: "Returns a page of a map's entries, or the entry for one key.",
		params: append([]param{
			{name: "name", value: valueString, doc: "The name of the map."},
			{name: "key", value: valueString, doc: `Selects one entry. A key in JSON, such as "A1" or ["gold",7].`},
			paramConsistency, paramAtHeight, paramProof,
		}, mapPageParams...),
		response: oneOf{api.MapPage{}, api.MapEntry{}},
	}, {
		method: get, path: "/v1/app/{path...}", pool: s.reads, handle: s.getApp, needs: []any{b.Application},
		name: "query", response: json.RawMessage{},
		summary: "Passes its parameters to an application query. The Baton-Height header gives the result's height.",
		params: []param{
			{name: "path", value: valueString, doc: "The name of the query."},
			paramConsistency, paramAtHeight,
		},
		moreParams: true,
	}, {
		method: get, path: pathEvents, pool: s.streams, handle: s.getEvents, media: eventStream,
		needs: []any{b.BlockReader, b.EventSource, b.ClusterReporter},
		name:  "getEvents", summary: "Streams server-sent events. Use Last-Event-ID to resume on any node.",
		params: []param{
			{name: "from", value: valueNumber, doc: "The height to start at. The default is the next block."},
			{name: "after", value: valueStreamPosition, doc: "Resumes after the event with this id, HEIGHT-HASH."},
			{name: "cluster", value: valueBool, doc: "Adds the state of all members, several times a second."},
			{name: "app", value: valueBool, doc: "Streams application events instead of node events."},
			{name: "type", value: valueString, repeated: true, doc: "Like app, but only events of these types."},
			{name: "account", value: valueAccount, doc: "Like app, but only events that concern this account."},
		},
	}, s.modulePlaceholder(), {
		method: get, path: "/v1/keys", pool: s.reads, handle: s.getKeys, needs: []any{b.BlockReader},
		name: "getKeys", summary: "Returns the keys that sign blocks, with their grants.", response: api.Keys{},
	}, {
		method: get, path: "/v1/recent", pool: s.reads, handle: s.getRecent, needs: []any{b.BlockReader},
		name: "getRecent", summary: "Returns summaries of the latest blocks and transactions.", response: api.Recent{},
		params: []param{
			{name: "blocks", value: valueNumber, doc: "Number of blocks: 10 by default, at most 50."},
			{name: "transactions", value: valueNumber, doc: "Number of transactions: 20 by default, at most 50."},
			{name: "scheduled", value: valueNumber, doc: "Number of scheduled messages: 0 by default, at most 1024."},
		},
	}, {
		method: get, path: "/v1/status", handle: s.getStatus, scopes: readOrMonitor,
		name: "getStatus", summary: "Returns the status of this node.", response: api.Status{},
	}, {
		method: get, path: "/v1/cluster", handle: s.getCluster, scopes: settings.ScopeMonitor,
		needs: []any{b.ClusterReporter},
		name:  "getCluster", summary: "Returns this node's view of all members.", response: api.Cluster{},
		params: []param{{name: "fresh", value: valueBool, doc: "Polls the members first, for up to three seconds."}},
	}, {
		method: get, path: "/v1/leaders", handle: s.getLeaders, scopes: settings.ScopeMonitor,
		needs: []any{b.ClusterReporter},
		name:  "getLeaders", summary: "Returns the leader history since this node started.", response: api.Leaders{},
	}, {
		method: get, path: "/v1/upgrade", pool: s.reads, handle: s.getUpgrade, scopes: readOrMonitor,
		needs: []any{b.UpgradeReporter},
		name:  "getUpgrade", summary: "Returns the code versions and any pending upgrade.", response: api.Upgrade{},
	}, {
		method: get, path: "/v1/openapi.json", pool: s.reads, handle: s.getOpenAPI, needs: []any{b.Application},
		name: "getOpenAPI", summary: "Returns the OpenAPI document that /docs renders.", response: map[string]any{},
	}, {
		method: get, path: pathHealth, handle: s.getHealth, open: true,
		name: "getHealth", summary: "Returns 200 if the process is serving requests.", response: api.Health{},
	}, {
		method: get, path: pathReady, handle: s.getReady, open: true,
		name: "getReady", response: api.Health{},
		summary: "Returns 200 if the node can serve reads and transactions, and lags by at most two seconds.",
	}, {
		method: get, path: pathLeader, handle: s.getLeader, open: true,
		name: "getLeader", summary: "Returns 200 only if this node is the leader.", response: api.Leader{},
	}, {
		method: get, path: pathMetrics, pool: s.scrapes, handle: plainHandler(scrape), media: "text/plain",
		name: "getMetrics", summary: "Returns metrics in the Prometheus format.", scopes: settings.ScopeMonitor,
	}}
}

// notServed is the handler for a request that needs an area that the [Backend] lacks.
func notServed(http.ResponseWriter, *http.Request) error {
	return apierror.NotFound("this node does not serve this request")
}

// plainHandler adapts an http.Handler, which writes its own error responses, to the handler type.
func plainHandler(h http.Handler) handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		h.ServeHTTP(w, r)
		return nil
	}
}
