package node

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"
)

// The bridge is optional, so it reaches the rest of the product through the hooks of a module. The files that still
// name it declare its API types, config keys and reserved names, or explain its absence.
func TestFewFilesNameTheBridge(t *testing.T) {
	const limit = 20
	exempt := []string{"bin", "node/modules/bridge", "node/test"}
	var files []string
	root := os.DirFS("..")
	err := fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains(exempt, path) || entry.Name() == "testdata" || entry.Name() == "node_modules" ||
			path != "." && strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(root, path)
		if namesBridge(source) {
			files = append(files, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(files) == 0 || len(files) > limit {
		t.Errorf("%d files outside the module name the bridge, want 1 to %d:\n%s", len(files), limit, strings.Join(files, "\n"))
	}
}

// namesBridge reports whether an identifier or a string literal in a Go file contains "bridge". Comments do not count.
func namesBridge(source []byte) bool {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	for {
		_, kind, text := s.Scan()
		if kind == token.EOF {
			return false
		}
		if strings.Contains(strings.ToLower(text), "bridge") {
			return true
		}
	}
}
