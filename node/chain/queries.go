package chain

import (
	"encoding"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

// QueryHandler serves the queries for one path. Create one with [OnQuery].
type QueryHandler struct {
	typ    QueryType
	runner queryRunner
	err    error // set if the declaration is invalid; reported at startup
}

// OnQuery returns a QueryHandler that serves GET /v1/app/PATH by calling handle. The URL's query parameters are
// decoded into the struct type A, whose json tags define their names, as for [ReadFields]. The result is sent as JSON,
// with a nil slice encoded as [].
//
//	chain.OnQuery("offers", func(r chain.Reader, q OffersQuery) ([]Listing, error) { … })
//
// The fields of A may be strings, integers, bools, types that implement UnmarshalText, or slices of these, which
// accept a repeated parameter. A node refuses to start if A contains any other type.
//
// handle is called concurrently, each time with its own Reader. If it returns an error, the client receives the error
// message. A query may make 1,000,000 state accesses and return 8 MiB. If it exceeds either limit, the client receives
// status 422. It times out after 10 s with status 503. Use [Map.Page] to paginate long results.
func OnQuery[A, R any](path string, handle func(r Reader, args A) (R, error)) QueryHandler {
	h := QueryHandler{typ: QueryType{Path: path, Result: reflect.TypeFor[R]()}, runner: queryFunc[A, R](handle)}
	var layout []fieldLayout
	layout, h.err = layoutAt(reflect.TypeFor[A](), 1) // unlike a message, a query may have a field "type"
	for _, f := range layout {
		h.typ.Args = append(h.typ.Args, f.MessageField)
		t := f.Type
		if isList(t) {
			t = t.Elem()
		}
		switch {
		case f.Name == "consistency" || f.Name == "at_height":
			h.err = fmt.Errorf("the parameter %q is reserved by the API", f.Name)
		case isList(t) || t.Kind() == reflect.Struct && !isText(t):
			h.err = fmt.Errorf("the parameter %q is a %s, which cannot be passed in a URL", f.Name, f.Type)
		}
	}
	if handle == nil {
		h.err = errNilFunc
	}
	return h
}

// queryRunner is the non-generic interface of a queryFunc.
type queryRunner interface {
	run(r Reader, fields []MessageField, args url.Values) (any, error)
}

type queryFunc[A, R any] func(r Reader, args A) (R, error)

func (f queryFunc[A, R]) run(r Reader, fields []MessageField, args url.Values) (any, error) {
	var decoded A
	if err := readArgs(fields, args, reflect.ValueOf(&decoded).Elem()); err != nil {
		return nil, err
	}
	handle, err := f(r, decoded)
	if v := reflect.ValueOf(&handle).Elem(); v.Kind() == reflect.Slice && v.IsNil() {
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
	}
	return handle, err
}

// Queries lists the queries of an [App]. Their types appear in the OpenAPI document and the TypeScript client.
type Queries []QueryHandler

// query calls the function registered for path. It returns [ErrNoQuery] for an unknown path, and [ErrQueryArgs] for
// invalid parameters.
func (q Queries) query(r Reader, path string, args url.Values) (any, error) {
	i := slices.IndexFunc(q, func(h QueryHandler) bool { return h.typ.Path == path })
	if i < 0 {
		return nil, ErrNoQuery
	}
	return q[i].runner.run(r, q[i].typ.Args, args)
}

// queryTypes describes all queries.
func (q Queries) queryTypes() []QueryType {
	types := make([]QueryType, len(q))
	for i := range q {
		types[i] = q[i].typ
	}
	return types
}

// validateQueries returns the errors in the Queries' declarations, or nil if all are valid.
func (q Queries) validateQueries() error {
	var problems []error
	for i, h := range q {
		switch {
		case !codec.ValidName(h.typ.Path):
			h.err = ErrBadName
		case path.Clean("/"+h.typ.Path) != "/"+strings.TrimSuffix(h.typ.Path, "/"): // no request could reach it
			h.err = errors.New(`the path must not start with "/", or contain an empty, "." or ".." segment`)
		case slices.ContainsFunc(q[:i], func(other QueryHandler) bool { return other.typ.Path == h.typ.Path }):
			h.err = errors.New("the path is registered twice")
		}
		if h.err != nil {
			problems = append(problems, fmt.Errorf("query %q: %w", h.typ.Path, h.err))
		}
	}
	return errors.Join(problems...)
}

func isText(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
}

func isList(t reflect.Type) bool { return t.Kind() == reflect.Slice && !isText(t) }

// readArgs decodes a URL's query parameters into the fields of a struct.
func readArgs(fields []MessageField, args url.Values, into reflect.Value) error {
	for _, name := range slices.Sorted(maps.Keys(args)) {
		if !slices.ContainsFunc(fields, func(f MessageField) bool { return f.Name == name }) {
			return fmt.Errorf("unknown %w %s", ErrQueryArgs, codec.Quote([]byte(name)))
		}
	}
	for _, f := range fields {
		texts, field := args[f.Name], into.FieldByName(f.GoName)
		switch {
		case isList(f.Type):
			field.Set(reflect.MakeSlice(f.Type, len(texts), len(texts)))
		case len(texts) > 1:
			return fmt.Errorf("the %w %q is given more than once", ErrQueryArgs, f.Name)
		case len(texts) == 0 && !f.Optional:
			return fmt.Errorf("the %w %q is missing", ErrQueryArgs, f.Name)
		}
		for i, text := range texts {
			v := field
			if isList(f.Type) {
				v = field.Index(i)
			}
			if problem := readArg(text, v); problem != "" {
				return fmt.Errorf("the %w %q %s", ErrQueryArgs, f.Name, problem)
			}
		}
	}
	return nil
}

// readArg decodes the value of one query parameter. problem describes why the value is invalid, or is empty if it is
// valid.
func readArg(text string, into reflect.Value) (problem string) {
	switch {
	case isText(into.Type()):
		return readText(jsonscan.Value{Text: []byte(text)}, into)
	case into.Kind() == reflect.String:
		into.SetString(text)
	case into.Kind() == reflect.Bool:
		on, err := strconv.ParseBool(text)
		if err != nil {
			return "must be true or false"
		}
		into.SetBool(on)
	case into.CanInt():
		return readInt(jsonscan.Value{Text: []byte(text)}, into)
	default:
		return readUint(jsonscan.Value{Text: []byte(text)}, into)
	}
	return ""
}

// QueryType describes a query: its path, its parameters and the Go type of its response.
type QueryType struct {
	Path   string
	Args   []MessageField
	Result reflect.Type
}

// ErrNoQuery is the error for a query whose path is not among the App's [Queries].
var ErrNoQuery = errors.New("the application has no query at this path")
