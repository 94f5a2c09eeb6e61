// Package health turns the state of a node and its cluster into messages for an operator: what is wrong, on which
// machine, and what to do about it. It takes no part in elections or replication, and persists nothing.
//
//	Snapshot ──▶ Detector ──▶ problems ──▶ Monitor ──▶ log, alarms, metrics, the report to the other members
//	                                                                                 │
//	       Evaluate (the verdict), CheckStop, CheckVoter ◀── Assess ◀── api.Cluster ◀┘
//
// [Assess] alone decides which failures a cluster can survive, by counting both votes and copies of old blocks.
//
// A node is judged by whether pending work completes, so an idle chain that produces no blocks is healthy.
package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// FormatMember formats a member as "id (addr)". The address is included because two machines may claim the same ID.
func FormatMember(id, addr string) string {
	if addr == "" {
		return id
	}
	return fmt.Sprintf("%s (%s)", id, addr)
}

func formatMembers(members []api.ClusterMember) string {
	texts := make([]string, len(members))
	for i, m := range members {
		texts[i] = FormatMember(m.ID, m.Addr)
	}
	return strings.Join(texts, ", ")
}

// FormatDuration formats a duration for humans, for example 40 ms, 1.5 s, 13 s, 7 min, 5 h or 12 d.
func FormatDuration(d time.Duration) string {
	switch {
	case d < time.Millisecond:
		return fmt.Sprintf("%.1f ms", d.Seconds()*1000)
	case d < time.Second:
		return fmt.Sprintf("%d ms", d.Milliseconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	case d < 2*time.Minute:
		return fmt.Sprintf("%.0f s", d.Seconds())
	case d < 2*time.Hour:
		return fmt.Sprintf("%.0f min", d.Minutes())
	case d < 48*time.Hour:
		return fmt.Sprintf("%.0f h", d.Hours())
	}
	return fmt.Sprintf("%.0f d", d.Hours()/24)
}

// FormatTime formats a Unix timestamp in milliseconds as a date and time in UTC.
func FormatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format("2006-01-02 15:04:05 UTC") }

// FindProblem returns the first problem that has any of the given reasons, and reports whether there is one.
func FindProblem(problems []api.Problem, reasons ...api.Reason) (api.Problem, bool) {
	i := slices.IndexFunc(problems, func(p api.Problem) bool { return slices.Contains(reasons, p.Reason) })
	if i < 0 {
		return api.Problem{}, false
	}
	return problems[i], true
}

// Summary joins the descriptions of the problems with semicolons, or returns "ok" if there are no problems.
func Summary(problems []api.Problem) string {
	if len(problems) == 0 {
		return "ok"
	}
	texts := make([]string, len(problems))
	for i, p := range problems {
		texts[i] = p.Text
	}
	return strings.Join(texts, "; ")
}
