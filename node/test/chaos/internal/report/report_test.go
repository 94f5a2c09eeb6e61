package report

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
)

// failed returns a run with one failed check, whose violation message contains HTML markup.
func failed() *Result {
	v := checker.NewVerdict("one chain", "I8")
	v.Fail("I8: block 7 </script><b>is two")
	r := &Run{
		Nodes: 3, Verdicts: []*checker.Verdict{v},
		Faults: []nemesis.Injected{
			{Kind: "kill-leader", Detail: "SIGKILL", Start: 1, End: 3, Recovered: 3.5, Majority: true},
			{Kind: "chain", Detail: "a line", Start: 2, End: 3, Recovered: 3.5, Majority: true, Overlaps: true},
			{Kind: "kill-leader", Start: 4, End: 7, Recovered: 7.5, Expected: "replaces-leader", Result: checker.Fail},
		},
	}
	// One client waits through the first fault while another one is served.
	var ops []load.Op
	payments := [][2]time.Duration{{150, 200}, {850, 900}, {1050, 1100}, {2550, 2600}, {900, 3100}, {4100, 7100}}
	for _, at := range payments {
		ops = append(ops, load.Op{
			Kind: load.Transfer, Outcome: load.Done, Call: at[0] * time.Millisecond, Return: at[1] * time.Millisecond,
		})
	}
	const ms = time.Millisecond
	ops[4].Attempts = []load.Attempt{
		{Node: "10.0.0.1:7002", Start: 900 * ms, Outcome: "no response"},
		{Node: "10.0.0.2:7002", Start: 3000 * ms, End: 3100 * ms, Outcome: "200"},
	}
	r.AddSlowPayments(ops, map[string]string{"10.0.0.1:7002": "node1", "10.0.0.2:7002": "node2"})
	r.Measure(ops, 8*time.Second, []nemesis.Kind{
		{Name: "kill-leader", Class: nemesis.Process},
		{Name: "blackout", Class: nemesis.Network},
	})
	r.Evaluate()
	return &Result{Result: r.Result, Clusters: []*Run{r}}
}

func TestMeasure(t *testing.T) {
	r := failed().Clusters[0]
	if r.Result != checker.Fail || r.Acknowledged != 6 || r.Seconds[0].Acks != 2 || r.Seconds[1].Acks != 1 || r.P50 != 50 {
		t.Errorf("%+v", r)
	}
	var text strings.Builder
	r.writeWaits(&text)
	const want = `  the longest wait of any client
  fault                    count   median    worst  without a majority
  kill-leader                  2    2.10s    2.10s  1 of them, worst 3.00s
  blackout                     0

  waits above 2 s with a majority
   2.10s at    1.0s  kill-leader: SIGKILL; and chain: a line
          the slowest of 1 such payments was sent at 0.9s and took 2.20s:
           +0.00s  node1     no response
           +2.10s  node2     200 at +2.20s
`
	if text.String() != want {
		t.Errorf("the waits are\n%swant\n%s", &text, want)
	}
}

// The Markdown summary must include the command, the machine and the result.
func TestSummary(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s.md")
	r := failed()
	r.Command = "baton-chaos --seed 7"
	r.Machine = "2 cores"
	r.Version = "baton c0ffee"
	if err := r.WriteSummary(path); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"`baton-chaos --seed 7`", "2 cores", "FAILED", "## 3 nodes", "kill-leader",
		"replaces-leader: FAILED (1)", "I8: block 7", "- program: baton c0ffee\n",
	} {
		if !strings.Contains(string(b), want) {
			t.Errorf("%q is not in the summary:\n%s", want, b)
		}
	}
}

func TestOnlyAFullyJudgedRunPasses(t *testing.T) {
	check := func(r checker.Result) *checker.Verdict { return &checker.Verdict{Result: r} }
	fault := func(r checker.Result) *checker.Verdict {
		return nemesis.Outcome{Injected: []nemesis.Injected{{Result: r, Findings: []nemesis.Finding{{Result: r}}}}}.Verdict()
	}
	run := func(verdicts ...*checker.Verdict) Run { return Run{Verdicts: verdicts} }
	for name, c := range map[string]struct {
		run  Run
		want string
	}{
		"a repeated fault":        {run(fault(nemesis.Repeated), check(checker.Pass)), "passed"},
		"an unjudged fault":       {run(fault(checker.Inconclusive), check(checker.Pass)), "inconclusive"},
		"a check that timed out":  {run(check(checker.Pass), check(checker.Inconclusive)), "inconclusive"},
		"a skipped check":         {run(check(checker.Skip)), "inconclusive"},
		"a failure and a timeout": {run(fault(checker.Fail), check(checker.Inconclusive)), "FAILED"},
		"a problem":               {Run{Problems: []string{"the run was interrupted"}}, "FAILED"},
	} {
		if c.run.Evaluate(); Word(c.run.Result) != c.want {
			t.Errorf("%s: got %s, want %s", name, Word(c.run.Result), c.want)
		}
	}
}

// The HTML page must contain the whole result, escape its strings and be self-contained.
func TestPage(t *testing.T) {
	dir := t.TempDir()
	r := failed()
	for name, write := range map[string]func(string) error{"p.html": r.WriteHTML, "r.json": r.WriteJSON} {
		if err := write(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	read := func(name string) string {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(data)
	}
	html := read("p.html")
	if strings.Contains(html, "</script><b>") || !strings.Contains(html, "block 7") ||
		strings.Count(html, "</script>") != 1 {
		t.Error("the text of a violation is missing or not escaped")
	}
	for _, outside := range []string{"src=", "href=", "@import", "url("} {
		if strings.Contains(html, outside) {
			t.Errorf("the page has %q", outside)
		}
	}
	var back Result
	if err := json.Unmarshal([]byte(read("r.json")), &back); err != nil ||
		back.Clusters[0].Faults[0].Kind != "kill-leader" {
		t.Errorf("%v %+v", err, back)
	}
}
