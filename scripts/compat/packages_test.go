package compat

import (
	"fmt"
	"go/constant"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

const module = "github.com/baton-ha/baton/"

// The packages are those of the section "Supported packages" in node/doc.go.
func TestGoPackagesAreKept(t *testing.T) {
	const all = ".*"
	supported := map[string]string{
		"cmd/cli": all, "cmd/cli/command": "Main|Module|Commander|Group.*",
		"cmd/cli/index": "Module", "cmd/cli/s3": "Module", "cmd/cli/demo": "Module",
		"node": all, "node/api": all, "node/apptest": all, "node/chain": all, "node/client": all,
		"blockstore/block": all, "raftify": all,
	}
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}"}
	for path := range supported {
		args = append(args, module+path)
	}
	list := exec.CommandContext(t.Context(), "go", args...)
	list.Stderr = t.Output()
	out, err := list.Output()
	must(t, err)
	compiled := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "\t")
		compiled[path] = file
		if dir, ours := strings.CutPrefix(path, module); ours {
			_, err := os.ReadDir("../../" + dir) // the cache of go test then watches the sources
			must(t, err)
		}
	}
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(compiled[path])
	})
	s := surface{seen: map[types.Object]bool{}}
	for path, pattern := range supported {
		pkg, err := packages.Import(module + path)
		must(t, err)
		names := regexp.MustCompile("^(" + pattern + ")$")
		for _, name := range pkg.Scope().Names() {
			if token.IsExported(name) && names.MatchString(name) {
				s.addObject(pkg.Scope().Lookup(name))
			}
		}
	}
	check(t, "testdata/go.txt", s.facts)
}

// surface collects declarations, and the types of their fields and aliases in other packages of the module.
type surface struct {
	facts []string
	seen  map[types.Object]bool
}

func (s *surface) add(format string, args ...any) {
	s.facts = append(s.facts, strings.TrimSpace(fmt.Sprintf(format, args...)))
}

func (s *surface) addObject(o types.Object) {
	if s.seen[o] || o.Pkg() == nil || !strings.HasPrefix(o.Pkg().Path(), module) {
		return
	}
	s.seen[o] = true
	name := strings.TrimPrefix(o.Pkg().Path(), module) + "." + o.Name()
	switch o := o.(type) {
	case *types.TypeName:
		if o.IsAlias() && !isInternal(o.Type()) {
			s.add("%s = %s", name, typeText(types.Unalias(o.Type())))
			s.follow(o.Type())
		} else {
			s.addType(name, types.Unalias(o.Type()).(*types.Named))
		}
	case *types.Const:
		value := "" // numbers are limits, which may change
		if o.Val().Kind() == constant.String {
			value = o.Val().ExactString()
		}
		s.add("%s const %s %s", name, typeText(o.Type()), value)
	default:
		s.add("%s %s", name, typeText(o.Type()))
	}
}

func (s *surface) addType(name string, t *types.Named) {
	head := name + " type" + typeParams(t.TypeParams())
	switch u := t.Underlying().(type) {
	case *types.Struct:
		s.add("%s struct", head)
		s.addFields(name, u)
	case *types.Interface: // one fact, because a further method breaks its implementations
		var methods []string
		for m := range u.Methods() {
			methods = append(methods, m.Name()+strings.TrimPrefix(typeText(m.Type()), "func"))
		}
		if !u.IsMethodSet() {
			methods = []string{typeText(u)}
		}
		s.add("%s interface{%s}", head, strings.Join(methods, "; "))
	default:
		s.add("%s %s", head, typeText(u))
	}
	ofValue := types.NewMethodSet(t)
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		if !m.Obj().Exported() {
			continue
		}
		kind := "method"
		if ofValue.Lookup(nil, m.Obj().Name()) == nil {
			kind = "*method"
		}
		s.add("%s.%s %s%s", name, m.Obj().Name(), kind, strings.TrimPrefix(typeText(m.Type()), "func"))
	}
}

func (s *surface) addFields(name string, t *types.Struct) {
	for i := range t.NumFields() {
		f := t.Field(i)
		if f.Embedded() && (!f.Exported() || isInternal(f.Type())) {
			if inner, ok := f.Type().Underlying().(*types.Struct); ok {
				s.addFields(name, inner)
			}
		} else if f.Exported() {
			s.add("%s.%s %s %s", name, f.Name(), typeText(f.Type()), reflect.StructTag(t.Tag(i)).Get("json"))
			s.follow(f.Type())
		}
	}
}

// isInternal reports whether other programs cannot import a type. Its members are then listed where they are visible.
func isInternal(t types.Type) bool { return strings.Contains(types.Unalias(t).String(), "/internal/") }

func (s *surface) follow(t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		s.addObject(t.Obj())
	case interface{ Elem() types.Type }:
		s.follow(t.Elem())
	}
}

// typeText returns a type. It leaves out the names of a function's parameters.
func typeText(t types.Type) string {
	f, ok := t.(*types.Signature)
	if !ok {
		return types.TypeString(t, (*types.Package).Name)
	}
	unnamed := func(tuple *types.Tuple) *types.Tuple {
		var vars []*types.Var
		for v := range tuple.Variables() {
			vars = append(vars, types.NewParam(token.NoPos, nil, "", v.Type()))
		}
		return types.NewTuple(vars...)
	}
	plain := types.NewSignatureType(nil, nil, nil, unnamed(f.Params()), unnamed(f.Results()), f.Variadic())
	return strings.Replace(types.TypeString(plain, (*types.Package).Name), "(", typeParams(f.TypeParams())+"(", 1)
}

func typeParams(list *types.TypeParamList) string {
	var params []string
	for p := range list.TypeParams() {
		params = append(params, p.String()+" "+typeText(p.Constraint()))
	}
	if params == nil {
		return ""
	}
	return "[" + strings.Join(params, ", ") + "]"
}
