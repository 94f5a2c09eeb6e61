package replication

import "github.com/baton-ha/baton/raftify/core"

// This file has the takeover: the steps between winning an election and proposing the first block (R6).
//
// In Raft a voter refuses a candidate whose log is less up to date than its own, so the winner already has all
// committed entries. Here voters do not compare chains, and any voter can win. The winner collects the committed blocks
// afterwards, as in the view change of Viewstamped Replication:
//
//  1. Each vote carries the voter's durable [Position] (Report).
//  2. The winner chooses the greatest position among the votes of a majority (Elected, chooseBestChain).
//  3. It fetches and executes the blocks of that position. One atomic write, the SYNC, then makes them its own chain
//     and sets its synced term to the new term (jobTakeover in chainsync.go).
//  4. The election core labels its configuration with the new term. When both writes are durable, the winner leads and
//     may propose. Its tip is the takeover block of the term (maybeFinishTakeover).
//  5. Heartbeats announce the takeover block. Each follower adopts the chain up to it with a SYNC of its own, and
//     acknowledges. The acknowledgements of a majority commit the takeover block and all blocks before it.
//
// An earlier leader may have committed any of the adopted blocks without announcing it, so the winner keeps them all.
// The comment of maybeCommit shows why no committed block can be missing. A takeover that fails after step 3 does no
// harm: the chain that it leaves behind, synced to the new term, has all blocks that earlier terms committed.

// receivedVote is a vote for this node.
type receivedVote struct {
	from       core.NodeID
	position   Position
	incomplete bool // the voter's disk has lost some blocks of this position
}

// takeover is the state of a takeover in progress.
type takeover struct {
	term             core.Term
	notReproducible  map[Ref]bool // tips with a block that cannot be reproduced here
	unfetchable      map[Ref]bool // tips whose blocks do not arrive
	progressAt       core.Instant // time of the last choice or of the last received blocks
	awaitingVotes    bool         // the usable votes are no majority: more votes are requested
	incomplete       bool         // the blocks of the best position are lost on its voters, or did not arrive in time
	awaitingSince    core.Instant // start of awaitingVotes
	writeSeq         uint64       // sequence number of the SYNC write, 0 before it
	chainDurable     bool         // the SYNC write is durable
	hardStateDurable bool         // the hard state of the election is durable
}

// Report implements core.Hook. It returns the position that this node attaches to its vote.
//
// The election core calls it when the vote is durable. Votes and blocks share one queue of writes, so all earlier
// appends are durable by then, and the node acknowledges nothing more in an older term. The position therefore covers
// every block that an earlier leader can ever count for this node (R1).
func (c *Chain) Report() []byte {
	if c.promised != nil {
		// The disk has lost acknowledged blocks. A leader may have committed them, so the vote still reports them, and
		// the winner fetches them from another node (R25).
		return encodePosition(*c.promised, true)
	}
	return encodePosition(c.durable, false)
}

// Elected implements core.Hook. It starts the takeover with the votes of a majority. It is called again with all votes
// so far if chooseBestChain has asked for more.
func (c *Chain) Elected(now core.Instant, term core.Term, reports []core.Report) {
	c.now = now
	if c.leading {
		return
	}
	if c.takeover != nil && c.takeover.writeSeq != 0 {
		return // the SYNC is queued, so the choice is final
	}
	again := c.takeover != nil && c.takeover.term == term
	if !again {
		c.takeover = &takeover{term: term}
	}
	c.votes = nil
	for _, r := range reports {
		rep, lost, err := decodePosition(r.Attachment)
		if err != nil {
			// The unreadable position may be the only one of this majority that has a committed block (I5).
			c.alarm("the vote from %s contains an invalid chain position: %v", r.From, err)
			c.abortTakeover("a voter reported an invalid chain position")
			return
		}
		c.votes = append(c.votes, receivedVote{r.From, rep, lost})
	}
	// The votes of any majority are enough, so a late vote matters only if the current choice is in trouble.
	if !again || c.takeover.awaitingVotes || c.takeover.incomplete {
		c.chooseBestChain()
	}
	c.scheduleSync()
}

// chooseBestChain selects the chain to adopt: the greatest position among the votes of a majority (I5).
//
// Every majority has a voter with all committed blocks, so the winner is free to choose which majority. It uses that
// freedom when the greatest position is of no use to it. It ignores
//
//   - a vote with a block that it cannot reproduce, always;
//   - a vote whose blocks do not arrive, or are corrupt on all voters that report them, if the other votes are still a
//     majority.
//
// This never drops a committed block. A majority has acknowledged such a block, so any majority of votes includes one
// that covers it, and the winner never leads on fewer usable votes than a majority. It asks the remaining voters for
// theirs, and gives up if there are none.
func (c *Chain) chooseBestChain() {
	t := c.takeover
	t.progressAt = c.now
	ignored := map[Ref]bool{}
	usable, available := c.selectBestPosition(ignored)
	// Fall back to the next lower position while the best one cannot be fetched and a majority remains without it.
	for !available && usable > 0 && c.countVotesExcluding(ignored, c.best.Tip) >= c.status.Cfg.Majority() {
		ignored[c.best.Tip] = true
		if t.unfetchable[c.best.Tip] {
			c.emitEvent(Event{Kind: EventVoterChainSkipped, Ref: c.best.Tip})
		}
		usable, available = c.selectBestPosition(ignored)
	}
	t.incomplete = !available && usable > 0
	switch {
	case usable >= c.status.Cfg.Majority():
		t.awaitingVotes = false
		if t.incomplete && len(c.votes) < len(c.status.Cfg.Voters()) {
			// The choice stands, and its blocks may still arrive. Another voter may have them, or may complete a
			// majority that does without them (R25).
			c.queueCommand(core.CmdMoreVotes, t.term)
		}
	case len(c.votes) < len(c.status.Cfg.Voters()):
		// The usable votes are no majority, so c.best may lack a committed block. nextSyncJob does not adopt it while
		// awaitingVotes is set, and Tick limits the wait.
		if !t.awaitingVotes {
			t.awaitingVotes = true
			t.awaitingSince = c.now
		}
		c.queueCommand(core.CmdMoreVotes, t.term)
	default:
		// All voters have voted, and every majority has a block that cannot be reproduced here. Another node must lead.
		c.abortTakeover(reasonNotReproducible)
	}
}

// selectBestPosition sets c.best to the greatest position among the usable votes, and c.sources to the voters that have
// all of its blocks. It returns the number of usable votes, and whether the blocks of c.best can be fetched.
func (c *Chain) selectBestPosition(ignored map[Ref]bool) (usable int, available bool) {
	c.best = Position{}
	c.sources = nil
	for _, v := range c.votes {
		if c.takeover.notReproducible[v.position.Tip] || ignored[v.position.Tip] {
			continue
		}
		better := c.best.Less(v.position)
		switch {
		case usable == 0 || better:
			c.best = v.position
			c.sources = nil
			available = false
		case v.position != c.best && v.position.SyncedTerm == c.best.SyncedTerm &&
			v.position.Tip.Height == c.best.Tip.Height:
			// A term has only one block at each height, so one of the two voters is faulty.
			c.alarm("I5: %s reports %v where another voter reports %v", v.from, v.position.Tip, c.best.Tip)
		}
		if v.position == c.best && !v.incomplete {
			c.sources = append(c.sources, v.from)
			available = true
		}
		usable++
	}
	return usable, available && !c.takeover.unfetchable[c.best.Tip]
}

// checkFetchProgress chooses again if no block of the best chain has arrived for an election timeout. The voter may
// have crashed after its vote, or its link may carry small votes but no large blocks.
func (c *Chain) checkFetchProgress() {
	t := c.takeover
	if t.writeSeq != 0 || t.awaitingVotes {
		return // the chain is adopted already, or none is chosen
	}
	if !c.isFetchingBestChain() || c.now.SinceMin(t.progressAt) < c.opt.MinElection {
		return
	}
	if t.unfetchable == nil {
		t.unfetchable = map[Ref]bool{}
	}
	t.unfetchable[c.best.Tip] = true
	c.chooseBestChain()
}

// isFetchingBestChain reports whether the takeover waits for blocks from another node, and not for their execution
// here.
func (c *Chain) isFetchingBestChain() bool {
	if c.job == nil || c.job.kind != jobTakeover || c.has(c.best.Tip) {
		return false
	}
	return c.fetching != 0 || c.fetchWait
}

// countVotesExcluding returns the number of usable votes that remain if the votes for tip are ignored too.
func (c *Chain) countVotesExcluding(ignored map[Ref]bool, tip Ref) int {
	n := 0
	for _, v := range c.votes {
		if r := v.position.Tip; !c.takeover.notReproducible[r] && !ignored[r] && r != tip {
			n++
		}
	}
	return n
}

// Reasons for ending a takeover.
const (
	reasonNotReproducible = "cannot reproduce a block of the most up-to-date chain"
	reasonPruned          = "this node needs a snapshot because the other nodes have pruned the blocks that it lacks"
)

// abortTakeover ends a takeover that cannot succeed, so that another node can be elected.
func (c *Chain) abortTakeover(reason string) {
	c.stepDown(reason)
	c.takeover = nil
}

// TakeoverDurable implements core.Hook. It reports that the election core has stored its part of the takeover.
func (c *Chain) TakeoverDurable(now core.Instant, term core.Term) {
	c.now = now
	if c.takeover != nil && c.takeover.term == term {
		c.takeover.hardStateDurable = true
		c.maybeFinishTakeover()
	}
}

// maybeFinishTakeover completes the takeover when both of its writes are durable:
//
//   - The SYNC. The leader counts itself like a follower that has acknowledged. So its later votes must report this
//     term, even after a crash.
//   - The election's hard state, which stamps the configuration with this term. The configuration then outranks any
//     other one that an earlier leader has left on a few nodes (R6).
//
// The tip at this moment is the takeover block. It stays the same for the whole term.
func (c *Chain) maybeFinishTakeover() {
	if c.takeover == nil || !c.takeover.hardStateDurable || !c.takeover.chainDurable {
		return
	}
	c.takeover = nil
	c.leading = true
	take := c.tip
	c.takeoverBlock = &take
	c.peers = map[core.NodeID]*followerProgress{}
	c.nacks = map[core.NodeID]Ref{}
	c.lastCommit = c.now
	c.emitEvent(Event{Kind: EventTakeover, Ref: take, CTerm: c.status.Term})
	c.emitEvent(Event{Kind: EventTip, Ref: take})
	c.queueCommand(core.CmdTakeoverDone, c.status.Term)
	c.maybeCommit() // a single voter is a majority by itself
}
