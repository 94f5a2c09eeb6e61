package server

import (
	"cmp"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
)

// param declares a path parameter or a query parameter of a route. Parsing the value is left to the handler.
type param struct {
	name, doc string
	value     valueSchema
	repeated  bool // may appear more than once in the query
	required  bool // only documents a query parameter; the handler checks it
}

// valueSchema is the JSON Schema of a parameter's value.
type valueSchema map[string]any

// Schemas of common parameter values.
var (
	valueString  = valueSchema{"type": "string"}
	valueNumber  = valueSchema{"type": "integer", "minimum": 0}
	valueBool    = valueSchema{"type": "boolean"}
	valueHex32   = patternSchema("^[0-9a-fA-F]{64}$")
	valueAccount = patternSchema("^([0-9a-fA-F]{64}|0x[0-9a-fA-F]{40})$")

	valueStreamPosition = patternSchema("^[0-9]+-[0-9a-fA-F]{64}$")
)

func enumSchema(values ...string) valueSchema { return valueSchema{"type": "string", "enum": values} }

func patternSchema(pattern string) valueSchema {
	return valueSchema{"type": "string", "pattern": pattern}
}

// isPathParam reports whether name is a path parameter of the route.
func (r *route) isPathParam(name string) bool {
	return strings.Contains(r.path, "{"+name+"}") || strings.Contains(r.path, "{"+name+"...}")
}

// checkQuery rejects query parameters that are undeclared, unexpectedly repeated, or empty. Ignoring such a parameter
// would silently give the client a different result from the one it asked for. The extra parameters that moreParams
// allows are not checked, because the empty string may be a valid value for an application.
func (r *route) checkQuery(req *http.Request) error {
	if req.URL.RawQuery == "" {
		return nil
	}
	query, err := parseQuery(req)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(query)) {
		i := slices.IndexFunc(r.params, func(p param) bool { return p.name == name && !r.isPathParam(name) })
		switch {
		case i < 0 && !r.moreParams:
			return apierror.Malformed("unknown parameter " + quote(name) + ": " + r.describeQuery())
		case i >= 0 && len(query[name]) > 1 && !r.params[i].repeated:
			return apierror.Malformed("the parameter " + quote(name) + " is given more than once")
		case i >= 0 && slices.Contains(query[name], ""):
			return apierror.Malformed("the parameter " + quote(name) + " is empty")
		}
	}
	return nil
}

// describeQuery lists the route's query parameters, for use in an error message.
func (r *route) describeQuery() string {
	var names []string
	for _, p := range r.params {
		if !r.isPathParam(p.name) {
			names = append(names, p.name)
		}
	}
	if names == nil {
		return "this path accepts no parameters"
	}
	return "this path accepts only " + strings.Join(names, ", ")
}

// parseQuery parses the query and returns an error for malformed parts, which net/url would drop silently.
func parseQuery(r *http.Request) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, apierror.Malformed("the query string is malformed: " + quote(r.URL.RawQuery))
	}
	return query, nil
}

// heightParam parses the named query parameter as a block height. The default is 0.
func heightParam(query url.Values, name string) (block.Height, error) {
	return parseHeight(name, cmp.Or(query.Get(name), "0"))
}

// limitParam parses ?limit. It returns unset if the parameter is absent, and caps the value at most.
func limitParam(query url.Values, unset int, maximum uint64) (int, error) {
	text := cmp.Or(query.Get("limit"), strconv.Itoa(unset))
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n == 0 {
		return 0, apierror.Malformed("limit: " + quote(text) + " is not a positive integer")
	}
	return int(min(n, maximum)), nil
}
