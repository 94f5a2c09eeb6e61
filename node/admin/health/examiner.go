package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// stepDownsAlarm is how many leaderships in a row must end without a commit until that is a problem.
const stepDownsAlarm = 2

// backlogAlarm is how long scheduled messages may follow each other without a pause until that is a problem.
const backlogAlarm = 5 * time.Second

// Facts are the state of a processor at one moment.
type Facts struct {
	// Cluster has the processor's own report among the members, unless it was removed.
	Cluster *api.Cluster
	// Tip is the height of its newest block, final or not, and LeaderHeight the final height of its leader.
	Tip, LeaderHeight block.Height
	// LoopAge is the time since the owner loop ran.
	LoopAge time.Duration
	// OldestWait is how long the oldest transaction of its clients has been waiting.
	OldestWait time.Duration
	// Sync is set during the transfer of a state.
	Sync *api.SyncStatus
	// Syncing is true while it is far behind its leader.
	Syncing bool
	// Replaced is true if the cluster has another data directory under its id.
	Replaced bool
	// NoCode is true while it cannot execute the next block, which is a problem of its own.
	NoCode bool
	// Backlog is that of its newest final state, see chain.State.Backlog.
	Backlog string
	// Postponed is that of the same state.
	Postponed chain.Postponed
	// StepDowns counts the leaderships that it has given up for lack of a commit since its start.
	StepDowns uint64
	// InitialMembers are the ids of the nodes that form the cluster. NoBootstrap is why this node forms none, or "".
	InitialMembers []string
	NoBootstrap    string
	// AwaitedVoters is the number of voters for which a recovered cluster waits, or 0.
	AwaitedVoters int
	// Stranger names a node with a leader that is not in the config, and RemovedBy a node that has removed this one.
	Stranger, RemovedBy string
	Links               map[string]Link // by id
}

// Death describes how a process of a node has ended without announcing it.
type Death struct {
	Time time.Time
	// Cause is the first line of its panic, or else its exit status or signal.
	Cause string
	// Killed means that a signal has ended it.
	Killed bool
}

// Problem returns the problem that the next process reports.
func (d Death) Problem() api.Problem {
	reason := api.ReasonCrashed
	if d.Killed {
		reason = api.ReasonKilled
	}
	return NewProblem(reason, "its process died at %s, and was restarted: %s", Date(d.Time.UnixMilli()), d.Cause)
}

// Link is the state of the connections to another member.
type Link struct {
	Connected bool // the peer link
	// KeyRefused is set if the member has refused the key of this node, and Failure has the last error of the link.
	KeyRefused bool
	Failure    string
	// OtherKey is set if the node at the address of the member has another key than this node knows for it.
	OtherKey bool
	// NameUnresolved is set if Failure is that of the look-up of its host name.
	NameUnresolved bool
	// DatagramsLost is set if its messages arrive only over TCP, and LargeLost if only small packets pass.
	DatagramsLost, LargeLost bool
}

// Examiner finds the problems of a processor that show in its work: waits, stalls and faults of the network. It is for
// one goroutine.
type Examiner struct {
	// ElectionTimeout is the shortest one. All limits grow with it.
	ElectionTimeout time.Duration

	height    block.Height
	stepDowns uint64               // Facts.StepDowns when the height changed
	stepDown  time.Time            // when that count last grew
	counted   uint64               // Facts.StepDowns then
	since     map[string]time.Time // of each condition that holds
}

// Frozen returns a problem if the owner loop has not run for too long. The node's view of the cluster is old then.
func Frozen(loopAge, electionTimeout time.Duration) (api.Problem, bool) {
	if loopAge <= max(time.Second, 2*electionTimeout) {
		return api.Problem{}, false
	}
	return NewProblem(api.ReasonFrozen, "the owner loop has not run for %s", Length(loopAge)), true
}

// held reports whether a condition has held in all calls for at least d.
func (e *Examiner) held(name string, holds bool, d time.Duration, now time.Time) bool {
	if !holds {
		delete(e.since, name)
		return false
	}
	if e.since == nil {
		e.since = map[string]time.Time{}
	}
	if e.since[name].IsZero() {
		e.since[name] = now
	}
	return now.Sub(e.since[name]) >= d
}

// Examine returns the problems. Call it about twice a second.
func (e *Examiner) Examine(f *Facts, now time.Time) []api.Problem {
	if p, frozen := Frozen(f.LoopAge, e.ElectionTimeout); frozen {
		clear(e.since)
		return []api.Problem{p}
	}
	problems := e.network(f, now)
	if e.held("backlog", f.Backlog != "" && f.Cluster.Leader == f.Cluster.Node, backlogAlarm, now) {
		problems = append(problems, NewProblem(api.ReasonScheduled,
			"scheduled messages %s are due without a pause: one schedules itself at once, or very many were due",
			f.Backlog))
	}
	if f.Postponed.Count > 0 && f.Cluster.Leader == f.Cluster.Node {
		problems = append(problems, postponed(f.Postponed))
	}
	if f.AwaitedVoters > 0 {
		problems = append(problems, recovering(f.Cluster, f.AwaitedVoters))
	}
	if p, waits := e.wait(f, now); waits {
		problems = append(problems, p)
	}
	return append(problems, e.progress(f, now)...)
}

// postponed returns the problem of scheduled messages that wait for another attempt.
func postponed(p chain.Postponed) api.Problem {
	count := strconv.Itoa(p.Count)
	if p.More {
		count = "more than " + count
	}
	problem := NewProblem(api.ReasonScheduled, "postponed scheduled messages: %s, such as %s until %s: %.320q", count,
		cmp.Or(p.Type, "a step of the migration"), Date(p.UntilMs), p.Reason)
	problem.Next = "If the reason does not pass by itself, release a version that executes the message, or ends it " +
		"with chain.Reject. A new version tries all of them at once."
	if p.Type == "" {
		problem.Next = "If the reason does not pass by itself, release a version that corrects the conversion or the " +
			"index of the MovedMap. The migration then continues where it stalled."
	}
	return problem
}

// wait returns what a node without a leader waits for.
func (e *Examiner) wait(f *Facts, now time.Time) (api.Problem, bool) {
	c := f.Cluster
	waited := time.Duration(c.LeaderlessMs) * time.Millisecond
	limit := max(patience, 4*e.ElectionTimeout)
	settled := e.held("member", c.ConfigVersion > 0, limit, now) // the wait for a cluster was another one
	if c.Leader != "" || c.ConfigVersion > 0 && (waited < limit || !settled) {
		return api.Problem{}, false
	}
	refusing := those(c, func(m api.ClusterMember) bool { return f.Links[m.ID].KeyRefused })
	switch {
	case slices.Contains(c.Removed, c.Node):
		return NewProblem(api.ReasonRemoved, "this node was removed from the cluster"), true
	case f.Replaced:
		return NewProblem(api.ReasonReplaced, "this node has no vote: it has joined with another data directory "+
			"since it last used this one"), true
	case f.RemovedBy != "":
		return NewProblem(api.ReasonRemoved, "this node was removed from the cluster of %s, or a recovery has left "+
			"it out", f.RemovedBy), true
	case len(refusing) > 0 && waited >= patience:
		return NewProblem(api.ReasonRemoved, "the key of this node is refused by %s: this node was removed or "+
			"replaced, or is not added yet", names(refusing)), true
	}
	if p, outdated := outdatedKeys(f); outdated {
		return p, true
	}
	if c.ConfigVersion == 0 {
		return noCluster(f), true
	}
	p := leaderless(c)
	p.Text = "no contact with a leader: " + p.Text
	return p, true
}

// outdatedKeys returns the problem of a node whose peers have all got new keys while it was away, or since its config
// file was written. Such a node trusts no member that could give it the new keys (PROTOCOL K8).
func outdatedKeys(f *Facts) (api.Problem, bool) {
	c := f.Cluster
	others := those(c, func(m api.ClusterMember) bool { return f.Links[m.ID].OtherKey })
	// A peer with an empty data directory has no newer keys to pass on.
	connected := those(c, func(m api.ClusterMember) bool { return f.Links[m.ID].Connected && !m.Empty })
	if len(others) == 0 || len(connected) > 0 {
		return api.Problem{}, false
	}
	// A minority with other keys has no leader. It is more likely that these nodes still run with their old files.
	if c.ConfigVersion > 0 && len(others) < c.Quorum {
		return api.Problem{}, false
	}
	p := NewProblem(api.ReasonCutOff, "this node has only outdated keys of its peers: it does not know the keys of %s",
		names(others))
	p.Next = fmt.Sprintf("If `baton status` on those machines shows a leader, write new files for this node there: "+
		"`baton member replace --id %s --out DIR`. See \"A node has outdated keys\" in KEYS.md.", c.Node)
	return p, true
}

// OtherProgram returns a problem if the node c.Node, which has these fingerprints, differs from at least as many
// members in a version as share its fingerprint.
func OtherProgram(c *api.Cluster, own map[string]string) []api.Problem {
	for _, version := range slices.Sorted(maps.Keys(own)) {
		have := those(c, func(m api.ClusterMember) bool { return Fresh(m) && m.Fingerprints[version] != "" })
		differ := slices.DeleteFunc(slices.Clone(have), func(m api.ClusterMember) bool {
			return m.Fingerprints[version] == own[version]
		})
		if 2*len(differ) > len(have) {
			return []api.Problem{NewProblem(api.ReasonOtherProgram,
				"this node's program has other messages under the version name %s than %s", version, names(differ))}
		}
	}
	return nil
}

// recovering returns the problem of a recovered cluster that waits for a number of voters (PROTOCOL K5). It names the
// machines that are missing, and the command for each of them.
func recovering(c *api.Cluster, wanted int) api.Problem {
	learners := those(c, func(m api.ClusterMember) bool { return !m.Voter })
	p := NewProblem(api.ReasonRecovering, "clients wait until %d voters have the chain, and it is on %d", wanted,
		CountVoters(c).All)
	var steps []string
	if len(learners) > 0 {
		p.Text += ". Fetching it: " + names(learners)
		steps = append(steps, "Keep the learners running.")
	}
	if len(c.Invited) > 0 {
		p.Text += ". Not joined yet: " + strings.Join(c.Invited, ", ")
		steps = append(steps, "Start the invited nodes; on one that still has its old data, stop it and run "+
			"`baton reinit` first. One that still does not join needs new files from `baton member add`.")
	}
	if lacking := wanted - len(c.Members) - len(c.Invited); lacking > 0 {
		p.Text += fmt.Sprintf(". New machines needed: %d", lacking)
		steps = append(steps, "Add each new machine with `baton member add --id ID --host HOST --out DIR`.")
	}
	p.Next = strings.Join(append(steps, "See RECOVERY.md."), " ")
	return p
}

// those returns the other members for which a condition holds.
func those(c *api.Cluster, holds func(api.ClusterMember) bool) []api.ClusterMember {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m api.ClusterMember) bool {
		return m.ID == c.Node || !holds(m)
	})
}

// noCluster returns what a node without a configuration waits for (PROTOCOL R26).
func noCluster(f *Facts) api.Problem {
	c := f.Cluster
	const joins = "waiting to join a cluster that has a leader"
	if f.Stranger != "" {
		p := NewProblem(api.ReasonNoCluster, "waiting to join the cluster of %s, which is not in this node's config",
			f.Stranger)
		p.Next = "If that lasts, write new files for this machine there: with `baton member replace` if it is a " +
			"member, and otherwise with `baton member add`."
		return p
	}
	if led := those(c, func(m api.ClusterMember) bool { return Fresh(m) && m.Leader != "" }); len(led) > 0 {
		p := NewProblem(api.ReasonNoCluster, "waiting until the leader %s admits this node", led[0].Leader)
		p.Next = "If that lasts, read the log of the leader. During `baton pause` no node is admitted."
		return p
	}
	text := joins + "; this node forms none, because " + f.NoBootstrap
	lost := f.NoBootstrap != ""
	if !lost {
		text = fmt.Sprintf("%s, or until all of %s run with new data directories and found one", joins,
			strings.Join(f.InitialMembers, ", "))
	}
	add := func(label string, holds func(api.ClusterMember) bool) {
		if found := those(c, holds); len(found) > 0 {
			text += ". " + label + ": " + names(found)
		}
	}
	add("Missing", func(m api.ClusterMember) bool { return !Fresh(m) })
	add("Empty", func(m api.ClusterMember) bool { return Fresh(m) && m.Empty })
	add("In a cluster without a leader", func(m api.ClusterMember) bool { return Fresh(m) && !m.Empty })
	for _, m := range those(c, Fresh) {
		if m.Empty && m.NoBootstrap != "" {
			text += fmt.Sprintf(". %s forms none, because %s", m.ID, m.NoBootstrap)
		}
		lost = lost || !m.Empty || m.NoBootstrap != ""
	}
	permitted := slices.ContainsFunc(c.Members, func(m api.ClusterMember) bool { return m.Permitted })
	if !lost && !permitted {
		text += ". The nodes that answer have no permission to begin a chain"
	}
	p := NewProblem(api.ReasonNoCluster, "%s", text)
	switch {
	case lost:
		p.Next = "Start the nodes that still have their data. If the majority is lost for good, or after a " +
			"restore: leave this node running, and run `baton recover start` where the chain is (RECOVERY.md)."
	case !permitted:
		p.Next = "For a new chain start all nodes; if they still wait, run `baton bootstrap` on one machine. " +
			"Never do that for a chain that has run before: mount its data and restart, or if all disks are lost run " +
			"`baton restore`."
	}
	return p
}

// WhyNoBootstrap returns what shows that the chain of a cluster has begun, or "" (PROTOCOL R26).
func WhyNoBootstrap(c *api.Cluster) string {
	if c.ConfigVersion > 0 {
		return c.Node + " is in a cluster"
	}
	for _, m := range c.Members {
		switch {
		case !Fresh(m):
		case !m.Empty:
			return m.ID + " is in a cluster"
		case m.NoBootstrap != "":
			return m.ID + " forms no cluster, because " + m.NoBootstrap
		}
	}
	return ""
}

// network returns the faults of the ways to members that are alive, and the host names that do not resolve.
func (e *Examiner) network(f *Facts, now time.Time) (problems []api.Problem) {
	c := f.Cluster
	if lost := those(c, func(m api.ClusterMember) bool { return f.Links[m.ID].DatagramsLost }); len(lost) > 0 {
		problems = append(problems, NewProblem(api.ReasonUDPLost,
			"UDP from %s does not arrive; the election uses TCP instead", names(lost)))
	}
	if lost := those(c, func(m api.ClusterMember) bool { return f.Links[m.ID].LargeLost }); len(lost) > 0 {
		problems = append(problems, NewProblem(api.ReasonLargePackets,
			"small messages to %s pass, but large ones do not: an MTU is wrong", names(lost)))
	}
	maps.DeleteFunc(e.since, func(name string, _ time.Time) bool {
		id, ofLink := strings.CutPrefix(name, "link ")
		_, known := f.Links[id]
		return ofLink && !known
	})
	down := those(c, func(m api.ClusterMember) bool {
		link := f.Links[m.ID]
		return e.held("link "+m.ID, (m.Alive || link.NameUnresolved) && !link.Connected, e.limit(), now)
	})
	var unlinked []api.ClusterMember
	for _, m := range down {
		switch link := f.Links[m.ID]; {
		case link.NameUnresolved:
			p := NewProblem(api.ReasonPeerLink, "the host name of %s does not resolve (%s)", Name(m.ID, m.Addr),
				link.Failure)
			p.Next = "Fix the name servers (DNS) of this machine, or add the name to /etc/hosts."
			problems = append(problems, p)
		case !link.LargeLost:
			unlinked = append(unlinked, m)
		}
	}
	if len(unlinked) > 0 {
		problems = append(problems, NewProblem(api.ReasonPeerLink,
			"the gossip port of %s answers, but the peer port does not (%s)", names(unlinked),
			f.Links[unlinked[0].ID].Failure))
	}
	return problems
}

// limit is how long work may wait.
func (e *Examiner) limit() time.Duration { return max(5*time.Second, 10*e.ElectionTimeout) }

// progress returns the problems of a chain that has work and does not grow.
func (e *Examiner) progress(f *Facts, now time.Time) (problems []api.Problem) {
	c := f.Cluster
	still := c.Height == e.height
	if !still {
		e.height = c.Height
		e.stepDowns = f.StepDowns
	}
	if f.StepDowns != e.counted {
		e.counted = f.StepDowns
		e.stepDown = now
	}
	if f.Sync != nil {
		problems = append(problems, NewProblem(api.ReasonBehind, "fetching the state of block %d: %.0f %% are here",
			f.Sync.Height, 100*f.Sync.Done))
	} else if f.Syncing {
		problems = append(problems, NewProblem(api.ReasonBehind, "%d blocks behind the leader",
			max(f.LeaderHeight, c.Height)-c.Height))
	}
	behind := f.LeaderHeight > c.Height || f.Sync != nil || f.NoCode
	if e.held("stuck", still && behind && f.Sync == nil && !f.NoCode && c.Leader != "", 2*e.limit(), now) {
		problems = append(problems, NewProblem(api.ReasonStuck,
			"the leader has later blocks, but this node stays at height %d", c.Height))
	}
	// Without a majority the wait for it is the problem.
	expected := still && !behind && c.ConfigVersion > 0 && CountVoters(c).Spare() >= 0
	blocks := e.held("blocks", expected && f.Tip > c.Height, e.limit(), now)
	clients := e.held("clients", expected, e.limit(), now) && f.OldestWait >= e.limit() && c.Leader != ""
	lacking := ""
	if late := those(c, func(m api.ClusterMember) bool { return m.Voter && m.Tip < f.Tip }); len(late) > 0 {
		lacking = fmt.Sprintf("; block %d has not reached %s", f.Tip, names(late))
	}
	switch count := f.StepDowns - e.stepDowns; {
	case count >= stepDownsAlarm && (blocks || now.Sub(e.stepDown) < time.Minute):
		problems = append(problems, NewProblem(api.ReasonStalled,
			"this node has stepped down %d times for no commit in time%s", count, lacking))
	case blocks && c.Leader != "", clients:
		problems = append(problems, NewProblem(api.ReasonStalled,
			"transactions wait, but no block after %d becomes final%s", c.Height, lacking))
	}
	return problems
}
