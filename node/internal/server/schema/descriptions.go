package schema

import (
	_ "embed"
	"reflect"
	"strings"

	"github.com/baton-ha/baton/node/api"
)

// descriptions contains the doc comments of package api, one per line, as "Type: text" or "Type.Field: text".
// `go test ./node/internal/server/schema -update` generates the file.
//
//go:embed descriptions.txt
var descriptions string

// docComment returns the doc comment of a field of t, or of t itself if field is empty. It returns "" for types
// outside package api.
func docComment(t reflect.Type, field string) string {
	if t.PkgPath() != reflect.TypeFor[api.Receipt]().PkgPath() {
		return ""
	}
	name := strings.TrimSuffix(t.Name()+"."+field, ".")
	_, rest, _ := strings.Cut(descriptions, "\n"+name+": ")
	text, _, _ := strings.Cut(rest, "\n")
	return text
}
