package docs

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// mustSay requires that a document has a text, however it is wrapped.
func mustSay(t *testing.T, document, format string, args ...any) {
	t.Helper()
	want := fmt.Sprintf(format, args...)
	if !strings.Contains(strings.Join(strings.Fields(read(t, document)), " "), want) {
		t.Errorf("%s must say: %s", document, want)
	}
}

// thousands returns a number with commas.
func thousands(n int) string {
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%s,%03d", thousands(n/1000), n%1000)
}

// The figures of the README are the figures of their sources. A failure prints the right text.
func TestReadmeFigures(t *testing.T) {
	const readme = "README.md"
	mustSay(t, readme, "You need Go %s ", findAll(t, "go.mod", `(?m)^go (\d+\.\d+)`)[0][1])

	var rules, negative int
	for _, file := range files(t, ".", "PROTOCOL.md") {
		for _, m := range findAll(t, file, `(?ms)^\*\*[A-Z]\d+ .*?\*Negative:\*\s+(\S+)`) {
			rules++
			if strings.HasPrefix(m[1], "`Test") {
				negative++
			}
		}
	}
	mustSay(t, readme, "has %d numbered rules. For %d of them", rules, negative)

	var record struct {
		Seeds      int
		Seconds    float64 `json:"simulated_seconds"`
		Violations []json.RawMessage
	}
	if err := json.Unmarshal([]byte(read(t, "node/simtest/testdata/long.json")), &record); err != nil {
		t.Fatal(err)
	}
	mustSay(t, readme, "simulator: %s runs, %s simulated hours, %d violations",
		thousands(record.Seeds), thousands(int(record.Seconds/3600)), len(record.Violations))

	measured := func(pattern string) []string { return findAll(t, "scripts/PERFORMANCE.md", pattern)[0] }
	mustSay(t, readme, "%s", measured(`\| the leader's process is killed .*`)[0])
	mustSay(t, readme, "%s", measured(`\| all processes of the leader are killed .*`)[0])
	mustSay(t, readme, "etcd ran with an election timeout of %s ms", measured(`timeout\sof\s(\d+)\sms`)[1])
	mustSay(t, readme, "an election timeout (%s)", measured(`timeout\s\((\d+ to \d+ ms)`)[1])
	many := measured(`\| 512 \| x(\S+) \((\S+)\)`)
	mustSay(t, readme, "512 clients get %s transactions a second, %s times as many", many[2], many[1])
	one := measured(`\| 1 \|[^|]*\| x(\S+) \((\S+ ms)\)`)
	mustSay(t, readme, "One client waits %s, %s times as long", one[2], one[1])
	mustSay(t, "scripts/docs/OPERATING.md", "| %s bytes for each block", measured(`(\d+)\sbytes\sa\sblock`)[1])
}

// API.md lists exactly the routes and the error codes of the server.
func TestAPIIsComplete(t *testing.T) {
	const document = "scripts/docs/API.md"
	paths := map[string]string{}
	constant := regexp.MustCompile(`(path\w+) += "(.*)"`)
	for _, file := range files(t, "node/api", ".go") {
		for _, m := range constant.FindAllStringSubmatch(read(t, file), -1) {
			paths[m[1]] = m[2]
		}
	}
	var rows []string
	for _, file := range []string{"node/api/routes.go", "node/api/index.go"} {
		for _, m := range findAll(t, file, `method: (?:http\.Method)?(\w+), path: (?:(\w+)|"(.*?)")`) {
			rows = append(rows, fmt.Sprintf("| `%s %s` |", strings.ToUpper(m[1]), paths[m[2]]+m[3]))
		}
	}
	for _, m := range findAll(t, "node/api/wire/errors.go", `(?s)// Code\w+ \((\d+).*? Code = "(\w+)"`) {
		rows = append(rows, fmt.Sprintf("| %s | `%s` |", m[1], m[2]))
	}
	for _, row := range rows {
		mustSay(t, document, "%s", row)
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
