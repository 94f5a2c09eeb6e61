package chain

import (
	"encoding"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"

	"github.com/baton-ha/baton/node/internal/codec"
)

// QueryHandler answers the queries of one path. Make one with [OnQuery].
type QueryHandler struct {
	typ    QueryType
	answer answerer
	err    error // what is wrong with the Go type of the parameters
}

// OnQuery returns a QueryHandler that answers GET /v1/app/PATH with a function. A is a struct whose json tags name the
// parameters, as for [ReadFields]. Its fields are strings, numbers, bools, types with UnmarshalText, and slices of
// these, whose parameter is repeated. The answer is the JSON of R, and [] for a nil slice.
//
//	chain.OnQuery("offers", func(r chain.Reader, q OffersQuery) ([]Listing, error) { … })
//
// [New] returns [ErrBadApp] for a struct with other types of fields.
func OnQuery[A, R any](path string, answer func(r Reader, args A) (R, error)) QueryHandler {
	h := QueryHandler{typ: QueryType{Path: path, Answer: reflect.TypeFor[R]()}, answer: answerFunc[A, R](answer)}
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
			h.err = fmt.Errorf("the API itself has the parameter %q", f.Name)
		case isList(t) || t.Kind() == reflect.Struct && !isText(t):
			h.err = fmt.Errorf("the parameter %q is a %s, which a URL cannot have", f.Name, f.Type)
		}
	}
	return h
}

// answerer is an answerFunc of any types.
type answerer interface {
	answer(r Reader, fields []MessageField, args url.Values) (any, error)
}

type answerFunc[A, R any] func(r Reader, args A) (R, error)

func (f answerFunc[A, R]) answer(r Reader, fields []MessageField, args url.Values) (any, error) {
	var decoded A
	if err := readArgs(fields, args, reflect.ValueOf(&decoded).Elem()); err != nil {
		return nil, err
	}
	answer, err := f(r, decoded)
	if v := reflect.ValueOf(&answer).Elem(); v.Kind() == reflect.Slice && v.IsNil() {
		v.Set(reflect.MakeSlice(v.Type(), 0, 0))
	}
	return answer, err
}

// Queries implements [Querier] with typed functions, from which the OpenAPI document and the TypeScript client get
// their types. Embed it:
//
//	type App struct {
//		chain.Handlers
//		chain.Queries
//	}
type Queries []QueryHandler

// Query calls the function of the path. It returns [ErrNoQuery] or [ErrQueryArgs] without a call.
func (q Queries) Query(r Reader, path string, args url.Values) (any, error) {
	i := slices.IndexFunc(q, func(h QueryHandler) bool { return h.typ.Path == path })
	if i < 0 {
		return nil, ErrNoQuery
	}
	return q[i].answer.answer(r, q[i].typ.Args, args)
}

// QueryTypes describes all queries.
func (q Queries) QueryTypes() []QueryType {
	types := make([]QueryType, len(q))
	for i := range q {
		types[i] = q[i].typ
	}
	return types
}

// queryProblem returns what makes the Queries unusable.
func (q Queries) queryProblem() error {
	var problems []error
	for i, h := range q {
		switch {
		case !codec.ValidName(h.typ.Path):
			h.err = ErrBadName
		case slices.ContainsFunc(q[:i], func(other QueryHandler) bool { return other.typ.Path == h.typ.Path }):
			h.err = errors.New("it appears twice")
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

// readArgs reads the parameters of a URL into the fields of a struct.
func readArgs(fields []MessageField, args url.Values, into reflect.Value) error {
	for _, name := range slices.Sorted(maps.Keys(args)) {
		if !slices.ContainsFunc(fields, func(f MessageField) bool { return f.Name == name }) {
			return fmt.Errorf("unknown %w %s", ErrQueryArgs, codec.Quoted([]byte(name)))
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

// readArg reads the value of one parameter. It returns what is wrong with the value, "" for nothing.
func readArg(text string, into reflect.Value) (problem string) {
	switch {
	case isText(into.Type()):
		return readText(value{text: []byte(text)}, into)
	case into.Kind() == reflect.String:
		into.SetString(text)
	case into.Kind() == reflect.Bool:
		on, err := strconv.ParseBool(text)
		if err != nil {
			return "is neither true nor false"
		}
		into.SetBool(on)
	case into.CanInt():
		return readInt(value{text: []byte(text)}, into)
	default:
		return readUint(value{text: []byte(text)}, into)
	}
	return ""
}
