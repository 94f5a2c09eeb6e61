package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
)

const (
	// reportTTL is how long a member's health report remains valid. Members are polled every second.
	reportTTL = 5 * time.Second
	// recoveryNoteTTL is how long after a recovery the verdict's notes still mention it.
	recoveryNoteTTL = 24 * time.Hour
)

// HasFreshReport reports whether a member's last health report is recent enough to rely on.
func HasFreshReport(m api.ClusterMember) bool {
	return m.ReportAgeMs >= 0 && m.ReportAgeMs <= reportTTL.Milliseconds()
}

// Voters summarizes how many of a cluster's voters are available, and which are not.
type Voters struct {
	All, Quorum int
	// Silent voters do not respond. Empty voters respond, but cannot vote because they have lost their data
	// directories.
	Silent, Empty []api.ClusterMember
	// Impaired voters respond, but report a problem that may keep them from acknowledging the next block.
	Impaired []api.ClusterMember
}

// CountVoters counts the voters of c, and classifies those that are unavailable.
func CountVoters(c *api.Cluster) Voters {
	v := Voters{Quorum: c.Quorum}
	// just after bootstrap, a voter's last report may still say that it is empty
	formation := c.Height == 0 && c.Term <= 1 && c.Leader == ""
	for _, m := range c.Members {
		switch {
		case !m.Voter:
			continue
		case HasFreshReport(m) && m.Empty && !formation:
			v.Empty = append(v.Empty, m)
		case !m.Alive:
			v.Silent = append(v.Silent, m)
		case HasFreshReport(m) && isImpaired(c, m):
			v.Impaired = append(v.Impaired, m)
		}
		v.All++
	}
	return v
}

// disablingProblem returns the first of m's problems that may keep it from acknowledging the next block, if there is
// one.
func disablingProblem(m api.ClusterMember) (api.Problem, bool) {
	return FindProblem(m.Problems, api.ReasonUnresponsive, api.ReasonRemoved, api.ReasonReplaced, api.ReasonCodeMissing,
		api.ReasonDiskFull, api.ReasonDiskFailing, api.ReasonSyncStalled, api.ReasonLargePackets, api.ReasonCorrupt,
		api.ReasonProcessorKey)
}

// isImpaired reports whether a member has a disabling problem, or cannot reach the leader although there is one.
func isImpaired(c *api.Cluster, m api.ClusterMember) bool {
	_, disabled := disablingProblem(m)
	_, waits := FindProblem(m.Problems, api.ReasonNoLeader, api.ReasonNoMajority)
	return disabled || waits && c.Leader != "" && m.Leader == ""
}

// Alive returns the number of voters that respond and are able to vote.
func (v Voters) Alive() int { return v.All - len(v.Silent) - len(v.Empty) }

// FaultTolerance returns how many more voters can fail before the cluster loses its majority. It is negative if fewer
// than a majority respond.
func (v Voters) FaultTolerance() int {
	spare := v.Alive() - v.Quorum
	return max(spare-len(v.Impaired), min(spare, 0))
}

// String describes the count for an operator, for example "4 of 5 voters, 1 more may fail".
func (v Voters) String() string {
	switch spare := v.FaultTolerance(); {
	case spare < 0 && v.Alive() == 1:
		return fmt.Sprintf("1 of %d voters responding, %d needed", v.All, v.Quorum)
	case spare < 0:
		return fmt.Sprintf("%d of %d voters responding, %d needed", v.Alive(), v.All, v.Quorum)
	case v.Alive()-len(v.Impaired) < v.Quorum:
		return fmt.Sprintf("%d of %d voters responding, but fewer than a majority are healthy", v.Alive(), v.All)
	case spare == 0:
		return fmt.Sprintf("%d of %d voters, no more may fail", v.Alive()-len(v.Impaired), v.All)
	default:
		return fmt.Sprintf("%d of %d voters, %d more may fail", v.Alive()-len(v.Impaired), v.All, spare)
	}
}

// formatMachineCount returns a prefix for the verdict such as "3 of 5 machines, " if a machine is not responding and
// some members are not voters. Otherwise it returns "". The voter count alone would hide failed machines that have
// already been demoted. Members that have left on request are not counted.
func formatMachineCount(c *api.Cluster) string {
	all, alive := 0, 0
	for _, m := range c.Members {
		if m.Held {
			continue
		}
		all++
		if m.Alive {
			alive++
		}
	}
	if alive == all || all == CountVoters(c).All {
		return ""
	}
	return fmt.Sprintf("%d of %d machines, ", alive, all)
}

// describeMissing returns sentences that list the unavailable voters. Each starts with ". ", so that the result can be
// appended to another message.
func (v Voters) describeMissing() (text string) {
	if len(v.Silent) > 0 {
		text += ". Not responding: " + formatMembers(v.Silent)
	}
	if len(v.Empty) > 0 {
		text += ". With an empty data directory: " + formatMembers(v.Empty)
	}
	if len(v.Impaired) > 0 {
		text += ". Not counted: " + formatMembers(v.Impaired)
	}
	return text
}

// leaderlessProblem returns a problem that explains why the cluster has no leader. Its text states only the cause; the
// caller adds a prefix such as "NO LEADER".
func leaderlessProblem(c *api.Cluster) api.Problem {
	v := CountVoters(c)
	if v.FaultTolerance() < 0 {
		return NewProblem(api.ReasonNoMajority, "%s%v%s", formatMachineCount(c), v, v.describeMissing())
	}
	for _, m := range c.Members {
		if HasFreshReport(m) && m.ID != c.Node && m.State == api.StateLeader && m.Term >= c.Term &&
			c.LeaderlessMs > 1000 {
			return NewProblem(api.ReasonNoLeader, "%s is the leader, but its heartbeats do not reach %s%s",
				FormatMember(m.ID, m.Addr), c.Node, v.describeMissing())
		}
	}
	state := "an election is in progress"
	if slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == c.Node && m.Starting }) {
		state = "this node has just started, and is checking with its peers whether its data directory is up to date"
	}
	return NewProblem(api.ReasonNoLeader, "%d of %d voters responding, %s%s", v.Alive(), v.All, state,
		v.describeMissing())
}

// Evaluate returns the verdict on the cluster's health, from the point of view of node c.Node.
func Evaluate(c *api.Cluster) api.Verdict {
	notes, problems := collectFindings(c)
	out := api.Verdict{Level: api.LevelCritical, Notes: notes}
	if head, p, found := findOutage(c, problems); found {
		out.Text = head + ": " + p.Text
		out.Next = p.Next
		out.Notes = slices.DeleteFunc(notes, func(note string) bool { return note == p.Text })
		return out
	}
	v := CountVoters(c)
	lost := slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool { return !m.Alive && !m.Held })
	switch {
	case lost:
		out.Next = "Start the unresponsive node, or fix the network. If its machine is lost and has not been " +
			"replaced yet, run `baton member replace`."
	case len(problems) > 0:
		out.Next = problems[0].Next
	case len(v.Empty) == 0:
		out.Level = api.LevelOK
		out.Text = "OK: " + v.String()
		out.Next = reportedHistoryLoss(c).Next
		return out
	}
	out.Level = api.LevelWarning
	out.Text = "WARNING: " + formatMachineCount(c) + v.String() + v.describeMissing()
	return out
}

// findOutage reports whether transactions sent to node c.Node cannot become final. If so, it returns the verdict's
// heading, such as "STALLED", and the problem responsible. problems contains the problems of all members.
func findOutage(c *api.Cluster, problems []api.Problem) (head string, p api.Problem, found bool) {
	heads := map[api.Reason]string{
		api.ReasonUnresponsive: "FROZEN", api.ReasonRemoved: "REMOVED", api.ReasonReplaced: "REPLACED",
		api.ReasonIsolated:  "CUT OFF",
		api.ReasonNoCluster: "NO CLUSTER", api.ReasonDiskFull: "NO SPACE", api.ReasonCodeMissing: "NO CODE",
		api.ReasonCommitStalled: "STALLED", api.ReasonLargePackets: "STALLED",
		api.ReasonRecovering: "RECOVERING",
	}
	p, found = FindProblem(c.Problems, api.ReasonUnresponsive, api.ReasonRemoved, api.ReasonReplaced,
		api.ReasonIsolated)
	if found {
		return heads[p.Reason], p, true
	}
	if c.ConfigVersion == 0 {
		if p, found = FindProblem(c.Problems, api.ReasonNoCluster); !found {
			p = NewProblem(api.ReasonNoCluster, "this node has just started")
		}
		return heads[p.Reason], p, true
	}
	stalled, isStalled := FindProblem(problems, api.ReasonCommitStalled)
	if c.Leader == "" {
		p = leaderlessProblem(c)
		_, reported := FindProblem(c.Problems, api.ReasonNoMajority)
		switch {
		case p.Reason == api.ReasonNoLeader:
			p = withCause(c, p, problems)
		case !reported && c.LeaderlessMs < (2*gracePeriod).Milliseconds():
			// A node that has just been removed also gets no responses from the others, and takes a few seconds to
			// find out why. Avoid suggesting a recovery until then.
			p.Next = "Run this again in a few seconds, or on another machine."
		}
		return "NO LEADER for " + FormatDuration(time.Duration(c.LeaderlessMs)*time.Millisecond), p, true
	}
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == c.Leader && HasFreshReport(m) })
	if i >= 0 {
		p, found = FindProblem(c.Members[i].Problems, api.ReasonRecovering, api.ReasonDiskFull, api.ReasonCodeMissing)
		if found {
			return heads[p.Reason], withMemberPrefix(c.Members[i], p), true
		}
	}
	return heads[stalled.Reason], withCause(c, stalled, problems), isStalled
}

// withCause takes p, which reports a stall or a missing leader, and replaces its advice with the advice for the
// underlying cause, if one of the other problems explains it.
func withCause(c *api.Cluster, p api.Problem, problems []api.Problem) api.Problem {
	cause, found := FindProblem(problems, api.ReasonLargePackets, api.ReasonChainMismatch, api.ReasonMigration,
		api.ReasonCodeMissing, api.ReasonProcessorKey, api.ReasonDiskFailing, api.ReasonPeerLink)
	if found {
		p.Next = cause.Next
		return p
	}
	if holder, refuser, found := findRefusedBlock(c); found {
		p.Text += fmt.Sprintf(". %s has blocks up to %d that are not final, and %s computes different results for them",
			FormatMember(holder.ID, holder.Addr), holder.Tip, FormatMember(refuser.ID, refuser.Addr))
		p.Next = fmt.Sprintf("Start the unresponsive nodes: a majority that excludes %s will discard those blocks. "+
			"If no such majority remains, run `baton recover start` on %[1]s. Then fix the application. See "+
			"APPLICATION-FAULTS.md.", holder.ID)
		return p
	}
	// A wrong clock can stall the chain only before the first block has been built.
	if cause, found := FindProblem(problems, api.ReasonClock); found && c.Height == 0 {
		p.Next = cause.Next
	}
	return p
}

// findRefusedBlock looks for a member that holds a non-final block, and a voter that lacks that block and reports
// nondeterminism. This can stall the chain, because a leader must never drop a block that it adopted during its
// takeover (PROTOCOL R13).
func findRefusedBlock(c *api.Cluster) (holder, refuser api.ClusterMember, found bool) {
	for _, refuser = range c.Members {
		_, differs := FindProblem(refuser.Problems, api.ReasonNondeterminism)
		if !differs || !refuser.Voter || !HasFreshReport(refuser) {
			continue
		}
		for _, holder = range c.Members {
			if HasFreshReport(holder) && holder.Tip > max(refuser.Tip, holder.Height) {
				return holder, refuser, true
			}
		}
	}
	return holder, refuser, false
}

// withMemberPrefix returns p with its text prefixed by the ID and address of member m.
func withMemberPrefix(m api.ClusterMember, p api.Problem) api.Problem {
	p.Text = FormatMember(m.ID, m.Addr) + ": " + p.Text
	return p
}

// collectFindings returns the notes to print below a verdict, and the problems of all members, most important first.
func collectFindings(c *api.Cluster) (notes []string, problems []api.Problem) {
	all := c.Members
	if !slices.ContainsFunc(all, func(m api.ClusterMember) bool { return m.ID == c.Node }) {
		self := api.ClusterMember{ID: c.Node, Voter: true, NodeReport: api.NodeReport{Problems: c.Problems}}
		self.PendingRestart = c.PendingRestart
		self.StoredHistory = c.History
		all = append(slices.Clip(all), self) // c.Node is not a member, as is the case for a replica
	}
	var facts []string
	for _, m := range all {
		name := FormatMember(m.ID, m.Addr)
		switch {
		case m.LeadsLast && m.Voter:
			facts = append(facts, name+` has "lead": "last": it leads only while no healthy node can`)
		case m.Voter || c.ConfigVersion == 0:
		case m.Held:
			facts = append(facts, name+" has left, and cannot vote until you run `baton member promote`")
		case m.Alive:
			facts = append(facts, name+" is a learner")
		default:
			facts = append(facts, name+" is not responding, and is no longer a voter")
		}
		for _, p := range m.Problems {
			waits := slices.Contains([]api.Reason{
				api.ReasonNoLeader, api.ReasonNoMajority, api.ReasonNoCluster, api.ReasonIsolated, api.ReasonRemoved,
			}, p.Reason)
			switch {
			case !HasFreshReport(m):
			case p.Reason == api.ReasonHistoryMissing: // all members report it, so it is added only once below
			case p.Reason == api.ReasonKilled: // usually the operator's doing, so it does not affect the verdict
				facts = append(facts, withMemberPrefix(m, p).Text)
			case !waits || c.Leader != "" && m.Leader == "":
				// Include a member's wait for a leader only if there is a leader that the member has not found. If
				// there is no leader, the verdict itself says so, and if the member has found it, the wait is over.
				problems = append(problems, withMemberPrefix(m, p))
			}
		}
	}
	slices.SortStableFunc(problems, func(a, b api.Problem) int {
		return cmp.Compare(reasonRank(a.Reason), reasonRank(b.Reason))
	})
	for _, p := range problems {
		notes = append(notes, p.Text)
	}
	if p := reportedHistoryLoss(c); p.Text != "" {
		notes = append(notes, p.Text)
	}
	facts = append(facts, backfillNotes(c, all)...)
	facts = append(facts, pruningNotes(all)...)
	facts = append(facts, pendingRestarts(all)...)
	for _, id := range c.Invited {
		facts = append(facts, id+" is invited, but has not joined yet")
	}
	if c.PausedUntil > 0 {
		facts = append(facts, "automatic membership changes are paused until "+FormatTime(c.PausedUntil))
	}
	if len(c.Disabled) > 0 {
		facts = append(facts, "these messages are disabled until `baton message enable` or the next version: "+
			strings.Join(c.Disabled, ", "))
	}
	if c.RecoveredAt > 0 && c.Time-c.RecoveredAt < recoveryNoteTTL.Milliseconds() {
		facts = append(facts, "a recovery formed this cluster at "+FormatTime(c.RecoveredAt)+
			"; `baton history` shows which blocks it kept")
	}
	if text := DescribeBackup(c); text != "" {
		facts = append(facts, text)
	}
	return append(notes, facts...), problems
}

// reportedHistoryLoss returns the first member's report of missing history, or the zero value if there is none. It does
// not change the verdict's level: scripts wait for OK between their steps, and a restore imports the old blocks only
// then.
func reportedHistoryLoss(c *api.Cluster) api.Problem {
	for _, m := range c.Members {
		if p, found := FindProblem(m.Problems, api.ReasonHistoryMissing); found && HasFreshReport(m) {
			return p
		}
	}
	return api.Problem{}
}

// pendingRestarts returns a note for each member that needs a restart. These notes do not change the verdict, because
// every rolling change passes through that state.
func pendingRestarts(members []api.ClusterMember) (notes []string) {
	for _, m := range members {
		if HasFreshReport(m) && len(m.PendingRestart) > 0 {
			notes = append(notes, FormatMember(m.ID, m.Addr)+" needs a restart: "+strings.Join(m.PendingRestart, ", "))
		}
	}
	return notes
}

// DescribeBackup describes the latest backup known to any member, and how many blocks would be lost if all machines
// failed now. It returns "" if there is no backup.
func DescribeBackup(c *api.Cluster) string {
	var latest api.Backup
	for _, m := range c.Members {
		if m.Backup.Time > latest.Time || m.Backup.Time == latest.Time && m.Backup.To > latest.To {
			latest = m.Backup
		}
	}
	if latest.Time == 0 {
		return ""
	}
	age := time.Duration(max(c.Time-latest.Time, 0)) * time.Millisecond
	return fmt.Sprintf("the latest backup is %s old, ends at block %d, and contains %v; later blocks at risk: %d",
		FormatDuration(age), latest.To, latest, max(c.Height, latest.To)-latest.To)
}

// CheckVoter returns nil if the cluster has a leader, and the member id is a voter that has caught up and can store
// the next block. It ignores the other members, and warnings that do not affect the vote, such as a failed backup.
func CheckVoter(c *api.Cluster, id string) error {
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == id })
	switch {
	case c.Leader == "":
		verdict := Evaluate(c)
		return fmt.Errorf("%s. %s", verdict.Text, verdict.Next)
	case i < 0:
		return fmt.Errorf("the node is not a member; the members are %s", formatMembers(c.Members))
	case c.Members[i].Held:
		return errors.New("the node has left, and cannot vote until you run `baton member promote`")
	}
	if reason := unfitReason(c, c.Members[i]); reason != "" {
		return errors.New("it " + reason)
	}
	if !c.Members[i].Voter {
		return errors.New("the node is still a learner")
	}
	return nil
}

// CheckStop returns nil if member id can be stopped without making the chain less available, and if its disks would let
// it start again. Otherwise the error lists the voters that are unavailable, or describes the disk's problem.
// c should be the response for adminapi.TopicCluster.
//
// Some problems on another voter are ignored if member id has them too. Identical machines fail together, and the fix
// often requires a rolling restart. An unresponsive voter is never ignored. Neither is a failing disk or network,
// because of two such nodes, one may still be acknowledging blocks while the other is not.
func CheckStop(c *api.Cluster, id string) error {
	return cmp.Or(checkRestart(c, id), checkQuorumWithout(c, id, c.Quorum, api.ReasonDiskFull, api.ReasonCodeMissing,
		api.ReasonProcessorKey, api.ReasonCorrupt, api.ReasonSyncStalled))
}

// restartBytes is the free space that a start may need to flush the database's log. It is less than the default
// reserve, so a node whose own chain has filled the disk can still be restarted with a shorter retention period.
const restartBytes = 48 << 20

// checkRestart returns an error if member id is running, but reports a disk problem that may keep it from starting.
func checkRestart(c *api.Cluster, id string) error {
	for _, m := range c.Members {
		if m.ID != id || !m.Alive || !HasFreshReport(m) {
			continue
		}
		_, full := FindProblem(m.Problems, api.ReasonDiskFull, api.ReasonDiskLow)
		if full && m.FreeBytes < restartBytes {
			return fmt.Errorf("the node might fail to restart, because its data disk has %d MiB free and startup "+
				"needs up to %d MiB: free some space first", m.FreeBytes>>20, restartBytes>>20)
		}
		// A damaged node must stop to be repaired, and its test writes also fail if its directory was deleted.
		_, corrupt := FindProblem(m.Problems, api.ReasonCorrupt)
		if p, failing := FindProblem(m.Problems, api.ReasonDiskFailing); failing && !corrupt {
			return fmt.Errorf("the node might fail to restart: %s", p.Text)
		}
	}
	return nil
}

// CheckWipe is like CheckStop, but for a member that will come back without its data directory. The other voters must
// commit without it before it can vote again, so their problems count even if the member shares them. The only
// exception is corrupt data: if several nodes are corrupt, each must be reinitialized in turn while the others keep
// running.
func CheckWipe(c *api.Cluster, id string) error {
	return checkQuorumWithout(c, id, c.Quorum, api.ReasonCorrupt)
}

// CheckRemove is like CheckWipe, but for a member that stops being a voter, which can reduce the size of the majority.
func CheckRemove(c *api.Cluster, id string) error {
	return checkQuorumWithout(c, id, (CountVoters(c).All-1)/2+1, api.ReasonCorrupt)
}

// checkQuorumWithout returns nil if at least quorum voters would still be working without member id. A problem whose
// reason is listed in excusable does not count against a voter if member id has the same problem.
func checkQuorumWithout(c *api.Cluster, id string, quorum int, excusable ...api.Reason) error {
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == id })
	switch {
	case i < 0:
		return fmt.Errorf("%.64q is not a member; the members are %s", id, formatMembers(c.Members))
	case c.ConfigVersion == 0 && c.Node != id:
		return fmt.Errorf("%s has not joined a cluster yet: run the command on a member",
			c.Node)
	case !c.Members[i].Voter:
		return nil
	case c.Leader == "":
		return fmt.Errorf("the cluster has no leader: %s", leaderlessProblem(c).Text)
	}
	shared := func(p api.Problem) bool {
		_, found := FindProblem(c.Members[i].Problems, p.Reason)
		return found && slices.Contains(excusable, p.Reason)
	}
	working, missing := 0, ""
	for _, m := range c.Members {
		if !m.Voter || m.ID == id {
			continue
		}
		// These problems also keep a node from becoming ready, and waiting does not help. If we ignore the problem, we
		// must ignore the lack of readiness too.
		if p, found := FindProblem(m.Problems, api.ReasonCodeMissing, api.ReasonSyncStalled); found && shared(p) {
			m.Ready = true
			m.Syncing = false
		}
		m.Problems = slices.DeleteFunc(slices.Clone(m.Problems), shared)
		if reason := cmp.Or(unfitReason(c, m), unreachableReason(c, m, id)); reason != "" {
			missing += "; " + FormatMember(m.ID, m.Addr) + " " + reason
		} else {
			working++
		}
	}
	if working < quorum {
		return fmt.Errorf("too few healthy voters would remain (%d, need %d)%s", working, quorum, missing)
	}
	return nil
}

// unreachableReason checks that every voter other than stopped can send blocks to m, since any of them may become the
// next leader. It returns a description of the first broken link, or "" if there is none.
func unreachableReason(c *api.Cluster, m api.ClusterMember, stopped string) string {
	for _, from := range c.Members {
		p, found := FindProblem(from.Problems, api.ReasonPeerLink)
		if found && from.Voter && from.ID != stopped && HasFreshReport(from) &&
			strings.Contains(p.Text, FormatMember(m.ID, m.Addr)) {
			return "has no peer link from " + from.ID
		}
	}
	return ""
}

// unfitReason returns the reason why a voter cannot be relied on to acknowledge the next block, or "" if it can.
func unfitReason(c *api.Cluster, m api.ClusterMember) string {
	if !m.Alive || !HasFreshReport(m) {
		return "does not respond"
	}
	if p, found := disablingProblem(m); found {
		return "reports: " + p.Text
	}
	switch {
	case m.Empty:
		return "has an empty data directory"
	case m.Stopping:
		return "is stopping"
	case m.Starting:
		return "has just started"
	case !m.Ready || m.Syncing:
		return "has not caught up"
	case hasStaleConfig(c, m):
		// The leader reports a new configuration at once, but sends it only after its own fsync (PROTOCOL R14). If the
		// leader stops in between, the others hold their election with the previous voters, who may lack a majority.
		return "has not received the latest cluster configuration"
	}
	return ""
}

// hasStaleConfig reports whether m uses an older configuration than the node that produced c. It takes that node's
// version from its report, which includes the term and is never older than the list of members in c.
func hasStaleConfig(c *api.Cluster, m api.ClusterMember) bool {
	return slices.ContainsFunc(c.Members, func(self api.ClusterMember) bool {
		order := cmp.Or(cmp.Compare(m.ConfigTerm, self.ConfigTerm), cmp.Compare(m.ConfigVersion, self.ConfigVersion))
		return self.ID == c.Node && order < 0
	})
}
