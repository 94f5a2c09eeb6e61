package health

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

const (
	// reportLasts is how long the report of a member counts. Members are asked every second.
	reportLasts = 5 * time.Second
	// recoveryLasts is how long a verdict mentions a recovery.
	recoveryLasts = 24 * time.Hour
)

// Fresh reports whether the report of a member is new enough to count.
func Fresh(m api.ClusterMember) bool {
	return m.HeardMs >= 0 && m.HeardMs <= reportLasts.Milliseconds()
}

// Voters is the count of the voters of a cluster.
type Voters struct {
	All, Quorum int
	// Silent do not answer. Empty answer, but have lost their data directories, and with those their votes.
	Silent, Empty []api.ClusterMember
	// Impaired answer, but report a problem for which they cannot be counted on.
	Impaired []api.ClusterMember
}

// CountVoters counts the voters of c.
func CountVoters(c *api.Cluster) Voters {
	v := Voters{Quorum: c.Quorum}
	formation := c.Height == 0 && c.Term <= 1 && c.Leader == "" // the reports may be older than the cluster
	for _, m := range c.Members {
		switch {
		case !m.Voter:
			continue
		case Fresh(m) && m.Empty && !formation:
			v.Empty = append(v.Empty, m)
		case !m.Alive:
			v.Silent = append(v.Silent, m)
		case Fresh(m) && impaired(c, m):
			v.Impaired = append(v.Impaired, m)
		}
		v.All++
	}
	return v
}

// disabling returns a problem for which a voter cannot be counted on for the next block.
func disabling(m api.ClusterMember) (api.Problem, bool) {
	return Find(m.Problems, api.ReasonFrozen, api.ReasonRemoved, api.ReasonReplaced, api.ReasonCodeMissing,
		api.ReasonDiskFull, api.ReasonDiskFailing, api.ReasonStuck, api.ReasonLargePackets, api.ReasonDamaged,
		api.ReasonProcessorKey)
}

// impaired reports whether a member has such a problem, or does not find the leader.
func impaired(c *api.Cluster, m api.ClusterMember) bool {
	_, disabled := disabling(m)
	_, waits := Find(m.Problems, api.ReasonNoLeader, api.ReasonNoMajority)
	return disabled || waits && c.Leader != "" && m.Leader == ""
}

// Alive returns the number of voters that answer and can vote.
func (v Voters) Alive() int { return v.All - len(v.Silent) - len(v.Empty) }

// Spare returns how many more voters may fail. It is negative if no majority answers.
func (v Voters) Spare() int {
	spare := v.Alive() - v.Quorum
	return max(spare-len(v.Impaired), min(spare, 0))
}

// String returns the count in words: "4 of 5 voters, 1 more may fail".
func (v Voters) String() string {
	switch spare := v.Spare(); {
	case spare < 0 && v.Alive() == 1:
		return fmt.Sprintf("1 of %d voters answers, %d are needed", v.All, v.Quorum)
	case spare < 0:
		return fmt.Sprintf("%d of %d voters answer, %d are needed", v.Alive(), v.All, v.Quorum)
	case v.Alive()-len(v.Impaired) < v.Quorum:
		return fmt.Sprintf("%d of %d voters answer, but no majority is healthy", v.Alive(), v.All)
	case spare == 0:
		return fmt.Sprintf("%d of %d voters, no more may fail", v.Alive()-len(v.Impaired), v.All)
	default:
		return fmt.Sprintf("%d of %d voters, %d more may fail", v.Alive()-len(v.Impaired), v.All, spare)
	}
}

// machines returns "3 of 5 machines, " if that differs from the count of the voters, and a machine is silent. The
// voters alone hide the machines that have lost their votes. A member that has left on request does not count.
func machines(c *api.Cluster) string {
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

// missing returns the sentences that name the missing voters, each with a full stop before it.
func (v Voters) missing() (text string) {
	if len(v.Silent) > 0 {
		text += ". Silent: " + names(v.Silent)
	}
	if len(v.Empty) > 0 {
		text += ". With an empty data directory: " + names(v.Empty)
	}
	if len(v.Impaired) > 0 {
		text += ". Not counted: " + names(v.Impaired)
	}
	return text
}

// leaderless returns the problem of a cluster without a leader. The text has only the cause.
func leaderless(c *api.Cluster) api.Problem {
	v := CountVoters(c)
	if v.Spare() < 0 {
		return NewProblem(api.ReasonNoMajority, "%s%v%s", machines(c), v, v.missing())
	}
	for _, m := range c.Members {
		if Fresh(m) && m.ID != c.Node && m.State == api.StateLeader && m.Term >= c.Term && c.LeaderlessMs > 1000 {
			return NewProblem(api.ReasonNoLeader, "%s leads, but its heartbeats do not arrive at %s%s",
				Name(m.ID, m.Addr), c.Node, v.missing())
		}
	}
	state := "an election is running"
	if slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == c.Node && m.Starting }) {
		state = "this node has just started, and asks the others whether its data directory is up to date"
	}
	return NewProblem(api.ReasonNoLeader, "%d of %d voters answer, %s%s", v.Alive(), v.All, state, v.missing())
}

// Judge returns the verdict on a cluster, as the node c.Node sees it.
func Judge(c *api.Cluster) api.Verdict {
	notes, problems := review(c)
	out := api.Verdict{Level: api.LevelCritical, Notes: notes}
	if head, p, found := outage(c, problems); found {
		out.Text = head + ": " + p.Text
		out.Next = p.Next
		out.Notes = slices.DeleteFunc(notes, func(note string) bool { return note == p.Text })
		return out
	}
	v := CountVoters(c)
	lost := slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool { return !m.Alive && !m.Held })
	switch {
	case lost:
		out.Next = "Start the silent node, or fix the network. If its machine is lost, and has no successor yet: " +
			"`baton member replace`."
	case len(problems) > 0:
		out.Next = problems[0].Next
	case len(v.Empty) == 0:
		out.Level = api.LevelOK
		out.Text = "OK: " + v.String()
		return out
	}
	out.Level = api.LevelWarning
	out.Text = "WARNING: " + machines(c) + v.String() + v.missing()
	return out
}

// outage returns why no transaction becomes final through the node c.Node. problems are those of all members.
func outage(c *api.Cluster, problems []api.Problem) (head string, p api.Problem, found bool) {
	heads := map[api.Reason]string{
		api.ReasonFrozen: "FROZEN", api.ReasonRemoved: "REMOVED", api.ReasonReplaced: "REPLACED",
		api.ReasonCutOff:    "CUT OFF",
		api.ReasonNoCluster: "NO CLUSTER", api.ReasonDiskFull: "NO SPACE", api.ReasonCodeMissing: "NO CODE",
		api.ReasonStalled: "STALLED", api.ReasonLargePackets: "STALLED",
		api.ReasonRecovering: "RECOVERING",
	}
	if p, found = Find(c.Problems, api.ReasonFrozen, api.ReasonRemoved, api.ReasonReplaced, api.ReasonCutOff); found {
		return heads[p.Reason], p, true
	}
	if c.ConfigVersion == 0 {
		if p, found = Find(c.Problems, api.ReasonNoCluster); !found {
			p = NewProblem(api.ReasonNoCluster, "this node has just started")
		}
		return heads[p.Reason], p, true
	}
	stalled, isStalled := Find(problems, api.ReasonStalled)
	if c.Leader == "" {
		p = leaderless(c)
		_, reported := Find(c.Problems, api.ReasonNoMajority)
		switch {
		case p.Reason == api.ReasonNoLeader:
			p = withCause(c, p, problems)
		case !reported && c.LeaderlessMs < (2*patience).Milliseconds():
			// The others are also silent to a node that was just removed, and it needs some seconds to notice that.
			p.Next = "Run this again in a few seconds, or on another machine."
		}
		return "NO LEADER for " + Length(time.Duration(c.LeaderlessMs)*time.Millisecond), p, true
	}
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == c.Leader && Fresh(m) })
	if i >= 0 {
		p, found = Find(c.Members[i].Problems, api.ReasonRecovering, api.ReasonDiskFull, api.ReasonCodeMissing)
		if found {
			return heads[p.Reason], about(c.Members[i], p), true
		}
	}
	return heads[stalled.Reason], withCause(c, stalled, problems), isStalled
}

// withCause gives a stall, or a wait for a leader, the next step for its cause if one of the problems explains it.
func withCause(c *api.Cluster, p api.Problem, problems []api.Problem) api.Problem {
	cause, found := Find(problems, api.ReasonLargePackets, api.ReasonOtherChain, api.ReasonCodeMissing,
		api.ReasonProcessorKey, api.ReasonDiskFailing, api.ReasonPeerLink)
	if found {
		p.Next = cause.Next
		return p
	}
	if holder, refuser, found := refusedBlock(c); found {
		p.Text += fmt.Sprintf(". %s has blocks up to %d that are not final, and %s gets other results",
			Name(holder.ID, holder.Addr), holder.Tip, Name(refuser.ID, refuser.Addr))
		p.Next = fmt.Sprintf("Start the silent nodes: a majority without %s drops such blocks. If there is no such "+
			"majority any more, run `baton recover start` on %[1]s. Then fix the application. See "+
			"APPLICATION-FAULTS.md.", holder.ID)
		return p
	}
	// A wrong clock stops the chain only before its first block.
	if cause, found := Find(problems, api.ReasonClock); found && c.Height == 0 {
		p.Next = cause.Next
	}
	return p
}

// refusedBlock returns a member with a block that is not final, and a voter that lacks the block and reports
// nondeterminism. No leader may drop such a block if it has come with the takeover (PROTOCOL R13).
func refusedBlock(c *api.Cluster) (holder, refuser api.ClusterMember, found bool) {
	for _, refuser = range c.Members {
		_, differs := Find(refuser.Problems, api.ReasonNondeterminism)
		if !differs || !refuser.Voter || !Fresh(refuser) {
			continue
		}
		for _, holder = range c.Members {
			if Fresh(holder) && holder.Tip > max(refuser.Tip, holder.Height) {
				return holder, refuser, true
			}
		}
	}
	return holder, refuser, false
}

// about returns a problem with the name of its node.
func about(m api.ClusterMember, p api.Problem) api.Problem {
	p.Text = Name(m.ID, m.Addr) + ": " + p.Text
	return p
}

// review returns the notes of a verdict, and the problems of all members, the most important one first.
func review(c *api.Cluster) (notes []string, problems []api.Problem) {
	all := c.Members
	if !slices.ContainsFunc(all, func(m api.ClusterMember) bool { return m.ID == c.Node }) {
		self := api.ClusterMember{ID: c.Node, Voter: true, NodeReport: api.NodeReport{Problems: c.Problems}}
		self.PendingRestart = c.PendingRestart
		all = append(slices.Clip(all), self) // a replica
	}
	var facts []string
	for _, m := range all {
		name := Name(m.ID, m.Addr)
		switch {
		case m.LeadsLast && m.Voter:
			facts = append(facts, name+` has "lead": "last": it leads only while no healthy node can`)
		case m.Voter || c.ConfigVersion == 0:
		case m.Held:
			facts = append(facts, name+" has left, and has no vote until `baton member promote`")
		case m.Alive:
			facts = append(facts, name+" is a learner")
		default:
			facts = append(facts, name+" is silent, and has no vote any more")
		}
		for _, p := range m.Problems {
			waits := slices.Contains([]api.Reason{
				api.ReasonNoLeader, api.ReasonNoMajority, api.ReasonNoCluster, api.ReasonCutOff, api.ReasonRemoved,
			}, p.Reason)
			switch {
			case !Fresh(m):
			case p.Reason == api.ReasonKilled: // mostly an operator's own doing, so it does not change the verdict
				facts = append(facts, about(m, p).Text)
			case !waits || c.Leader != "" && m.Leader == "":
				// Without a leader the verdict has the wait. With one, a member that has just found it waits no longer.
				problems = append(problems, about(m, p))
			}
		}
	}
	slices.SortStableFunc(problems, func(a, b api.Problem) int { return cmp.Compare(rank(a.Reason), rank(b.Reason)) })
	for _, p := range problems {
		notes = append(notes, p.Text)
	}
	facts = append(facts, pendingRestarts(all)...)
	for _, id := range c.Invited {
		facts = append(facts, id+" is invited, and has not joined yet")
	}
	if c.PausedUntil > 0 {
		facts = append(facts, "automatic changes of the members are paused until "+Date(c.PausedUntil))
	}
	if len(c.Disabled) > 0 {
		facts = append(facts, "these messages are disabled until `baton message enable` or the next version: "+
			strings.Join(c.Disabled, ", "))
	}
	if c.RecoveredAt > 0 && c.Time-c.RecoveredAt < recoveryLasts.Milliseconds() {
		facts = append(facts, "a recovery formed this cluster at "+Date(c.RecoveredAt)+
			"; `baton history` shows which blocks it kept")
	}
	if text := BackupText(c); text != "" {
		facts = append(facts, text)
	}
	return append(notes, facts...), problems
}

// pendingRestarts returns a note for each member that needs a restart. These notes do not change the verdict, because
// every rolling change passes through that state.
func pendingRestarts(members []api.ClusterMember) (notes []string) {
	for _, m := range members {
		if Fresh(m) && len(m.PendingRestart) > 0 {
			notes = append(notes, Name(m.ID, m.Addr)+" needs a restart: "+strings.Join(m.PendingRestart, ", "))
		}
	}
	return notes
}

// BackupText describes the newest backup that a member knows of, and what the loss of all machines would cost. It
// returns "" if there is no backup.
func BackupText(c *api.Cluster) string {
	var newest api.Backup
	for _, m := range c.Members {
		if m.Backup.Time > newest.Time {
			newest = m.Backup
		}
	}
	if newest.Time == 0 {
		return ""
	}
	age := time.Duration(max(c.Time-newest.Time, 0)) * time.Millisecond
	return fmt.Sprintf("the newest backup is %s old, and has %v; later blocks at risk: %d", Length(age), newest,
		max(c.Height, newest.Height)-newest.Height)
}

// HealthyVoter returns nil if the cluster has a leader, and the member id is a voter that has caught up and can store
// the next block. It ignores the other members, and warnings that do not affect the vote, such as a failed backup.
func HealthyVoter(c *api.Cluster, id string) error {
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == id })
	switch {
	case c.Leader == "":
		verdict := Judge(c)
		return fmt.Errorf("%s. %s", verdict.Text, verdict.Next)
	case i < 0:
		return fmt.Errorf("it is not a member; the members are %s", names(c.Members))
	case c.Members[i].Held:
		return errors.New("it has left, and has no vote until `baton member promote`")
	}
	if why := unfit(c.Members[i]); why != "" {
		return errors.New("it " + why)
	}
	if !c.Members[i].Voter {
		return errors.New("it is still a learner")
	}
	return nil
}

// MayStop returns nil if the chain is no worse off while the member id is stopped. The error names the voters that are
// missing for that. c should be the answer about api.TopicCluster.
//
// Some problems of another voter do not count if the member has them too. Equal machines fail together, and the remedy
// often needs a restart of one after the other. A voter that does not answer always counts. So does a failing disk or
// network, because one of two such nodes may still acknowledge blocks while the other one does not.
func MayStop(c *api.Cluster, id string) error {
	return mayLose(c, id, c.Quorum, api.ReasonDiskFull, api.ReasonCodeMissing, api.ReasonProcessorKey,
		api.ReasonDamaged, api.ReasonStuck)
}

// MayLoseData is MayStop for a member that does not return with its data directory. The others must then commit
// without it before it can vote again, so their problems count. Only damage is excused: if several nodes are damaged,
// each has to begin again while the others work.
func MayLoseData(c *api.Cluster, id string) error { return mayLose(c, id, c.Quorum, api.ReasonDamaged) }

// MayRemove is MayLoseData for a member that gives up its vote, which can make the majority smaller.
func MayRemove(c *api.Cluster, id string) error {
	return mayLose(c, id, (CountVoters(c).All-1)/2+1, api.ReasonDamaged)
}

// MayLoseBlocks returns an error if a member has last reported old blocks that no living member has, and that another
// one wants to keep. Blocks that are on no machine, as after a restore from a state, are no reason to wait.
func MayLoseBlocks(c *api.Cluster, id string) error {
	var own block.Height
	var bases, wanted []block.Height // of the others
	for _, m := range c.Members {
		switch {
		case m.ID == id:
			own = m.Base
		case m.Alive && m.Base > 0: // a silent member may never return
			bases = append(bases, m.Base)
			wanted = append(wanted, m.RetainsFrom)
		}
	}
	if own == 0 || len(bases) == 0 {
		return nil
	}
	// The others go on pruning after a member has died, so its last base soon is the lowest one in any case.
	from := max(own, slices.Min(wanted))
	if below := slices.Min(bases); from < below {
		return fmt.Errorf("only %s has the blocks %d to %d: let it run until another member has fetched them", id,
			from, below-1)
	}
	return nil
}

// mayLose returns nil if a quorum of voters works without the member id. A problem with an excusable reason does not
// count against a voter if that member has it too.
func mayLose(c *api.Cluster, id string, quorum int, excusable ...api.Reason) error {
	i := slices.IndexFunc(c.Members, func(m api.ClusterMember) bool { return m.ID == id })
	switch {
	case i < 0:
		return fmt.Errorf("%.64q is no member; the members are %s", id, names(c.Members))
	case c.ConfigVersion == 0 && c.Node != id:
		return fmt.Errorf("%s is in no cluster yet, and cannot judge that: ask a member", c.Node)
	case !c.Members[i].Voter:
		return nil
	case c.Leader == "":
		return fmt.Errorf("the cluster has no leader: %s", leaderless(c).Text)
	}
	shared := func(p api.Problem) bool {
		_, found := Find(c.Members[i].Problems, p.Reason)
		return found && slices.Contains(excusable, p.Reason)
	}
	working, missing := 0, ""
	for _, m := range c.Members {
		if !m.Voter || m.ID == id {
			continue
		}
		// These problems also keep a node from being ready, and no wait ends that.
		if p, found := Find(m.Problems, api.ReasonCodeMissing, api.ReasonStuck); found && shared(p) {
			m.Ready = true
			m.Syncing = false
		}
		m.Problems = slices.DeleteFunc(slices.Clone(m.Problems), shared)
		if why := cmp.Or(unfit(m), unlinked(c, m, id)); why != "" {
			missing += "; " + Name(m.ID, m.Addr) + " " + why
		} else {
			working++
		}
	}
	if working < quorum {
		return fmt.Errorf("working voters without it: %d, needed: %d%s", working, quorum, missing)
	}
	return nil
}

// unlinked returns which voter besides stopped cannot send blocks to m, "" if all can. That voter may lead next.
func unlinked(c *api.Cluster, m api.ClusterMember, stopped string) string {
	for _, from := range c.Members {
		p, found := Find(from.Problems, api.ReasonPeerLink)
		if found && from.Voter && from.ID != stopped && Fresh(from) && strings.Contains(p.Text, Name(m.ID, m.Addr)) {
			return "has no peer link from " + from.ID
		}
	}
	return ""
}

// unfit returns why a voter cannot be counted on for the next block, "" if it can.
func unfit(m api.ClusterMember) string {
	if !m.Alive || !Fresh(m) {
		return "does not answer"
	}
	if p, found := disabling(m); found {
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
	}
	return ""
}
