package main

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// repository is a small repository without broken references.
var repository = map[string]string{
	"go.mod": "module example.com/repo\n",
	"log/log.go": `package log

import "sync"

const maxEntries = 8

type base struct {
	*Chain
	term int
}

type Chain struct {
	*base
	sync.Mutex
	limits struct{ bytes int }
	store  Store
}

type Store interface{ Append() }

type Alias = Chain

type Cache[K, V any] struct{}

func (c *Chain) maybeCommit() { var local int }

func (c *Cache[K, V]) evict() {}
`,
	"log/log_test.go": "package log_test\n\nfunc TestCommit() {}\n",
	"log/plan9.go":    "//go:build plan9\n\npackage log\n\nfunc onlyOnPlan9() {}\n",
	"log/Chain.sol":   "",
	"tool/go.mod":     "module example.com/tool\n",
	"tool/api/api.go": "package api\n\nimport \"net/http\"\n\ntype Server struct{ *http.Server }\n",
}

// checkWith checks the repository with some files added or replaced.
func checkWith(t *testing.T, files map[string]string) []string {
	t.Helper()
	all, dir := fstest.MapFS{}, t.TempDir()
	for _, source := range []map[string]string{repository, files} {
		for name, text := range source {
			all[name] = &fstest.MapFile{Data: []byte(text)}
		}
	}
	if err := os.CopyFS(dir, all); err != nil {
		t.Fatal(err)
	}
	broken, err := check(dir)
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range broken {
		broken[i] = strings.TrimSuffix(strings.TrimPrefix(line, dir+"/"), " names no declaration")
	}
	slices.Sort(broken)
	return broken
}

func TestRenameBreaksReferences(t *testing.T) {
	references := map[string]string{
		"log/doc.go":        "// Package log commits in\n// [Chain.maybeCommit].\npackage log\n",
		"log/body.go":       "package log\n\nfunc f() {\n\tf() // see [Chain.maybeCommit]\n}\n",
		"log/block_test.go": "package log_test\n\n/*\n[log.Chain.maybeCommit]\n*/\n",
		"log/tagged.go":     "//go:build faults\n\npackage log\n\n//\t[Chain.maybeCommit]  commits\n",
		"tool/main.go":      "package main // [log.Chain.maybeCommit]\n",
		"docs/GUIDE.md":     "# Guide\n\nSee `log.Chain.maybeCommit`\nand `Chain.maybeCommit()`.\n",
	}
	if broken := checkWith(t, references); len(broken) > 0 {
		t.Fatalf("before the rename: %q", broken)
	}
	want := []string{
		"docs/GUIDE.md:3: `log.Chain.maybeCommit`",
		"docs/GUIDE.md:4: `Chain.maybeCommit`",
		"log/block_test.go:4: [log.Chain.maybeCommit]",
		"log/body.go:4: [Chain.maybeCommit]",
		"log/doc.go:2: [Chain.maybeCommit]",
		"log/tagged.go:5: [Chain.maybeCommit]",
		"tool/main.go:1: [log.Chain.maybeCommit]",
	}
	for from, to := range map[string]string{"maybeCommit": "tryCommit", "Chain": "Ledger"} {
		files := maps.Clone(references)
		files["log/log.go"] = strings.ReplaceAll(repository["log/log.go"], from, to)
		if broken := checkWith(t, files); !slices.Equal(broken, want) {
			t.Errorf("after renaming %s:\n got %q\nwant %q", from, broken, want)
		}
	}
}

func TestComments(t *testing.T) {
	valid := []string{
		"[Chain], [*Chain], ([maxEntries]), [error], [TestCommit] and [onlyOnPlan9]",
		"[Chain.limits.bytes], [Store.Append], [Chain.store.Append] and [Cache.evict]",
		"[Chain.base], [Chain.term], [Chain.Lock] and [Alias.maybeCommit]",
		"[api.Server], [api.Server.Shutdown], [tool/api.Server] and [example.com/tool/api]",
		"[str], [str.Builder.Len], [errors.Is], [http.Handler] and [io/fs.FS]",
		`a[i], f()[i], m[k][j], [n]byte, [0, 1], [a b], "[WARN] text" and [text](url)`,
		"\tusage: tool [flags] [FILE]",
		"[RFC]\n//\n// [RFC]: https://example.com",
	}
	broken := []string{
		"missing", "Missing", "maybeCommit", "local", "api", "Chain.missing", "Chain.limits.missing", "Store.term",
		"Chain.maybeCommit.term", "api.Missing", "missing.Server", "str.Missing", "errors.Missing",
		"missing/api.Server",
	}
	source := "package log\n\nimport str \"strings\"\n\n"
	for _, text := range valid {
		if !strings.HasPrefix(text, "\t") {
			text = " " + text
		}
		source += "//" + text + "\n\n"
	}
	for _, link := range broken {
		source += "// [" + link + "]\n\n"
	}
	checkNames(t, checkWith(t, map[string]string{"log/comments.go": source}), broken)
}

func TestGuides(t *testing.T) {
	valid := []string{
		"`log.Chain`, `*api.Server`, `log.Cache[K, V]`, `Chain.term` and `base.maybeCommit`",
		"`api.listen`, `log/log.go`, `Chain.sol`, `docs/api.Missing` and `vX.Y.Z`",
		"`ctx.Sender()`, `byPrice.Range`, `JSON.parse` and `log.Fatal`",
		"log.Missing outside a span, and `` a ` in a span ``",
		"```go\nlog.Missing(`api.Missing`)\n```",
	}
	text := strings.Join(valid, "\n\n") +
		"\n\n`log.Missing`, `f(api.newServer,\nChain.missing)`, `base.tryCommit` and `OldType.term`\n"
	checkNames(t, checkWith(t, map[string]string{"README.md": text}),
		[]string{"log.Missing", "api.newServer", "Chain.missing", "base.tryCommit", "OldType.term"})
}

// checkNames verifies that the messages report exactly the wanted names.
func checkNames(t *testing.T, messages, want []string) {
	t.Helper()
	var got []string
	for _, message := range messages {
		_, name, _ := strings.Cut(message, " ")
		got = append(got, strings.Trim(name, "[]`"))
	}
	slices.Sort(got)
	if want = slices.Sorted(slices.Values(want)); !slices.Equal(got, want) {
		t.Errorf("reported names:\n got %q\nwant %q", got, want)
	}
}
