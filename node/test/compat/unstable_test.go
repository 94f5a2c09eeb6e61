package compat

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// unstableNotice is the last paragraph in the comment of an importable package that has no stable names.
const unstableNotice = "The names in this package are not part of baton's stable API, and may change in any release."

// A user who can import a package must be able to tell from its documentation that it is not stable.
func TestUnstablePackagesSaySo(t *testing.T) {
	stable := stablePackages(t)
	comments := packageComments(t)
	for dir := range stable {
		if _, ok := comments[dir]; !ok {
			t.Errorf("%s has stable names, but is not an importable package", dir)
		}
	}
	for dir, comment := range comments {
		_, isStable := stable[dir]
		hasNotice := strings.HasSuffix(comment, "\n\n"+unstableNotice+"\n")
		switch {
		case isStable && hasNotice:
			t.Errorf("%s has stable names, but its package comment says that it has none", dir)
		case !isStable && !hasNotice:
			t.Errorf("%s has no stable names, so its package comment must end with the paragraph %q",
				dir, unstableNotice)
		}
	}
}

// packageComments returns the comment of every importable package by directory, including those in nested modules.
func packageComments(t *testing.T) map[string]string {
	t.Helper()
	const root = "../../.."
	skipped := []string{"internal", "testdata", "node_modules", "bin", "dist"}
	comments := map[string]string{}
	must(t, fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case d.IsDir() && (slices.Contains(skipped, d.Name()) || strings.HasPrefix(d.Name(), ".")):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		const mode = parser.PackageClauseOnly | parser.ParseComments
		file, err := parser.ParseFile(token.NewFileSet(), path.Join(root, name), nil, mode)
		if err == nil && file.Name.Name != "main" {
			comments[path.Dir(name)] += file.Doc.Text()
		}
		return err
	}))
	return comments
}
