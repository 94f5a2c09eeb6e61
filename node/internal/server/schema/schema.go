// Package schema describes the JSON encoding of Go types, both as JSON Schema for the OpenAPI document and as
// TypeScript for an application's typed client. It follows the rules of encoding/json for values that a node sends,
// and the rules of chain.ReadFields for values that a node receives.
package schema

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
)

// refPrefix is the prefix of references to named schemas in an OpenAPI document.
const refPrefix = "#/components/schemas/"

// Schema is a JSON Schema (draft 2020-12). The zero value accepts any value.
type Schema struct {
	Ref         string `json:"$ref,omitempty"`
	Description string `json:"description,omitempty"`
	Type        string `json:"type,omitempty"`
	Format      string `json:"format,omitempty"`
	Pattern     string `json:"pattern,omitempty"`
	Const       string `json:"const,omitempty"`
	Minimum     *int   `json:"minimum,omitempty"`
	// ContentMediaType and ContentSchema describe the content of a string that itself contains JSON.
	ContentMediaType string  `json:"contentMediaType,omitempty"`
	ContentSchema    *Schema `json:"contentSchema,omitempty"`

	AnyOf      []*Schema  `json:"anyOf,omitempty"`
	Items      *Schema    `json:"items,omitempty"`
	Properties Properties `json:"properties,omitempty"`
	Required   []string   `json:"required,omitempty"`
	// Additional is the *Schema of a map's values, or false for an object that allows no additional properties.
	Additional any   `json:"additionalProperties,omitempty"`
	Examples   []any `json:"examples,omitempty"`
}

// Property is a field of an object.
type Property struct {
	Name   string
	Schema *Schema
}

// Properties are the fields of an object in the order of the Go struct.
type Properties []Property

// MarshalJSON returns an object with the schema of each field.
func (p Properties) MarshalJSON() ([]byte, error) {
	fields := make([]string, len(p))
	for i, f := range p {
		text, err := json.Marshal(map[string]*Schema{f.Name: f.Schema})
		if err != nil {
			return nil, err
		}
		fields[i] = string(text[1 : len(text)-1])
	}
	return []byte("{" + strings.Join(fields, ",") + "}"), nil
}

// Add adds a field to an object.
func (s *Schema) Add(name string, field *Schema, required bool) {
	s.Properties = append(s.Properties, Property{name, field})
	if required {
		s.Required = append(s.Required, name)
	}
}

// Set generates schemas and collects the named schemas that they refer to. Create a Set with [NewSet].
type Set struct {
	// Named holds the schemas that are referenced by name, such as structs and formatted strings like amounts.
	Named map[string]*Schema

	names map[reflect.Type]string
}

// NewSet returns an empty set.
func NewSet() *Set { return &Set{Named: map[string]*Schema{}, names: map[reflect.Type]string{}} }

// Define adds a named schema and returns a reference to it. If the name is already taken, a number is appended.
func (s *Set) Define(name string, schema *Schema) *Schema {
	name = toIdentifier(name)
	free := name
	for n := 2; s.Named[free] != nil; n++ {
		free = name + strconv.Itoa(n)
	}
	s.Named[free] = schema
	return &Schema{Ref: refPrefix + free}
}

// HasName reports whether name is already in use, in which case Define would append a number.
func (s *Set) HasName(name string) bool { return s.Named[toIdentifier(name)] != nil }

// toIdentifier converts name to CamelCase. For a generic type, it drops the package paths of the type arguments.
func toIdentifier(name string) string {
	if base, args, generic := strings.Cut(name, "["); generic {
		name = base + " " + regexp.MustCompile(`[\w./-]*\.`).ReplaceAllString(args, "")
	}
	var out strings.Builder
	for _, word := range regexp.MustCompile(`[A-Za-z][A-Za-z0-9]*`).FindAllString(name, -1) {
		out.WriteString(strings.ToUpper(word[:1]) + word[1:])
	}
	return cmp.Or(out.String(), "Value")
}

// ensureDefined returns a reference to the named schema for t. The first time that it sees t, it also returns the new,
// empty schema for the caller to fill in.
func (s *Set) ensureDefined(t reflect.Type) (ref, fresh *Schema) {
	if known, ok := s.names[t]; ok {
		return &Schema{Ref: known}, nil
	}
	fresh = &Schema{Description: docComment(t, "")}
	ref = s.Define(t.Name(), fresh)
	s.names[t] = ref.Ref
	return ref, fresh
}

// stringSchema returns the schema for one of baton's types that is encoded as a formatted string, such as a hash or an
// amount. It returns nil for any other type.
func stringSchema(t reflect.Type) *Schema {
	text := func(description, pattern, example string) *Schema {
		return &Schema{Type: "string", Description: description, Pattern: pattern, Examples: []any{example}}
	}
	const key = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a" // RFC 8032, test 1
	switch t {
	case reflect.TypeFor[chain.PublicKey](), reflect.TypeFor[block.Key]():
		return text("A public key in hex.", "^[0-9a-fA-F]{64}$", key)
	case reflect.TypeFor[block.Hash]():
		return text("A SHA-256 hash in hex.", "^[0-9a-fA-F]{64}$", strings.Repeat("5e", 32))
	case reflect.TypeFor[block.Signature]():
		return text("A signature in hex. Requests may also use the 65-byte signature of an Ethereum wallet.",
			"^([0-9a-fA-F]{128}|(0x)?[0-9a-fA-F]{130})$", strings.Repeat("5e", 64))
	case reflect.TypeFor[chain.Amount]():
		return text("A whole number below 2^256, as decimal digits.", "^(0|[1-9][0-9]{0,77})$", "5")
	case reflect.TypeFor[ethsig.Address]():
		return text("An Ethereum address.", "^0x[0-9a-fA-F]{40}$", "0x"+strings.Repeat("12", 20))
	case reflect.TypeFor[api.Hex]():
		return text("Bytes in hex.", "^([0-9a-f]{2})*$", "652f")
	}
	return nil
}

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}

// Of returns the schema of the encoding/json output for a non-nil value of type t. If t has its own MarshalJSON
// method, the schema accepts any value.
func (s *Set) Of(t reflect.Type) *Schema {
	if form := stringSchema(t); form != nil {
		ref, fresh := s.ensureDefined(t)
		if fresh != nil {
			*fresh = *form
		}
		return ref
	}
	switch kind := t.Kind(); {
	case t == reflect.TypeFor[api.TxEvents]():
		return s.Of(reflect.TypeFor[[]api.AppEvent]())
	case kind == reflect.Pointer:
		return s.Of(t.Elem())
	case t == reflect.TypeFor[time.Time]():
		return &Schema{Type: "string", Format: "date-time", Examples: []any{"2026-01-02T15:04:05Z"}}
	case t == reflect.TypeFor[json.Number]():
		return &Schema{Type: "number"}
	case implements[json.Marshaler](t):
		return &Schema{}
	case implements[encoding.TextMarshaler](t), kind == reflect.String:
		return &Schema{Type: "string"}
	case kind == reflect.Bool:
		return &Schema{Type: "boolean"}
	case kind >= reflect.Int && kind <= reflect.Uintptr:
		return integerSchema(t)
	case kind == reflect.Float32 || kind == reflect.Float64:
		return &Schema{Type: "number"}
	case kind == reflect.Slice && t.Elem().Kind() == reflect.Uint8 && !implements[encoding.TextMarshaler](t.Elem()):
		return &Schema{Type: "string", Format: "byte"}
	case kind == reflect.Slice || kind == reflect.Array || kind == reflect.Map || kind == reflect.Struct:
		return s.compositeSchema(t)
	}
	return &Schema{}
}

func integerSchema(t reflect.Type) *Schema {
	out := &Schema{Type: "integer", Format: t.Kind().String()}
	if t.Kind() == reflect.Int || t.Kind() == reflect.Uint {
		out.Format += "64"
	}
	if t.Kind() >= reflect.Uint {
		out.Minimum = new(0)
	}
	return out
}

// compositeSchema returns the schema of a struct, slice, array or map. A named type is defined once and then
// referenced, because it may be recursive.
func (s *Set) compositeSchema(t reflect.Type) *Schema {
	ref := &Schema{}
	body := ref
	if t.Name() != "" {
		if ref, body = s.ensureDefined(t); body == nil {
			return ref
		}
	}
	body.Type = "object"
	switch t.Kind() {
	case reflect.Struct:
		for _, f := range jsonFields(t) {
			body.Add(f.name, s.fieldSchema(f), !f.optional)
		}
	case reflect.Map:
		body.Additional = s.nullableSchema(t.Elem())
	default:
		body.Type = "array"
		body.Items = s.nullableSchema(t.Elem())
	}
	return ref
}

// nullableSchema is like Of, but also allows null if a value of type t can be nil.
func (s *Set) nullableSchema(t reflect.Type) *Schema {
	out := s.Of(t)
	canBeNil := slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, t.Kind())
	if !canBeNil || implements[encoding.TextMarshaler](t) || implements[json.Marshaler](t) {
		return out
	}
	return &Schema{AnyOf: []*Schema{out, {Type: "null"}}}
}

func (s *Set) fieldSchema(f jsonField) *Schema {
	var out *Schema
	switch {
	case f.quoted:
		out = &Schema{Type: "string"}
	case f.omitted, f.Tag.Get("null") == "never":
		out = s.Of(f.Type)
	default:
		out = s.nullableSchema(f.Type)
	}
	out.Description = cmp.Or(f.Tag.Get("help"), docComment(f.owner, f.Name))
	return out
}

// Input returns the schema of a message field or query parameter. Unlike a response, an input may not be null, and its
// objects may not contain unknown fields.
func (s *Set) Input(t reflect.Type) *Schema {
	switch {
	case stringSchema(t) != nil, t == reflect.TypeFor[time.Time]():
		return s.Of(t)
	case implements[encoding.TextUnmarshaler](t), t.Kind() == reflect.String:
		return &Schema{Type: "string"}
	case t.Kind() == reflect.Slice:
		return &Schema{Type: "array", Items: s.Input(t.Elem())}
	case t.Kind() == reflect.Bool:
		return &Schema{Type: "boolean"}
	case t.Kind() != reflect.Struct:
		return integerSchema(t)
	}
	var fields []chain.MessageField
	for _, f := range jsonFields(t) {
		fields = append(fields,
			chain.MessageField{Name: f.name, Type: f.Type, Optional: f.optional, Help: f.Tag.Get("help")})
	}
	return s.Fields(fields)
}

// Fields returns the schema of an object with exactly these fields, see [Set.Input].
func (s *Set) Fields(fields []chain.MessageField) *Schema {
	out := &Schema{Type: "object", Additional: false}
	for _, f := range fields {
		field := s.Input(f.Type)
		field.Description = f.Help
		out.Add(f.Name, field, !f.Optional)
	}
	return out
}

// QueryResponse returns the schema of the response to the query q.
func (s *Set) QueryResponse(q chain.QueryType) *Schema {
	if q.Result.Kind() == reflect.Slice { // a nil slice is sent as [], not null; see chain.OnQuery
		return s.Of(q.Result)
	}
	return s.nullableSchema(q.Result)
}

// Example returns an example value that satisfies a schema from this set. Objects contain only their required fields.
func (s *Set) Example(of *Schema) any { return s.example(of, nil) }

// example implements Example. path lists the named schemas that are currently being expanded, so that a recursive type
// can be cut off with an empty array or null.
func (s *Set) example(of *Schema, path []string) any {
	again := len(path) > 1 && slices.Contains(path[:len(path)-1], path[len(path)-1])
	switch {
	case len(of.Examples) > 0:
		return of.Examples[0]
	case of.Ref != "":
		return s.example(s.Named[strings.TrimPrefix(of.Ref, refPrefix)], append(slices.Clip(path), of.Ref))
	case of.Const != "":
		return of.Const
	case len(of.AnyOf) > 0 && again:
		return s.example(of.AnyOf[len(of.AnyOf)-1], path)
	case len(of.AnyOf) > 0:
		return s.example(of.AnyOf[0], path)
	case of.Type == "array" && again:
		return []any{}
	case of.Type == "array":
		return []any{s.example(of.Items, path)}
	case of.Type == "object":
		fields := map[string]any{}
		for _, p := range of.Properties {
			if slices.Contains(of.Required, p.Name) {
				fields[p.Name] = s.example(p.Schema, path)
			}
		}
		return fields
	}
	return map[string]any{"string": "text", "integer": 1, "number": 1, "boolean": true, "": struct{}{}}[of.Type]
}
