package doctest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// API.md must list exactly the routes and error codes that the server has.
func TestAPIIsComplete(t *testing.T) {
	const document = "node/docs/API.md"
	paths := map[string]string{}
	constant := regexp.MustCompile(`(path\w+) += "(.*)"`)
	for _, file := range files(t, "node/internal/server", ".go") {
		for _, m := range constant.FindAllStringSubmatch(read(t, file), -1) {
			paths[m[1]] = m[2]
		}
	}
	var rows []string
	for _, file := range []string{"node/internal/server/routes.go", "node/internal/server/index.go"} {
		for _, m := range findAll(t, file, `method: (?:http\.Method)?(\w+), path: (?:(\w+)|"(.*?)")`) {
			rows = append(rows, fmt.Sprintf("| `%s %s` |", strings.ToUpper(m[1]), paths[m[2]]+m[3]))
		}
	}
	for _, m := range findAll(t, "node/api/errors.go", `(?s)// Code\w+ \((\d+).*? Code = "(\w+)"`) {
		rows = append(rows, fmt.Sprintf("| %s | `%s` |", m[1], m[2]))
	}
	for _, row := range rows {
		if !strings.Contains(read(t, document), row) {
			t.Errorf("%s lacks the row %s", document, row)
		}
	}
	for _, m := range findAll(t, document, "(?m)^\\| (`[A-Z]+ /\\S*`|\\d+ \\| `\\w+`) \\|") {
		if !slices.Contains(rows, m[0]) {
			t.Errorf("%s has a row that the server does not have: %s", document, m[0])
		}
	}
}
