package doctest

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// mustHaveFigures requires that one paragraph or table row of a document has the figures in the given order. The words
// between them do not matter.
func mustHaveFigures(t *testing.T, document, about string, figures ...string) {
	t.Helper()
	number := regexp.MustCompile(`\d+([.,]\d+)*`)
	for _, part := range regexp.MustCompile(`\n\n|\n\|`).Split(read(t, document), -1) {
		missing := figures
		for _, found := range number.FindAllString(part, -1) {
			if len(missing) > 0 && found == missing[0] {
				missing = missing[1:]
			}
		}
		if len(missing) == 0 {
			return
		}
	}
	t.Errorf("%s lacks the figures %q for %s", document, figures, about)
}

// thousands returns a number with commas.
func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

// The figures of the README are the figures of their sources. A failure prints the right ones.
func TestReadmeFigures(t *testing.T) {
	const readme = "README.md"
	mustHaveFigures(t, readme, "the version of Go", findAll(t, "go.mod", `(?m)^go (\d+\.\d+)`)[0][1])

	var rules, negative int
	for _, file := range files(t, ".", "PROTOCOL.md") {
		for _, m := range findAll(t, file, `(?ms)^\*\*[A-Z]\d+ .*?\*Mutation:\*\s+(\S+)`) {
			rules++
			if strings.HasPrefix(m[1], "`Test") {
				negative++
			}
		}
	}
	mustHaveFigures(t, readme, "all rules, and those with a mutation test", thousands(rules), thousands(negative))

	var record struct {
		Seeds      int
		Seconds    float64 `json:"simulated_seconds"`
		Violations []json.RawMessage
	}
	if err := json.Unmarshal([]byte(read(t, "node/sim/testdata/long.json")), &record); err != nil {
		t.Fatal(err)
	}
	mustHaveFigures(t, readme, "the simulator's runs, hours and violations",
		thousands(record.Seeds), thousands(int(record.Seconds/3600)), thousands(len(record.Violations)))

	measured := func(pattern string) []string { return findAll(t, "node/docs/PERFORMANCE.md", pattern)[0][1:] }
	for _, row := range []string{"the leader's process is killed", "all processes of the leader are killed"} {
		mustHaveFigures(t, readme, row, measured(`\| `+row+` \| (\S+) ms \| (\S+) ms`)...)
	}
	mustHaveFigures(t, readme, "etcd's election timeout", measured(`timeout\sof\s(\d+)\sms`)...)
	mustHaveFigures(t, readme, "the election timeout", measured(`timeout\s\((\d+) ms`)...)
	many := measured(`\| 512 \| x(\S+) \((\S+)\)`)
	mustHaveFigures(t, readme, "the throughput of 512 clients", many[1], many[0])
	one := measured(`\| 1 \|[^|]*\| x(\S+) \((\S+) ms\)`)
	mustHaveFigures(t, readme, "the latency of one client", one[1], one[0])
	mustHaveFigures(t, readme, "the throughput beside CometBFT", measured(`(\S+)\stimes the throughput of CometBFT`)...)
	mustHaveFigures(t, readme, "the latency beside CometBFT",
		measured(`\| 1 \| baton \|[^|]*\| (\S+) ms.*\n.*\n\| \| CometBFT \|[^|]*\| (\S+) ms`)...)
	mustHaveFigures(t, "node/docs/OPERATING.md", "the bytes of a block", measured(`(\d+)\sbytes\sa\sblock`)...)
}

// API.md lists exactly the routes and the error codes of the server.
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

// unexplained reports whether the record of a chaos run has neither passed nor a cause right below its title.
func unexplained(record string) bool {
	passed := regexp.MustCompile(`under load: (passed|all was well)\n`).MatchString(record) &&
		!strings.Contains(record, "\n  FAIL ")
	return !passed && !regexp.MustCompile(`^# .*\n\nCause: \S`).MatchString(record)
}

func TestRedRecordsHaveTheirCause(t *testing.T) {
	for _, file := range files(t, "scripts/chaos/testdata", ".md") {
		if unexplained(read(t, file)) {
			t.Errorf(`%s is red: write a paragraph that begins with "Cause: " below its title`, file)
		}
	}
	for record, want := range map[string]bool{
		"# Run\n\nunder load: passed\n":                 false,
		"# Run\n\nunder load: passed\n  FAIL  I8\n":     true,
		"# Run\n\nunder load: FAILED\n":                 true,
		"# Run\n\nunder load: FAILED\n\nCause: a bug\n": true,
		"# Run\n\nCause: a bug\n\nunder load: FAILED\n": false,
	} {
		if unexplained(record) != want {
			t.Errorf("unexplained(%q) is %t", record, !want)
		}
	}
}
