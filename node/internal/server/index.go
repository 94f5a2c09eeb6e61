package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// Index answers from an SQL database of the chain. *index.Index implements it. Unless local is true, an answer includes
// everything that was final before the call. An [*api.Error] names the reason of a refusal.
type Index interface {
	// AccountHistory returns a page of the transactions of an account. q.Limit is above 0.
	AccountHistory(ctx context.Context, account block.Key, q api.HistoryQuery, local bool) (api.AccountHistory, error)
	// BalancesAt returns the balances of an account after a block.
	BalancesAt(ctx context.Context, account block.Key, at api.Moment, local bool) (api.Balances, error)
	// Assets and AssetOwners return a page. after is empty, or Next of the page before. limit is above 0.
	Assets(ctx context.Context, after string, limit int, local bool) (api.Assets, error)
	AssetOwners(ctx context.Context, asset, after string, limit int, local bool) (api.AssetOwners, error)
	// Search returns the assets, accounts, transactions and blocks whose name, key, hash or height begins with a text.
	Search(ctx context.Context, text string, local bool) (api.Search, error)
}

// SetIndex gives the server an index. Call it before Start.
func (s *Server) SetIndex(x Index) { s.index = x }

// hasIndex reports whether this node has an index, or knows a node with one.
func (s *Server) hasIndex() bool { return s.index != nil || len(s.cfg.Indexers) > 0 }

const (
	// defaultPage is the length of a page without a limit in the query, and maxPage the largest one.
	defaultPage = 50
	maxPage     = 500
	// maxSearch bounds the text of a search.
	maxSearch = 64
)

// Parameters of the routes of the index.
var (
	paramLimit     = param{name: "limit", value: valueNumber, doc: "The most entries: 50 by default, at most 500."}
	paramAfterNext = param{name: "after", value: valueText, doc: "The value of next in the page before."}
	valuePosition  = matching(`^[0-9]+\.[0-9]+(-[0-9a-fA-F]{64})?$`)
)

// indexRoutes returns the routes that need an index.
func (s *Server) indexRoutes() []route {
	const get = http.MethodGet
	return []route{{
		method: get, path: "/v1/accounts/{pubkey}/transactions", pool: s.reads, handle: s.getAccountHistory,
		name: "getAccountHistory", summary: "Returns a page of the transactions of an account. Needs an index.",
		params: []param{
			paramPubkey, paramLimit, paramConsistency,
			{name: "before", value: valuePosition, doc: "Only transactions before this position, HEIGHT.INDEX[-HASH]."},
			{name: "after", value: valuePosition, doc: "Only transactions after this position, the oldest first."},
		},
		answer: api.AccountHistory{},
	}, {
		method: get, path: "/v1/assets", pool: s.reads, handle: s.getAssets,
		name: "getAssets", summary: "Returns a page of all assets. Needs an index.", answer: api.Assets{},
		params: []param{paramAfterNext, paramLimit, paramConsistency},
	}, {
		method: get, path: "/v1/assets/{asset...}", pool: s.reads, handle: s.getAssetOwners,
		name: "getAssetOwners", summary: "Returns an asset with a page of its owners. Needs an index.",
		params: []param{
			{name: "asset", value: valueText, doc: "The name of the asset."},
			paramAfterNext, paramLimit,
			paramConsistency,
		},
		answer: api.AssetOwners{},
	}, {
		method: get, path: "/v1/search", pool: s.reads, handle: s.getSearch,
		name: "search", summary: "Finds assets, accounts, transactions and blocks. Needs an index.",
		params: []param{
			{name: "q", value: valueText, doc: "A height, or the beginning of an asset's name, a key or a hash."},
			paramConsistency,
		},
		answer: api.Search{},
	}}
}

// getAccountHistory answers GET /v1/accounts/{pubkey}/transactions.
func (s *Server) getAccountHistory(w http.ResponseWriter, r *http.Request) error {
	var q api.HistoryQuery
	var errs [4]error
	var account block.Key
	args := r.URL.Query()
	account, errs[0] = parseAccount(r)
	q.Before, errs[1] = parsePosition(args, "before")
	q.After, errs[2] = parsePosition(args, "after")
	q.Limit, errs[3] = limitParam(args, defaultPage, maxPage)
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	return answerIndexed(s, w, r, func(ctx context.Context, local bool) (api.AccountHistory, error) {
		return s.index.AccountHistory(ctx, account, q, local)
	})
}

// getOldBalances answers GET /v1/accounts/{pubkey} with height or time.
func (s *Server) getOldBalances(w http.ResponseWriter, r *http.Request, account block.Key) (err error) {
	var at api.Moment
	switch args := r.URL.Query(); {
	case args.Has("proof"):
		return api.Malformed("proof: only the newest state has proofs, so it cannot go with height or time")
	case args.Has("height") && args.Has("time"):
		return api.Malformed("give height or time, not both")
	case args.Has("height"):
		at.Height, err = heightParam(args, "height")
	default:
		at.Time, err = parseTime(args.Get("time"))
	}
	if err != nil {
		return err
	}
	// A 404 would read as an account without money. A node that has passed the request on gets a 503 and asks the next.
	if !s.hasIndex() && r.Header.Get(headerPassedOn) == "" {
		return api.Malformed("height and time are unknown parameters here: " + noIndex)
	}
	return answerIndexed(s, w, r, func(ctx context.Context, local bool) (api.Balances, error) {
		return s.index.BalancesAt(ctx, account, at, local)
	})
}

// getAssets answers GET /v1/assets.
func (s *Server) getAssets(w http.ResponseWriter, r *http.Request) error {
	limit, err := limitParam(r.URL.Query(), defaultPage, maxPage)
	if err != nil {
		return err
	}
	return answerIndexed(s, w, r, func(ctx context.Context, local bool) (api.Assets, error) {
		return s.index.Assets(ctx, r.URL.Query().Get("after"), limit, local)
	})
}

// getAssetOwners answers GET /v1/assets/{asset}.
func (s *Server) getAssetOwners(w http.ResponseWriter, r *http.Request) error {
	limit, err := limitParam(r.URL.Query(), defaultPage, maxPage)
	if err != nil {
		return err
	}
	return answerIndexed(s, w, r, func(ctx context.Context, local bool) (api.AssetOwners, error) {
		return s.index.AssetOwners(ctx, r.PathValue("asset"), r.URL.Query().Get("after"), limit, local)
	})
}

// getSearch answers GET /v1/search.
func (s *Server) getSearch(w http.ResponseWriter, r *http.Request) error {
	text := r.URL.Query().Get("q")
	if text == "" || len(text) > maxSearch {
		return api.Malformed("q: must have 1 to " + formatInt(maxSearch) + " characters")
	}
	return answerIndexed(s, w, r, func(ctx context.Context, local bool) (api.Search, error) {
		return s.index.Search(ctx, text, local)
	})
}

// parseAccount parses the wildcard {pubkey} of the path.
func parseAccount(r *http.Request) (block.Key, error) {
	account, err := chain.ParseAccount(r.PathValue("pubkey"))
	if err != nil {
		return block.Key{}, api.Malformed("public key: must be 64 hex digits, or a 0x address with a valid checksum")
	}
	return block.Key(account), nil
}

// parsePosition returns nil if the parameter is missing.
func parsePosition(args url.Values, name string) (*api.Position, error) {
	if !args.Has(name) {
		return nil, nil
	}
	p := new(api.Position)
	if err := p.UnmarshalText([]byte(args.Get(name))); err != nil {
		return nil, api.Malformed(name + ": " + quote(args.Get(name)) + " is " + err.Error())
	}
	return p, nil
}

// parseTime returns Unix milliseconds. It refuses a time in the future.
func parseTime(text string) (*int64, error) {
	ms, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		t, err := time.Parse(time.RFC3339, strings.ReplaceAll(text, " ", "+")) // a query turns + into a space
		if err != nil {
			return nil, api.Malformed("time: " + quote(text) + " is neither Unix milliseconds nor like " +
				"2026-12-31T23:59:59Z")
		}
		ms = t.UnixMilli()
	}
	if ms > time.Now().Add(clockTolerance).UnixMilli() {
		return nil, api.Malformed("time: " + quote(text) + " is in the future")
	}
	return &ms, nil
}

// clockTolerance is how far the clock of a client may be ahead.
const clockTolerance = 5 * time.Second

const noIndex = "this node has no index: ask an indexer, or name one in api.indexers"

// answerIndexed answers with read if this node has an index. Otherwise it passes the request on to an indexer.
func answerIndexed[T any](s *Server, w http.ResponseWriter, r *http.Request,
	read func(ctx context.Context, local bool) (T, error),
) error {
	from := r.Header.Get(headerPassedOn)
	switch {
	case from != "" && from != s.backend.Status().Genesis.String():
		return api.Unavailable("the node in api.indexers has another chain")
	case s.index != nil:
		return answerRead(s, w, r, read)
	case from != "": // nodes that name each other must not pass a request around
		return api.Unavailable("the node in api.indexers has no index")
	case len(s.cfg.Indexers) == 0:
		return &api.Error{Status: http.StatusNotFound, Code: api.CodeNoIndex, Message: noIndex}
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.QueryTimeout)
	defer cancel()
	count, first := len(s.cfg.Indexers), int(s.indexer.Load())
	for i := range count {
		at := (first + i) % count
		status, body, err := s.askIndexer(ctx, s.cfg.Indexers[at], r)
		if status == http.StatusUnauthorized || status == http.StatusForbidden { // that is not about the client's token
			return api.Unavailable("a node of api.indexers refuses the token of this node, keys.token")
		}
		if err == nil && (status < http.StatusInternalServerError || i == count-1) {
			s.router.writeBytes(w, status, body)
			return nil
		}
		s.log.Debug().Err(err).Int("status", status).Str("indexer", s.cfg.Indexers[at]).Msg("pass a request on")
		if r.Context().Err() == nil {
			s.indexer.Store(int64((at + 1) % count))
		}
	}
	return api.Unavailable("no node of api.indexers answers")
}

const (
	// headerPassedOn marks a request that a node has passed on. Its value is the genesis hash of that node's chain.
	headerPassedOn = "Baton-Passed-On"
	// askTimeout is how long one indexer may take, and maxIndexAnswer how large its answer may be.
	askTimeout     = 4 * time.Second
	maxIndexAnswer = 16 << 20
)

// askIndexer sends a request of a client to another node.
func (s *Server) askIndexer(ctx context.Context, base string, r *http.Request) (
	status int, body *bytes.Buffer, err error,
) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(base, "/")+r.URL.RequestURI(), nil)
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set(headerPassedOn, s.backend.Status().Genesis.String())
	resp, err := s.cfg.HTTP.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	body = new(bytes.Buffer)
	if _, err := body.ReadFrom(io.LimitReader(resp.Body, maxIndexAnswer+1)); err != nil {
		return 0, nil, err
	}
	if body.Len() > maxIndexAnswer || resp.Header.Get("Content-Type") != "application/json" {
		return 0, nil, errors.New("that is no answer of a node")
	}
	return resp.StatusCode, body, nil
}
