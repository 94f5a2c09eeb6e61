package config

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
)

const referenceHead = `<!-- Generated from the fields of package config: go test ./config -update. Do not edit. -->

# Configuration reference

This page describes every key in 'config.json'. Dots separate nested sections, so 'api.listen' means
'{"api": {"listen": ...}}'. Each entry gives the type or unit of the key, its default, and when a
change takes effect:

- *reload*: 'baton reload' applies the change to the running node.
- *restart*: the change takes effect the next time the node starts.

Use 'baton config get KEY' to print a value, and 'baton config set KEY VALUE' to change it. If a URL
may contain a password or an API key, 'get' prints only its host, so copy such URLs from the file.

Environment variables override the file. For example, 'BATON_API_LISTEN' overrides 'api.listen'. In
both commands and variables, an array of objects is a single JSON value, and a number of bytes may have a
binary unit, as in '10MiB'.

The config file and the files that it names may have Windows line endings. They may also be UTF-8 or
UTF-16 with a byte-order mark.

Durations are strings such as '"150ms"', '"24h"', '"7d"' or '"1w"'. Relative paths are resolved against the
directory that contains 'config.json'. An unknown key is an error, and so is a 'BATON_API_…' or 'BATON_KEYS_…'
variable that does not match any key.

A processor requires only 'id' and 'peers'. Commands that write the file omit default values, except
for 'api.listen'.

## General
`

// The reference page documents every key. With -update, the test regenerates the page.
func TestReference(t *testing.T) {
	r := reference{t: t, comments: fieldComments(t, ".", "settings")}
	r.page.WriteString(strings.ReplaceAll(referenceHead, "'", "`"))
	defaults := reflect.ValueOf(DefaultConfig())
	var sections []reflect.StructField
	for f := range defaults.Type().Fields() {
		if !strictjson.HasKey(f) {
			continue
		}
		if _, ok := sectionOf(defaults.FieldByIndex(f.Index)); ok {
			sections = append(sections, f)
		} else {
			r.addField("", defaults, f)
		}
	}
	for _, f := range sections {
		fmt.Fprintf(&r.page, "\n## %s\n", strictjson.KeyOf(f))
		r.addField("", defaults, f)
	}
	golden(t, "../node/docs/reference/config.md", r.page.String())
}

// reference generates the reference page.
type reference struct {
	t        *testing.T
	comments map[string]string // from fieldComments
	page     strings.Builder
}

// sectionOf returns the defaults of a section or, for a list of objects, the defaults of one element. It returns false
// for all other values.
func sectionOf(v reflect.Value) (reflect.Value, bool) {
	switch {
	case v.Type() == reflect.TypeFor[[]Bridge]():
		return reflect.ValueOf(Bridge{}.WithDefaults()), true
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct:
		return reflect.Zero(v.Type().Elem()), true
	}
	return v, v.Kind() == reflect.Struct
}

// addField documents field f of the section owner, and all keys nested in it. prefix is prepended to the field's key.
func (r *reference) addField(prefix string, owner reflect.Value, f reflect.StructField) {
	key := prefix + strictjson.KeyOf(f)
	value := owner.FieldByIndex(f.Index)
	description := r.describe(key, owner.Type(), f)
	switch {
	case value.Kind() == reflect.Struct && prefix == "":
		fmt.Fprintf(&r.page, "\n%s", wrap(description, ""))
	case value.Kind() == reflect.Struct:
		fmt.Fprintf(&r.page, "\n- **%s** (section)\n\n%s", key, wrap(description, "    "))
	default:
		unit := r.unit(key, f)
		fmt.Fprintf(&r.page, "\n- **%s** (%s; default %s; *%s*)\n\n%s", key, unit, defaultText(value, unit),
			takesEffect(key), wrap(description, "    "))
	}
	section, ok := sectionOf(value)
	if !ok {
		return
	}
	if value.Kind() == reflect.Slice {
		key += "[]"
	}
	for inner := range section.Type().Fields() {
		if strictjson.HasKey(inner) {
			r.addField(key+".", section, inner)
		}
	}
}

// takesEffect returns "reload" or "restart", depending on what a change to key requires. A reload treats a list as a
// single value. Within peers, it applies only the addresses.
func takesEffect(key string) string {
	if key == "peers[].addr" {
		key = "peers"
	}
	if slices.Contains(Reloadable(), key) {
		return "reload"
	}
	return "restart"
}

// goName matches doc links and camel-case Go names such as DataDir, which mean nothing to an operator.
var goName = regexp.MustCompile(`\[[\w.]+\]|\b[A-Z][a-z]+\.?[A-Z]\w+`)

// describe returns the comment of a field, with the key in place of the field's name.
func (r *reference) describe(key string, owner reflect.Type, f reflect.StructField) string {
	rest, ok := strings.CutPrefix(r.comments[owner.String()+"."+f.Name], f.Name+" ")
	if !ok {
		r.t.Errorf("%s needs a comment that begins with %s", key, f.Name)
	}
	if name := goName.FindString(rest); name != "" {
		r.t.Errorf("the comment of %s has the Go name %s: use its key", key, name)
	}
	return "`" + strictjson.KeyOf(f) + "` " + strings.ReplaceAll(rest, "*", `\*`)
}

// unit returns the unit of a numeric field, or the type of any other field.
func (r *reference) unit(key string, f reflect.StructField) string {
	switch f.Type {
	case reflect.TypeFor[settings.Duration]():
		return "duration"
	case reflect.TypeFor[Section]():
		return "object"
	case reflect.TypeFor[[]string]():
		return "array of strings"
	}
	switch f.Type.Kind() {
	case reflect.String:
		return "string"
	case reflect.Bool:
		return "boolean"
	case reflect.Slice:
		return "array of objects"
	default:
		unit := f.Tag.Get("unit")
		if unit == "" {
			r.t.Errorf("%s needs the tag unit", key)
		}
		return unit
	}
}

// defaultText formats a default value as JSON. Sizes that are a multiple of 1 MiB are also shown in MiB.
func defaultText(v reflect.Value, unit string) string {
	text := "`" + encodeValue(v) + "`"
	if strings.HasPrefix(unit, "bytes") && v.Int() > 0 && v.Int()%(1<<20) == 0 {
		text += fmt.Sprintf(" = %d MiB", v.Int()>>20)
	}
	return text
}

// wrap breaks text into indented lines of at most 100 columns.
func wrap(text, indent string) string {
	var lines []string
	for word := range strings.FieldsSeq(text) {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= 100 {
			lines[last] += " " + word
		} else {
			lines = append(lines, indent+word)
		}
	}
	return strings.Join(lines, "\n") + "\n"
}

// fieldComments returns the comments of all struct fields in the given package directories, keyed by names such as
// "settings.API.Listen".
func fieldComments(t *testing.T, dirs ...string) map[string]string {
	t.Helper()
	comments := map[string]string{}
	for _, dir := range dirs {
		paths, _ := filepath.Glob(filepath.Join(dir, "*.go")) // the pattern is valid
		for _, path := range paths {
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			for node := range ast.Preorder(file) {
				spec, ok := node.(*ast.TypeSpec)
				if !ok {
					continue
				}
				if s, ok := spec.Type.(*ast.StructType); ok {
					for _, field := range s.Fields.List {
						for _, name := range field.Names {
							comments[file.Name.Name+"."+spec.Name.Name+"."+name.Name] = field.Doc.Text()
						}
					}
				}
			}
		}
	}
	return comments
}
