package replication

import (
	"slices"

	"github.com/baton-ha/baton/raftify/core"
)

// This file implements the takeover: the steps between winning an election and proposing the first block (R6).
//
// In Raft, a voter refuses a candidate whose log is less up to date than its own, so the winner already has all
// committed entries. Here, voters do not compare chains, and any voter can win. The winner collects the committed
// blocks afterwards, as in the view change of Viewstamped Replication:
//
//  1. Each vote carries the voter's durable [Position] ([Chain.Report]).
//  2. The winner chooses the greatest position among the votes of a majority ([Chain.chooseBestChain]).
//  3. It fetches and executes the blocks of that chain. A single atomic write, called a SYNC, then makes them its own
//     chain and sets its synced term to the new term ([jobTakeover]).
//  4. The election core labels its configuration with the new term. Once both writes are durable, the winner may
//     propose blocks. Its tip at that moment is the term's takeover block ([Chain.maybeFinishTakeover]).
//  5. Heartbeats announce the takeover block. Each follower adopts the chain up to that block and acknowledges it.
//     Acknowledgements from a majority commit the takeover block and all blocks before it.
//
// The winner keeps all the blocks that it adopts, because an earlier leader may have committed any of them without
// announcing it. See [Chain.maybeCommit] for why no committed block can be missing.
//
// A takeover that fails after step 3 is harmless. The next winner may prefer the resulting chain because of its newer
// term, but that chain contains every block that was committed in an earlier term.

// receivedVote is a vote that this node has received, with the position of the voter's chain.
type receivedVote struct {
	from       core.NodeID
	position   Position
	incomplete bool // the voter's disk has lost some of the blocks, so it cannot serve the whole chain
}

// takeover is the state of an election winner while it adopts the most up-to-date chain of its voters.
type takeover struct {
	term core.Term
	// notReproducible contains the tips of the voters' chains that include a block that this node failed to execute
	// with the expected state root.
	notReproducible map[Ref]bool
	// unfetchable contains the tips of the voters' chains whose blocks did not arrive in time.
	unfetchable map[Ref]bool
	// progressAt is when a chain was last chosen, or when fetched blocks last arrived.
	progressAt core.Instant
	// awaitingVotes is set while the winner waits for more votes, because it had to ignore some votes and the rest are
	// not a majority.
	awaitingVotes bool
	// incomplete is set if the chosen chain may be impossible to fetch: either all voters that reported it have lost
	// some of its blocks, or the blocks did not arrive in time.
	incomplete bool
	// awaitingSince is when the wait for more votes started.
	awaitingSince core.Instant
	// writeSeq is the sequence number of the write that adopts the chosen chain, or 0 until that write is queued.
	writeSeq uint64
	// chainDurable is set once the adopted chain is durable.
	chainDurable bool
	// hardStateDurable is set once the election core has durably stored the membership configuration with the new term.
	hardStateDurable bool
}

// Report implements [core.Hook]. It returns the encoded [Position] that this node attaches to its vote.
//
// The position must cover every block that this node will ever acknowledge to an earlier leader, or the winner could
// miss a committed block. That holds because the election core calls Report only once the vote is durable. By then the
// node has stopped acknowledging in older terms. Its earlier appends are also durable, because votes and blocks share
// one write queue (R1).
func (c *Chain) Report() []byte {
	if c.promised != nil {
		// The disk has lost blocks that this node had acknowledged. A leader may have committed them, so the vote must
		// still report them. The flag tells the winner to fetch them from another node (R25).
		return encodePosition(*c.promised, true)
	}
	return encodePosition(c.durable, false)
}

// Elected implements [core.Hook]. It is called when this node has won an election, and starts adopting the most
// up-to-date chain that the votes report. If [Chain.chooseBestChain] asks for more votes, Elected is called again with
// all votes received so far.
func (c *Chain) Elected(now core.Instant, term core.Term, reports []core.Report) {
	c.now = now
	if c.leading {
		return
	}
	if c.takeover != nil && c.takeover.writeSeq != 0 {
		return // the chosen chain is already being written, so further votes cannot change the choice
	}
	again := c.takeover != nil && c.takeover.term == term
	if !again {
		c.takeover = &takeover{term: term}
	}
	c.votes = nil
	for _, r := range reports {
		rep, lost, err := decodePosition(r.Attachment)
		if err != nil {
			// The vote cannot simply be skipped, because it may be the only vote in this majority whose chain contains
			// a committed block (I5).
			c.alarm("the vote from %s contains an invalid chain position: %v", r.From, err)
			c.abortTakeover("a voter reported an invalid chain position")
			return
		}
		c.votes = append(c.votes, receivedVote{r.From, rep, lost})
	}
	// The votes of any majority are sufficient. A late vote therefore changes the choice only if there were too few
	// usable votes, or if the chosen chain may be impossible to fetch.
	if !again || c.takeover.awaitingVotes || c.takeover.incomplete {
		c.chooseBestChain()
	}
	c.scheduleSync()
}

// chooseBestChain selects the chain that the election winner adopts: the chain with the greatest [Position] among the
// votes of a majority (I5).
//
// Any majority will do. A committed block was acknowledged by a majority, so every majority includes a voter whose
// position covers it. If the winner cannot use the best chain, it may therefore ignore the votes that report that
// chain, as long as the remaining votes are a majority:
//
//   - It always ignores a chain with a block for which it cannot reproduce the state root. If too few votes remain, it
//     asks the voters that have not voted yet, and gives up if there are none.
//   - It ignores a chain whose blocks do not arrive, or are corrupt on all voters that report it, only if enough votes
//     remain. Otherwise it keeps trying to fetch that chain.
//
// For example, suppose that A wins with the votes of A and B, and B reports the best chain but crashes before it sends
// the blocks. Once the third voter, C, has also voted for A, A can adopt the better of the chains of A and C.
func (c *Chain) chooseBestChain() {
	t := c.takeover
	t.progressAt = c.now
	ignored := map[Ref]bool{}
	usable, available := c.selectBestPosition(ignored)
	// While the best chain cannot be fetched and the other votes still form a majority, fall back to the next best
	// chain.
	for !available && usable > 0 && c.hasUsableQuorum(ignored, c.best.Tip) {
		ignored[c.best.Tip] = true
		if t.unfetchable[c.best.Tip] {
			c.emitEvent(Event{Kind: EventVoterChainSkipped, Ref: c.best.Tip})
		}
		usable, available = c.selectBestPosition(ignored)
	}
	t.incomplete = !available && usable > 0
	switch {
	case c.hasUsableQuorum(ignored):
		t.awaitingVotes = false
		if t.incomplete && len(c.votes) < len(c.status.Cfg.Voters()) {
			// The chosen chain is hard to fetch, but keep it, because its blocks may still arrive. Also ask for the
			// remaining votes: another voter may have the blocks, or may complete a majority that does not need them
			// (R25).
			c.queueCommand(core.CmdMoreVotes, t.term)
		}
	case len(c.votes) < len(c.status.Cfg.Voters()):
		// Too few votes are usable to form a majority, so the best of them may lack a committed block. Ask for more
		// votes. [Chain.nextSyncJob] does not adopt [Chain.best] in the meantime, and [Chain.Tick] limits the wait.
		if !t.awaitingVotes {
			t.awaitingVotes = true
			t.awaitingSince = c.now
		}
		c.queueCommand(core.CmdMoreVotes, t.term)
	default:
		// All voters have voted, and every majority includes a chain that this node cannot reproduce. Another node must
		// lead.
		c.abortTakeover(reasonNotReproducible)
	}
}

// selectBestPosition sets [Chain.best] to the greatest position among the usable votes, and [Chain.sources] to the
// voters that can serve all blocks of that chain. A vote is usable unless its tip is in ignored or its chain has failed
// to execute on this node. The results are the number of usable votes, and whether the best chain is expected to be
// fetchable.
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
			// Two voters report different blocks for the same term and height. A leader proposes only one block at each
			// height, so one of the voters is faulty.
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

// checkFetchProgress makes the election winner choose a chain again if no block of the chosen chain has arrived for an
// election timeout. The voter that reported the chain may have crashed after voting, or its link may deliver small
// messages but not large blocks.
func (c *Chain) checkFetchProgress() {
	t := c.takeover
	if t.writeSeq != 0 || t.awaitingVotes {
		return // nothing is being fetched: the chain has already been adopted, or has not been chosen yet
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

// isFetchingBestChain reports whether the election winner is waiting for blocks of the chosen chain to arrive from
// another node, as opposed to waiting for their local execution.
func (c *Chain) isFetchingBestChain() bool {
	if c.job == nil || c.job.kind != jobTakeover || c.has(c.best.Tip) {
		return false
	}
	return c.fetching != 0 || c.fetchWait
}

// hasUsableQuorum reports whether the usable votes (see [Chain.selectBestPosition]) form a majority, even without the
// votes that report one of the tips in except.
func (c *Chain) hasUsableQuorum(ignored map[Ref]bool, except ...Ref) bool {
	return c.status.Cfg.HasQuorum(func(id core.NodeID) bool {
		return slices.ContainsFunc(c.votes, func(v receivedVote) bool {
			r := v.position.Tip
			return v.from == id && !c.takeover.notReproducible[r] && !ignored[r] && !slices.Contains(except, r)
		})
	})
}

// The reasons that an election winner gives for stepping down when it cannot catch up with its voters.
const (
	reasonNotReproducible = "cannot reproduce a block of the most up-to-date chain"
	reasonPruned          = "this node needs a snapshot because the other nodes have pruned the blocks that it lacks"
	reasonDownloading     = "this node is far behind, and finishes its fast sync first"
)

// abortTakeover makes an election winner step down because it cannot adopt the chain that it needs, so that another
// node can be elected.
func (c *Chain) abortTakeover(reason string) {
	c.stepDown(reason)
	c.takeover = nil
}

// TakeoverDurable implements [core.Hook]. It is called once the election core has durably stored the membership
// configuration with the term that this node has won. That is one of the two writes that [Chain.maybeFinishTakeover]
// waits for.
func (c *Chain) TakeoverDurable(now core.Instant, term core.Term) {
	c.now = now
	if c.takeover != nil && c.takeover.term == term {
		c.takeover.hardStateDurable = true
		c.maybeFinishTakeover()
	}
}

// maybeFinishTakeover lets an election winner start leading once two writes are durable:
//
//   - The adopted chain, with the new term as its [Position.SyncedTerm]. The leader counts itself towards commits like
//     a follower that has sent an Ack, so its later votes must report this term even after a crash.
//   - The election's hard state, which labels the configuration with the new term. The configuration then supersedes
//     any configuration that an earlier leader managed to send to only a few nodes (R6).
//
// The tip at this moment becomes [Chain.takeoverBlock], which stays the same for the whole term.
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
