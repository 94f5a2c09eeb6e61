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

const importPrefix = "github.com/baton-ha/baton/"

// free matches the names that are excluded from the compatibility promise, even though their package or type is
// covered.
var free = regexp.MustCompile(`^(` + strings.Join([]string{
	// The bridge.
	`node/api\.ReasonBridge`,
	`node/chain\.(Context\.Call|Genesis\.Modules|Processor\.Bridge|PublicKey\.EVMAddress)`,
	`node/client\.Client\.(Bridges|Payout|Withdrawals?)`,
	// Members that only baton itself uses.
	`node/api\.(Error\.(Body|BatchBody|RetrySeconds)|Receipt\.AppendJSON|BlockEvents\.Stored|Block\.Raw)`,
	`node/apptest\.Cluster\.Machine`,
	`node/chain\.(Amount\.AppendShort|Genesis\.(Assets|Packed|Unpacked)|SignerSet\.(Keys|Problem|Sorted))`,
	`blockstore/block\.(\w+\.(Encode|Sign|(Append|Decode)Signatures)|Signers\.(Accept|Append|CheckGrant|Merge))`,
	`blockstore/block\.Header\.CheckEvents`,
}, "|") + `)$`)

// isFree reports whether a name, such as node/chain.Context.Call, may change in any release.
func isFree(name string) bool {
	if member, ok := strings.CutPrefix(name, "node.Config."); ok {
		return member != "AppSection" // a test sets it with apptest.Options.Node
	}
	return free.MatchString(name)
}

// promised returns the stable names by package directory.
func promised(t *testing.T) map[string][]string {
	t.Helper()
	names := map[string][]string{}
	for line := range strings.Lines(read(t, "testdata/stable.txt")) {
		switch fields := strings.Fields(line); {
		case len(fields) == 0 || strings.HasPrefix(line, "#"):
		case len(fields) == 2:
			names[fields[0]] = append(names[fields[0]], fields[1])
		default:
			t.Fatalf("testdata/stable.txt contains the line %q, want a package directory and a name", line)
		}
	}
	return names
}

// stablePackages is like promised, but adds the two packages whose types are covered if a promised signature uses them.
func stablePackages(t *testing.T) map[string][]string {
	t.Helper()
	names := promised(t)
	names["node/api"], names["blockstore/block"] = nil, nil
	return names
}

// This test checks the Go names that testdata/stable.txt promises to keep. Their signatures must not refer to any type
// in this module that is not itself covered by the promise.
func TestGoPackagesAreKept(t *testing.T) {
	if testing.Short() {
		t.Skip("too long for -short")
	}
	supported := stablePackages(t)
	args := []string{"list", "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}"}
	for path := range supported {
		args = append(args, importPrefix+path)
	}
	list := exec.CommandContext(t.Context(), "go", args...)
	list.Stderr = t.Output()
	out, err := list.Output()
	must(t, err)
	compiled := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "\t")
		compiled[path] = file
		if dir, ours := strings.CutPrefix(path, importPrefix); ours {
			_, err := os.ReadDir("../../../" + dir) // makes the go test cache depend on the sources
			must(t, err)
		}
	}
	packages := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(compiled[path])
	})
	s := surface{seen: map[types.Object]bool{}, usedBy: map[types.Object]string{}}
	// Import all packages first. Until a package is imported directly, its scope contains only the names that other
	// imported packages use.
	imported := map[string]*types.Package{}
	for path := range supported {
		imported[path], err = packages.Import(importPrefix + path)
		must(t, err)
	}
	for path, names := range supported {
		for _, name := range names {
			if o := imported[path].Scope().Lookup(name); o != nil {
				s.addObject(o)
			} else {
				t.Errorf("%s.%s is promised, but does not exist", path, name)
			}
		}
	}
	for used, user := range s.usedBy {
		if !s.seen[used] {
			t.Errorf("%s is promised, but uses %s, which is not", user, nameOf(used))
		}
	}
	check(t, "testdata/go.txt", s.facts)
}

// surface collects the facts about the promised declarations.
type surface struct {
	facts  []string
	seen   map[types.Object]bool   // the promised declarations
	usedBy map[types.Object]string // for each type of this module in a promised signature, one name that uses it
}

// nameOf returns the name of a declaration with its directory, such as node/chain.Context.
func nameOf(o types.Object) string {
	return strings.TrimPrefix(o.Pkg().Path(), importPrefix) + "." + o.Name()
}

func (s *surface) add(format string, args ...any) {
	s.facts = append(s.facts, strings.TrimSpace(fmt.Sprintf(format, args...)))
}

func (s *surface) addObject(o types.Object) {
	name := nameOf(o)
	if s.seen[o] || isFree(name) {
		return
	}
	s.seen[o] = true
	switch o := o.(type) {
	case *types.TypeName:
		if o.IsAlias() && !isInternal(o.Type()) {
			s.add("%s = %s", name, typeText(types.Unalias(o.Type())))
			s.follow(name, o.Type())
		} else {
			named := types.Unalias(o.Type()).(*types.Named)
			s.seen[named.Obj()] = true // an alias extends the promise to its internal type
			s.addType(name, named)
		}
	case *types.Const:
		value := "" // numbers are limits, which may change
		if o.Val().Kind() == constant.String {
			value = o.Val().ExactString()
		}
		s.add("%s const %s %s", name, typeText(o.Type()), value)
		s.follow(name, o.Type())
	default:
		s.add("%s %s", name, typeText(o.Type()))
		s.follow(name, o.Type())
	}
}

func (s *surface) addType(name string, t *types.Named) {
	head := name + " type" + typeParams(t.TypeParams())
	switch u := t.Underlying().(type) {
	case *types.Struct:
		s.add("%s struct", head)
		s.addFields(name, u)
	case *types.Interface: // a single fact, because adding a method breaks existing implementations
		var methods []string
		for m := range u.Methods() {
			methods = append(methods, m.Name()+strings.TrimPrefix(typeText(m.Type()), "func"))
			if m.Exported() {
				s.follow(name, m.Type())
			}
		}
		if !u.IsMethodSet() {
			methods = []string{typeText(u)}
		}
		s.add("%s interface{%s}", head, strings.Join(methods, "; "))
	default:
		s.add("%s %s", head, typeText(u))
		s.follow(name, u)
	}
	ofValue := types.NewMethodSet(t)
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		member := name + "." + m.Obj().Name()
		if !m.Obj().Exported() || isFree(member) {
			continue
		}
		kind := "method"
		if ofValue.Lookup(nil, m.Obj().Name()) == nil {
			kind = "*method"
		}
		s.add("%s %s%s", member, kind, strings.TrimPrefix(typeText(m.Type()), "func"))
		s.follow(member, m.Type())
	}
}

func (s *surface) addFields(name string, t *types.Struct) {
	for i := range t.NumFields() {
		f := t.Field(i)
		if f.Embedded() && (!f.Exported() || isInternal(f.Type())) {
			if inner, ok := f.Type().Underlying().(*types.Struct); ok {
				s.addFields(name, inner)
			}
		} else if member := name + "." + f.Name(); f.Exported() && !isFree(member) {
			s.add("%s %s %s", member, typeText(f.Type()), reflect.StructTag(t.Tag(i)).Get("json"))
			s.follow(member, f.Type())
		}
	}
}

// isInternal reports whether a type is in an internal package. The members of such a type are listed under the public
// names that expose them.
func isInternal(t types.Type) bool { return strings.Contains(types.Unalias(t).String(), "/internal/") }

// follow records the named types within t, which appears in the signature of the promised name user.
func (s *surface) follow(user string, t types.Type) {
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		s.use(user, t.Obj())
		for arg := range t.TypeArgs().Types() {
			s.follow(user, arg)
		}
	case *types.Signature:
		s.follow(user, t.Params())
		s.follow(user, t.Results())
	case *types.Tuple:
		for v := range t.Variables() {
			s.follow(user, v.Type())
		}
	case *types.Struct:
		for f := range t.Fields() {
			s.follow(user, f.Type())
		}
	case *types.Map:
		s.follow(user, t.Key())
		s.follow(user, t.Elem())
	case interface{ Elem() types.Type }:
		s.follow(user, t.Elem())
	}
}

// use records that a promised name refers to a type. A type in package api or block is then implicitly promised, along
// with its constants. A type in any other package must be promised explicitly.
func (s *surface) use(user string, used *types.TypeName) {
	if used.Pkg() == nil || !strings.HasPrefix(used.Pkg().Path(), importPrefix) || s.usedBy[used] != "" {
		return
	}
	s.usedBy[used] = user
	if path := used.Pkg().Path(); path != importPrefix+"node/api" && path != importPrefix+"blockstore/block" {
		return
	}
	s.addObject(used)
	scope := used.Pkg().Scope()
	for _, name := range scope.Names() {
		if c, ok := scope.Lookup(name).(*types.Const); ok && c.Exported() && c.Type() == used.Type() {
			s.addObject(c)
		}
	}
}

// typeText formats a type, omitting the parameter names of a function.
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
