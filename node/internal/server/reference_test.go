package server_test

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
)

var update = flag.Bool("update", false, "regenerate reference/http.md")

const (
	referencePage    = "../../docs/reference/http.md"
	referenceCommand = "go test ./node/internal/server -run TestReference -update"
)

// referenceLayout is the page without its rows. A single quote stands for a backtick.
const referenceLayout = `<!-- Generated from the routes and error codes: %s. Do not edit. -->

# HTTP API reference

For all parameters and fields, open '/docs' on a node. For examples, see [the client guide](../coding/clients.md).

## Conventions

- Bodies are JSON. Keys, hashes and signatures are hex, amounts are decimal strings, and block times are Unix
  milliseconds.
- Clients must ignore unknown response fields and event types.
- If a node requires [tokens](../operating/access.md), send 'Authorization: Bearer TOKEN'.

## Endpoints

| Request | Description |
|---|---|
%s
## Read part of a map

| Parameter | Description |
|---|---|
%s
## Error codes

Errors have the form '{"error":{"code":"…","message":"…"}}'. Check the 'code', because the 'message' may change.
An error describes only one attempt, so read [Errors and retries](../coding/clients.md#errors-and-retries) before you
sign a transaction again.

| Status | Code | Meaning |
|---|---|---|
%s
## Transaction error codes

The 'app_code' of a 'rejected' error is defined by the application, or is one of these stable codes. With
'"retryable": true', the same request may succeed later. Any other rejection makes the client libraries cancel the
[idempotency key](../coding/payments.md) permanently.

A rejected transaction enters no block. To log rejections, set 'log.level' to 'debug'.

| 'app_code' | Meaning |
|---|---|
%s`

// The reference page documents every route and error code. With -update, the test regenerates the page.
func TestReference(t *testing.T) {
	var endpoints, mapParams strings.Builder
	for _, r := range server.Endpoints(roles.Routes(nil)) {
		fmt.Fprintf(&endpoints, "| `%s` | %s |\n", r[0], markCode(r[1]))
	}
	for _, p := range server.MapPageParams() {
		fmt.Fprintf(&mapParams, "| `%s` | %s |\n", p[0], markCode(p[1]))
	}
	want := fmt.Sprintf(strings.ReplaceAll(referenceLayout, "'", "`"), referenceCommand,
		endpoints.String(), mapParams.String(), errorCodeRows(t), appCodeRows(t))
	if *update {
		if err := os.WriteFile(referencePage, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(referencePage); err != nil {
		t.Fatal(err)
	} else if string(got) != want {
		t.Errorf("%s does not match the routes and error codes; run `%s`", referencePage, referenceCommand)
	}
}

// errorCodeRows returns a table row for each error code of package api, ordered by HTTP status.
func errorCodeRows(t *testing.T) string {
	t.Helper()
	form := regexp.MustCompile(`^Code\w+ \((\d{3})\): (.)(.*)`)
	var rows []string
	for _, c := range codeConstants(t, parseSource(t, "../../api/errors.go"), "Code") {
		m := form.FindStringSubmatch(c.comment)
		if m == nil {
			t.Fatalf("the comment of %s is %q, want \"%[1]s (STATUS): meaning\"", c.name, c.comment)
		}
		rows = append(rows, fmt.Sprintf("| %s | `%s` | %s |\n", m[1], c.value, markCode(strings.ToUpper(m[2])+m[3])))
	}
	slices.Sort(rows)
	return strings.Join(rows, "")
}

// appCodeRows returns a table row for each built-in app_code, and marks the codes that isRetryableCode lists.
func appCodeRows(t *testing.T) string {
	t.Helper()
	file := parseSource(t, "../../chain/statemachine/appcodes.go")
	retryable := map[string]bool{}
	for _, decl := range file.Decls {
		if f, ok := decl.(*ast.FuncDecl); ok && f.Name.Name == "isRetryableCode" {
			for node := range ast.Preorder(f.Body) {
				if id, ok := node.(*ast.Ident); ok {
					retryable[id.Name] = true
				}
			}
		}
	}
	var rows strings.Builder
	for _, c := range codeConstants(t, file, "code") {
		if retryable[c.name] {
			c.comment += " Retryable."
		}
		fmt.Fprintf(&rows, "| `%s` | %s |\n", c.value, markCode(c.comment))
	}
	return rows.String()
}

func parseSource(t *testing.T, path string) *ast.File {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// codeConstant is the declaration of an error code, with its doc comment on one line.
type codeConstant struct{ name, value, comment string }

// codeConstants returns the string constants whose names start with prefix. It fails the test if one is undocumented.
func codeConstants(t *testing.T, file *ast.File, prefix string) (constants []codeConstant) {
	t.Helper()
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.ValueSpec)
		if !ok || !strings.HasPrefix(spec.Names[0].Name, prefix) {
			continue
		}
		if spec.Doc == nil {
			t.Fatalf("%s needs a comment for the reference page", spec.Names[0].Name)
		}
		constants = append(constants, codeConstant{
			name:    spec.Names[0].Name,
			value:   strings.Trim(spec.Values[0].(*ast.BasicLit).Value, `"`),
			comment: strings.Join(strings.Fields(spec.Doc.Text()), " "),
		})
	}
	return constants
}

// codeWord matches the field names, config keys, paths, headers and JSON arrays in a description.
var codeWord = regexp.MustCompile(`\b[a-z]+([._][a-z]+)+|/[a-z]+|\b[A-Z][a-z]+(-[A-Z]\w+)+|\[.*\]`)

// markCode formats those words as Markdown code.
func markCode(text string) string { return codeWord.ReplaceAllString(text, "`$0`") }
