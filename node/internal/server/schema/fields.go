package schema

import (
	"cmp"
	"reflect"
	"slices"
	"strings"
)

// jsonField is a struct field that encoding/json includes in its output.
type jsonField struct {
	reflect.StructField
	owner reflect.Type // the struct that declares it
	name  string
	rank  int // among fields with the same name, only the lowest rank is encoded
	// omitted is true if the field is left out when it is empty. optional is true if it can be absent for any reason,
	// which includes being promoted through an embedded pointer.
	omitted, optional bool
	quoted            bool // a number or bool that is encoded as a JSON string
}

// jsonFields returns the fields that encoding/json encodes for the struct type t, including fields promoted from
// embedded structs.
func jsonFields(t reflect.Type) []jsonField {
	all := embeddedFields([]reflect.Type{t}, false)
	var written []jsonField
	for i, f := range all {
		rival := func(other jsonField) bool { return other.name == f.name && other.rank <= f.rank }
		if !slices.ContainsFunc(all[:i], rival) && !slices.ContainsFunc(all[i+1:], rival) {
			written = append(written, f)
		}
	}
	return written
}

// embeddedFields returns the encodable fields of the last struct in path and of the structs that it embeds, without
// resolving name conflicts. path is the chain of embeddings from the outermost struct.
func embeddedFields(path []reflect.Type, behindPointer bool) (fields []jsonField) {
	owner := path[len(path)-1]
	for f := range owner.Fields() {
		tag := f.Tag.Get("json")
		options := strings.Split(tag, ",")
		name, options := options[0], options[1:]
		target := f.Type
		if target.Kind() == reflect.Pointer {
			target = target.Elem()
		}
		embeds := f.Anonymous && target.Kind() == reflect.Struct
		if tag == "-" || !f.IsExported() && !embeds {
			continue
		}
		if embeds && name == "" {
			if !slices.Contains(path, target) {
				inner := embeddedFields(append(slices.Clip(path), target), behindPointer || target != f.Type)
				fields = append(fields, inner...)
			}
			continue
		}
		field := jsonField{StructField: f, owner: owner, name: cmp.Or(name, f.Name), rank: 2 * len(path)}
		if name == "" {
			field.rank++
		}
		field.omitted = slices.Contains(options, "omitempty") || slices.Contains(options, "omitzero")
		field.optional = field.omitted || behindPointer
		field.quoted = slices.Contains(options, "string") && f.Type.Kind() <= reflect.Float64
		fields = append(fields, field)
	}
	return fields
}
