package doctest

import (
	"flag"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/baton-ha/baton/raftify/raftifytest/long"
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

	var runs, seconds, violations int
	for _, file := range []string{"node/sim/testdata/long.json", "node/sim/testdata/operator.json"} {
		record, err := long.Load(filepath.Join(repository, file))
		if err != nil {
			t.Fatal(err)
		}
		runs += int(record.Seeds)
		seconds += int(record.SimulatedSeconds)
		violations += len(record.Violations)
	}
	mustHaveFigures(t, readme, "the simulator's runs, minutes and violations",
		thousands(runs), thousands(seconds/60), thousands(violations))

	measured := func(pattern string) []string { return findAll(t, "node/docs/PERFORMANCE.md", pattern)[0][1:] }
	for _, document := range []string{readme, "node/docs/OPERATING.md"} {
		for _, row := range findAll(t, document, `(?m)^(\| (?:the leader|a follower) .*? ms) \|$`) {
			// PERFORMANCE.md has the worst wait in brackets after each median.
			measured("(" + strings.ReplaceAll(regexp.QuoteMeta(row[1]), " ms", ` ms \(\S+\)`) + ")")
		}
		mustHaveFigures(t, document, "the load during the faults", measured(`(\d+)\sto\s(\d+)\swrites`)...)
	}
	mustHaveFigures(t, readme, "the election timeout", measured(`timeout\sof\s(\d+)\sms`)...)
	mustHaveFigures(t, readme, "the throughput beside CometBFT",
		measured(`\| (512) \| baton \| (\S+) .*\n.*\n\| \| CometBFT \| (\S+) `)...)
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

var records = flag.Bool("records", false, "require records of the present core (make test-release PART=records)")

// New records take two hours. So a change of the core may land without them, but is not released without them.
func TestRecordsAreOfThisCore(t *testing.T) {
	if !*records {
		return
	}
	core, err := long.CoreHash(repository)
	if err != nil {
		t.Fatal(err)
	}
	for _, link := range findAll(t, "node/docs/SAFETY.md", `\[record\]\((.*?)\)`) {
		file := filepath.Join("node/docs", link[1])
		if recorded := findAll(t, file, `\bcore"?: "?(\w+)`)[0][1]; recorded != core {
			t.Errorf("%s is of the core %s, not of %s: SAFETY.md has the command that repeats it", file, recorded, core)
		}
		for _, commit := range findAll(t, file, `(?:"commit": "|- commit: )(\w+)`) {
			git := exec.CommandContext(t.Context(), "git", "merge-base", "--is-ancestor", commit[1], "HEAD")
			if err := git.Run(); err != nil {
				t.Errorf("%s names the commit %s, which is not in the history: %v", file, commit[1], err)
			}
		}
	}
}
