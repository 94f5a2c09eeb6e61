package roles

import (
	"context"
	"net/http"
	"strconv"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/node/internal/server"
)

const (
	// defaultWithdrawals and maxWithdrawals are the default and the maximum for ?limit when listing withdrawals.
	defaultWithdrawals = 100
	maxWithdrawals     = 1000
)

// Queries answers the API's bridge queries. Reads are linearizable unless local is true. If a request is rejected, an
// [*api.Error] gives the reason.
type Queries interface {
	// Bridges returns all bridges of the chain.
	Bridges(ctx context.Context, local bool) (api.Bridges, error)
	// Withdrawals lists a bridge's open withdrawals. Withdrawal returns a single withdrawal, whether open or closed.
	Withdrawals(ctx context.Context, bridge string, q api.WithdrawalQuery, local bool) (api.Withdrawals, error)
	Withdrawal(ctx context.Context, bridge string, id uint64, local bool) (api.Withdrawal, error)
	// Payout is like Withdrawal, but takes a payout id. It also reports a payout that matches no withdrawal.
	Payout(ctx context.Context, bridge string, id block.Hash, local bool) (api.Withdrawal, error)
}

// Routes returns the bridge's endpoints, which read from q.
func Routes(q Queries) []server.ReadRoute {
	name := server.StringParam("name", "The name of the bridge.")
	return []server.ReadRoute{{
		Path: "/v1/bridges", Name: "getBridges", Summary: "Returns the bridges to other chains.",
		Response: api.Bridges{},
		Read:     func(ctx context.Context, _ *http.Request, local bool) (any, error) { return q.Bridges(ctx, local) },
	}, {
		Path: "/v1/bridges/{name}/withdrawals", Name: "getWithdrawals",
		Summary: "Returns the open withdrawals of a bridge.", Response: api.Withdrawals{},
		PathParams: []server.Param{name},
		QueryParams: []server.Param{
			server.NumberParam("after", "Only withdrawals with a higher id."),
			server.NumberParam("limit", "Page size: 100 withdrawals by default, at most 1000."),
			server.HashParam("tx", "Only withdrawals made by the transaction with this hash."),
		},
		Read: func(ctx context.Context, r *http.Request, local bool) (any, error) {
			query, err := parseWithdrawalQuery(r)
			if err != nil {
				return nil, err
			}
			return q.Withdrawals(ctx, r.PathValue("name"), query, local)
		},
	}, {
		Path: "/v1/bridges/{name}/withdrawals/{id}", Name: "getWithdrawal",
		Summary: "Returns a withdrawal, open or closed.", Response: api.Withdrawal{},
		PathParams: []server.Param{name, server.NumberParam("id", "The id of the withdrawal.")},
		Read: func(ctx context.Context, r *http.Request, local bool) (any, error) {
			id, err := strconv.ParseUint(r.PathValue("id"), 10, 64)
			if err != nil {
				return nil, invalidParam("id", r.PathValue("id"), "withdrawal ID")
			}
			return q.Withdrawal(ctx, r.PathValue("name"), id, local)
		},
	}, {
		Path: "/v1/bridges/{name}/payouts/{id}", Name: "getPayout",
		Summary: "Returns the withdrawal or the unmatched payout with a payout ID.", Response: api.Withdrawal{},
		PathParams: []server.Param{name, server.HashParam("id", "The payout ID.")},
		Read: func(ctx context.Context, r *http.Request, local bool) (any, error) {
			id, err := block.ParseHash(r.PathValue("id"))
			if err != nil {
				return nil, invalidParam("id", r.PathValue("id"), "payout ID")
			}
			return q.Payout(ctx, r.PathValue("name"), id, local)
		},
	}}
}

// parseWithdrawalQuery parses ?after=ID&limit=N&tx=HASH.
func parseWithdrawalQuery(r *http.Request) (q api.WithdrawalQuery, err error) {
	args := r.URL.Query()
	if q.Limit, err = server.ParseLimit(args, defaultWithdrawals, maxWithdrawals); err != nil {
		return q, err
	}
	if text := args.Get("after"); text != "" {
		if q.After, err = strconv.ParseUint(text, 10, 64); err != nil {
			return q, invalidParam("after", text, "withdrawal ID")
		}
	}
	if text := args.Get("tx"); text != "" {
		hash, err := block.ParseHash(text)
		if err != nil {
			return q, invalidParam("tx", text, "transaction hash")
		}
		q.Tx = &hash
	}
	return q, nil
}

func invalidParam(name, value, want string) error {
	return apierror.Malformed(name + ": " + server.Quote(value) + " is not a valid " + want)
}
