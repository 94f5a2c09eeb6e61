package raftifytest

import (
	"strings"

	"github.com/baton-ha/baton/raftify/core"
)

// branches returns the names of the rare code paths that a Cluster counts. If a run over many seeds never takes one of
// these paths, its coverage is weaker than it appears.
func branches() []string {
	return []string{
		"leads", "bootstrapped", "transfer began", "transfer done", "transfer cancelled", "transfer failed",
		"takeover limit", "split vote", "quorum lost", "pre-vote refused by a sticky node",
		"vote refused by a sticky node",
		"second vote refused", "vote for an old term refused", "older configuration refused", "lower term answered",
		"back-off doubled twice", "vote closed", "read round asked", "read round done", "crash loses writes",
		"crash of a lease holder", "pause of a lease holder", "suspected", "campaign after a refused connection",
		"killed", "killed a leader", "exit notice accepted", "exit notice replayed", "false exit notice",
		"vote request with exit notice", "no leases", "short leases", "stalled", "heartbeat repeated",
		"disk lost", "joined", "change: add", "change: promote", "change: demote", "change: remove", "join refused",
		"register request", "register changed", "register answered",
		"restored directory", "restored copy of the newest run", "restored directory found",
	}
}

// count increments the counter of the rare code path that event e indicates, if any.
func (c *Cluster) count(n *Node, e core.Event) {
	name := ""
	switch e.Kind {
	case core.EventLeading:
		name = "leads"
	case core.EventElected:
		c.elected++
		if c.handed[e.Term] {
			name = "transfer done"
		}
	case core.EventBootstrapped:
		name = "bootstrapped"
	case core.EventJoined:
		name = "joined"
	case core.EventJoinRefused:
		name = "join refused"
	case core.EventReconfigured:
		name = "change: " + e.Detail
	case core.EventRegister:
		name = "register changed"
	case core.EventExitNotice:
		name = "exit notice accepted"
	case core.EventSuspected:
		name = "suspected"
	case core.EventRound:
		name = "read round done"
	case core.EventTransfer:
		switch {
		case e.Role == core.RoleLeader && e.Detail == "":
			name = "transfer began"
		case e.Role == core.RoleLeader:
			name = "transfer cancelled"
		default:
			c.handed[e.Term+1] = true
		}
	case core.EventStepDown, core.EventRole:
		name = detail(e.Detail, map[string]string{
			"lost quorum": "quorum lost", "takeover made no": "takeover limit",
			"the transfer target did not": "transfer failed", "no majority voted": "split vote",
			"the leader's host refuses": "campaign after a refused connection",
		})
	case core.EventVoteRefused:
		switch {
		case strings.HasPrefix(e.Detail, "pre-vote while"):
			name = "pre-vote refused by a sticky node"
		case strings.Contains(e.Detail, " while "):
			name = "vote refused by a sticky node"
		case strings.Contains(e.Detail, "was given to"):
			name = "second vote refused"
		case strings.HasPrefix(e.Detail, "vote for old term"):
			name = "vote for an old term refused"
		case strings.Contains(e.Detail, "older configuration"):
			name = "older configuration refused"
		}
	default:
	}
	if name != "" {
		c.Count[name]++
	}
	if n.core.Status().Backoff >= 2 {
		c.Count["back-off doubled twice"]++
	}
}

func detail(d string, names map[string]string) string {
	for prefix, name := range names {
		if strings.HasPrefix(d, prefix) {
			return name
		}
	}
	return ""
}
