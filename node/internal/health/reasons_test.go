package health

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "regenerate the table of reasons in TROUBLESHOOTING.md")

// The guide's table of reasons is up to date. With -update, the test regenerates it.
func TestGuideTable(t *testing.T) {
	const (
		guide = "../../docs/TROUBLESHOOTING.md"
		start = "<!-- Generated from node/internal/health/reasons.go: go test ./node/internal/health -update. Do not edit. -->\n"
		end   = "<!-- End of the generated table. -->\n"
	)
	text, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), start)
	_, after, found := strings.Cut(rest, end)
	if !found {
		t.Fatalf("%s must contain the lines\n%s%s", guide, start, end)
	}
	want := before + start + "\n" + reasonTable(t) + "\n" + end + after
	if *update {
		if err := os.WriteFile(guide, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(text) != want {
		t.Errorf("%s is out of date: edit reasons.go, and run `go test ./node/internal/health -update`", guide)
	}
}

// reasonTable returns the reasons as a Markdown table, in alphabetical order.
func reasonTable(t *testing.T) string {
	t.Helper()
	var table strings.Builder
	table.WriteString("| reason | cause | what to do |\n|---|---|---|\n")
	for _, k := range slices.SortedFunc(slices.Values(reasonInfos), func(a, b reasonInfo) int { return cmp.Compare(a.reason, b.reason) }) {
		if k.cause == "" || k.advice == "" {
			t.Errorf("%s needs a cause and advice", k.reason)
		}
		name, advice := "`"+string(k.reason)+"`", k.advice
		if k.alarm {
			name = "**" + name + "**"
		}
		if page, _, _ := strings.Cut(k.guide, "#"); page != "" {
			advice += fmt.Sprintf(" See [%s](%s).", page, k.guide)
		}
		// The alerts in scripts/monitoring link to the anchor.
		fmt.Fprintf(&table, "| <a id=%q></a>%s | %s | %s |\n", k.reason, name, k.cause, advice)
	}
	return table.String()
}
