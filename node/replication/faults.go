package replication

// Fault is a rule that a negative test can switch off in builds with the tag `faults`.
type Fault string

// The rules of the chain layer that can be switched off.
const (
	FaultEarlySync     Fault = "R7-early"    // the synced term is set with half of the blocks
	FaultNoCut         Fault = "R7-cut"      // SYNC keeps a longer tail
	FaultNoSync        Fault = "R6-sync"     // a winner leads without SYNC(T)
	FaultBestByHeight  Fault = "R6-height"   // the best chain is the highest, in any synced term
	FaultWaitForBest   Fault = "R6-cling"    // a winner waits for the best chain, even if it can lead without it
	FaultAckOldTerm    Fault = "R1-ack"      // an acknowledgement is sent although the term has changed
	FaultNoRecheck     Fault = "R8-recheck"  // the conditions of R8 are not checked again at the append
	FaultCountHolders  Fault = "R10-holders" // blocks of earlier terms count as acknowledged
	FaultSelfAckEarly  Fault = "R10-self"    // the leader acknowledges a block before its own fsync
	FaultCommitAnyHash Fault = "R11-blind"   // any block at the height of a commit counts as committed
	FaultNoRelay       Fault = "R11-relay"   // a node without heartbeats does not ask for certificates
	FaultWrongCTerm    Fault = "R11-cterm"   // a certificate gets the term of the message with it
	FaultShowTail      Fault = "R3-tail"     // a leader reports blocks that it may still drop
	// a leader that drops a refused block continues to lead in the same term
	FaultLeadAfterCut Fault = "R9-cut"
	FaultNoNackCut    Fault = "R13-cut"      // a leader never drops a refused block
	FaultSameStayOut  Fault = "R6-stay-out"  // the time without campaigns does not grow after repeated failures
	FaultNoWatchdog   Fault = "R19-watchdog" // a leader that cannot commit does not step down
	FaultOldRefusal   Fault = "R13-refusal"  // a leader gets a Nack for a failure from before it was known
	// a lost block returns only with a certificate that is newer than the chain
	FaultOnlyNewer Fault = "R25-newer"
	// a configuration is replaced before its majority holds all committed blocks
	FaultReconfigureEarly Fault = "R14-commit"
	FaultInheritMatch     Fault = "R14-match" // a new incarnation inherits the acknowledgements of the old one
	// a node that fetches a snapshot never fetches blocks, even if the majority needs it
	FaultPauseAlways     Fault = "R11-await"
	FaultInstallOlder    Fault = "R11-install" // a node installs a snapshot that is older than what it acknowledged
	FaultReadOldCommit   Fault = "R20-take"    // a new leader serves reads below its takeover block
	FaultNackNoCode      Fault = "U2"          // a node refuses a block that its program has no code for
	FaultVoteWithoutCode Fault = "U9-learner"  // a learner without the code of the next block gets a vote
	FaultKeepOutdated    Fault = "U9-voter"    // a voter without the code of the next block keeps its vote
)

// broken reports whether a negative test has switched the rule off.
func (c *Chain) broken(rule Fault) bool { return c.flt.broken(rule) }
