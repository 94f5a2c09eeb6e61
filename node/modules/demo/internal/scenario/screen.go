package scenario

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/localnet/load"
)

// Screen prints the progress of a run. It is safe for concurrent use.
type Screen struct {
	// Out receives the lines. It may be nil.
	Out io.Writer
	// Terminal enables a status line that is updated in place. Color enables ANSI colours.
	Terminal, Color bool

	mu     sync.Mutex
	start  time.Time
	events []Event
	live   bool // the last line is a status line
}

// style is an ANSI colour, or "" for none.
type style string

const (
	plain  style = ""
	bold   style = "1"
	dim    style = "2"
	red    style = "31"
	green  style = "32"
	yellow style = "33"
)

func (s *Screen) colorize(c style, text string) string {
	if !s.Color || c == plain {
		return text
	}
	return "\x1b[" + string(c) + "m" + text + "\x1b[0m"
}

// begin records the start time of the run, to which all event times are relative.
func (s *Screen) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.start = time.Now()
}

// recordEvent prints an event with the current time, and records it for the report.
func (s *Screen) recordEvent(c style, format string, args ...any) {
	s.recordEventAt(time.Now(), c, format, args...)
}

func (s *Screen) recordEventAt(at time.Time, c style, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	since := at.Sub(s.start)
	text := fmt.Sprintf(format, args...)
	s.events = append(s.events, Event{AtMs: toMillis(since), Text: text})
	s.print(s.colorize(dim, formatElapsed(since)) + "  " + s.colorize(c, text) + "\n")
}

func formatElapsed(d time.Duration) string { return fmt.Sprintf("%7.2f s", d.Seconds()) }

// printLine prints a line of text without a timestamp and without recording an event.
func (s *Screen) printLine(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.print(text + "\n")
}

// printStatus prints the current state. On a terminal it overwrites the last status line.
func (s *Screen) printStatus(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text = formatElapsed(time.Since(s.start)) + "  " + text
	if !s.Terminal {
		s.print(text + "\n")
		return
	}
	s.print(s.colorize(dim, text))
	s.live = true
}

// printHint prints the current activity, on a terminal only.
func (s *Screen) printHint(text string) {
	if s.Terminal {
		s.printStatus(text)
	}
}

// clearStatus removes the status line.
func (s *Screen) clearStatus() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.print("")
}

// print erases the status line, if one is shown, and writes text. s.mu must be held.
func (s *Screen) print(text string) {
	if s.live {
		text = "\r\x1b[K" + text
		s.live = false
	}
	if s.Out != nil && text != "" {
		_, _ = io.WriteString(s.Out, text) // progress output is best effort
	}
}

// statusInterval returns how often the status line is updated.
func (s *Screen) statusInterval() time.Duration {
	if s.Terminal {
		return 100 * time.Millisecond
	}
	return 2 * time.Second
}

func (s *Screen) pastEvents() []Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]Event{}, s.events...)
}

// printSummary prints the report.
func (s *Screen) printSummary(r *Report) {
	row := func(name, format string, args ...any) {
		s.printLine(s.colorize(bold, fmt.Sprintf("%-13s", name)) + fmt.Sprintf(format, args...))
	}
	good := func(ok bool, yes, no string) string {
		if ok {
			return s.colorize(green, yes)
		}
		return s.colorize(red, no)
	}
	count := func(n int, what string) string {
		return good(n == 0, "0 "+what, formatCount(n)+" "+what)
	}
	t := r.Transactions
	s.printLine("")
	row("transactions", "%s acknowledged in %.1f s, %s per second, from %d accounts through %d nodes",
		formatCount(t.Acknowledged), r.TrafficMs/1000, formatCount(int(t.PerSecond+0.5)), r.Clients, r.Nodes)
	if r.Chains == nil {
		row("", "the outcome is unknown: the chains were not read")
	} else {
		row("", "%s · %s · %s · %s", count(t.Lost, "lost"), count(t.Duplicated, "duplicated"),
			count(t.Misplaced, "misplaced"), count(t.Unexpected, "unaccounted for"))
	}
	row("latency", "median %.1f ms, 99%% within %.1f ms, all within %.0f ms", r.LatencyMs.P50, r.LatencyMs.P99,
		r.LatencyMs.Max)
	for i, f := range r.Failovers {
		row(stringIf(i == 0, "failovers"), "%s killed, %s became leader: the longest client wait was %s",
			f.Killed, f.Leader, s.colorize(bold, fmt.Sprintf("%.0f ms", f.LongestWaitMs)))
	}
	if n := len(r.Upgrades); n > 0 {
		var pauses []time.Duration
		for _, u := range r.Upgrades {
			pauses = append(pauses, time.Duration(u.PauseMs*float64(time.Millisecond)))
		}
		slices.Sort(pauses)
		row("upgrades",
			"%d version switches under load: payments paused for %s (median), %.0f ms at most", n,
			s.colorize(bold, fmt.Sprintf("%.0f ms", toMillis(load.Percentile(pauses, 50)))), toMillis(pauses[n-1]))
	}
	if n := r.LeaderChangesWithoutFault; n > 0 {
		row("", "%s", s.colorize(yellow, fmt.Sprintf("leader changes without a kill: %d", n)))
	}
	for i, by := range r.Signers {
		row(stringIf(i == 0, "signed by"), "%s  heights %s to %s, %s term %d", by.Node, formatCount(int(by.From)),
			formatCount(int(by.To)), good(by.Elected, "as the leader of", "WITHOUT BEING ELECTED in"), by.Term)
	}
	for i, c := range r.Chains {
		row(stringIf(i == 0, "chains"), "%s  height %s  tip %.16s…  %s transactions, %s valid signatures",
			c.ID, formatCount(int(c.Height)), c.TipHash, formatCount(c.Transactions), formatCount(c.Signatures))
	}
	if r.Chains != nil {
		row("one chain", "%s", good(r.ChainsMatch, "yes: all nodes have identical blocks", "NO"))
		row("money", "%s", good(r.MoneyConserved, "all balances on all nodes match the payments", "WRONG"))
		row("nonces", "%s", good(r.NoncesMatch, "all nonces on all nodes match the number of payments", "WRONG"))
	}
	for i, line := range r.LogErrors {
		row(stringIf(i == 0, "log errors"), "%s", s.colorize(yellow, line))
	}
	if r.Dir != "" {
		row("files", "%s", r.Dir)
	}
	s.printLine("")
	if r.OK {
		s.printLine(s.colorize(green, "Nothing that was acknowledged was lost."))
		return
	}
	for _, p := range r.Problems {
		s.printLine(s.colorize(red, "WRONG: "+p))
	}
}

func stringIf(yes bool, name string) string {
	if yes {
		return name
	}
	return ""
}

// formatCount formats n with thousands separators.
func formatCount(n int) string {
	text := fmt.Sprint(n)
	var out strings.Builder
	for i, r := range text {
		if i > 0 && (len(text)-i)%3 == 0 {
			out.WriteByte(',')
		}
		out.WriteRune(r)
	}
	return out.String()
}
