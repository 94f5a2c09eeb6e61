package schedule

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/raftify/core"
)

// notReached is reported instead of an invariant name when a schedule fails to set up the situation that it describes.
const notReached = "schedule"

// assert executes "expect" and "await".
func (w *World) assert(args []string) {
	condition, invariant := clause(args[1:], "else")
	if args[0] == "await" {
		var limit []string
		condition, limit = clause(condition, "within")
		w.c.RunUntil(w.Time(cmp.Or(strings.Join(limit, " "), "10minET")), func() bool { return w.holds(condition) })
	}
	if w.c.Err() != nil || w.holds(condition) {
		return
	}
	var facts []string
	for _, word := range condition {
		if value := w.fact(word); value != nil {
			facts = append(facts, fmt.Sprintf("%s is %v", word, value))
		}
	}
	w.c.Checker.Fail(cmp.Or(strings.Join(invariant, " "), notReached), "%s", strings.Join(facts, ", "))
}

// holds evaluates a condition. It does not short-circuit, so that a typo in any part of the condition is always
// reported.
func (w *World) holds(condition []string) bool {
	if left, right := clause(condition, "or"); len(right) > 0 {
		first, second := w.holds(left), w.holds(right)
		return first || second
	}
	if left, right := clause(condition, "and"); len(right) > 0 {
		first, second := w.holds(left), w.holds(right)
		return first && second
	}
	switch {
	case len(condition) == 1:
		if value, ok := w.fact(condition[0]).(bool); ok {
			return value
		}
	case len(condition) == 2 && condition[0] == "not":
		return !w.holds(condition[1:])
	case len(condition) == 3 && w.fact(condition[0]) != nil:
		return w.compare(w.value(condition[0]), condition[1], w.value(condition[2]))
	}
	w.fatalf("invalid condition %q", strings.Join(condition, " "))
	return false
}

func (w *World) compare(left, operator, right string) bool {
	switch operator {
	case "=":
		return left == right
	case "!=":
		return left != right
	case "<":
		return w.Number(left) < w.Number(right)
	case ">":
		return w.Number(left) > w.Number(right)
	case "<=":
		return w.Number(left) <= w.Number(right)
	case ">=":
		return w.Number(left) >= w.Number(right)
	}
	w.fatalf("unknown operator %s", operator)
	return false
}

// value evaluates one operand of a comparison.
func (w *World) value(word string) string {
	if fact := w.fact(word); fact != nil {
		return cmp.Or(fmt.Sprint(fact), "none")
	}
	if _, err := strconv.Atoi(word); err == nil || word == "none" {
		return word
	}
	return string(w.node(word).ID)
}

// fact returns the current value of the fact called word, or nil if there is no such fact.
func (w *World) fact(word string) any {
	if id, name, ok := strings.Cut(word, "."); ok {
		return w.nodeFact(id, name)
	}
	switch word {
	case "leader":
		return w.c.Leader()
	case "holder":
		return w.c.LeaseHolder()
	case "voters":
		if holder := w.c.LeaseHolder(); holder != "" {
			return len(w.c.Node(holder).Status.Cfg.Voters())
		}
		return 0
	case "demotions":
		return w.c.Count["change: demote"]
	case "suspicions":
		return w.c.Count["suspected"]
	case "lost":
		return w.lost
	case "held":
		return len(w.held)
	case "accepted":
		return w.accepted
	}
	return w.sim.Fact("", word)
}

func (w *World) nodeFact(id, name string) any {
	n := w.node(id)
	switch name {
	case "up":
		return n.Up()
	case "elected":
		return n.Status.Role == core.RoleLeader
	case "term":
		return n.Status.Term
	case "vote":
		return n.Status.Vote.ID
	case "leader":
		return n.Status.Leader
	case "members":
		return len(n.Status.Cfg.Members)
	case "learner":
		m, _ := n.Status.Cfg.Member(n.ID)
		return m.Inc == n.Inc() && !m.Voter
	}
	return w.sim.Fact(n.ID, name)
}
