// Package schedule runs the scripted failure scenarios ("schedules") from PROTOCOL.md on a simulated cluster. Each
// schedule is a transcript (see package transcript) in testdata/schedules. The simulator's checkers observe every
// step, and violations are the only output, so a passing schedule contains no indented output lines.
//
//	# A voter restarts inside the lease.
//	cluster 3
//	elect 1
//	cut 1-3
//	run 4minET
//	crash 2
//	without R4-contact breaks I15
//	restart 2
//	cut 1-2
//	await holder = 3 else I14
//
// In the commands below, NODES is one id or a list such as "2,3". TIME is a duration such as "300ms", a multiple of
// the election timeout ("1.5minET"), or a multiple of the heartbeat interval ("5beat"). LINKS is "1" (all links of
// node 1), "1-3", "1->3" (one direction only), "1,2-3,4" or "*->3".
//
// # Cluster commands
//
//	seeds 20             runs the schedule with seeds 1 to 20; must come before cluster
//	cluster 5 [OPTION]   starts five voters
//	                     voters=3       only three nodes start as members, and the others join
//	                     promote=5      learners are promoted until there are five voters
//	                     demote=TIME    unreachable voters are demoted after TIME
//	                     expect=3       all directories start empty, and three nodes bootstrap the cluster
//	                     lease=TIME     the lease duration
//	                     term=4,9,4,4,4 the initial term of each node
//	elect 1              runs until node 1 is the leader
//	run TIME [until C]   advances time, stopping early if condition C becomes true
//
// # Assertions
//
//	expect C [else I9]               requires C to be true now
//	await C [within TIME] [else I9]  runs until C is true, for at most 10minET by default
//	if C then COMMAND
//	without RULE... breaks I5 or I9  defines a mutation test; "breaks nothing" means that other rules compensate
//
// A failed assertion counts as a violation of the invariant after "else". Without "else", it means that the schedule
// did not reach the situation that it was meant to set up, which never satisfies a mutation test. [Test] ignores the
// "without" lines. [TestMutants] runs the schedule once for each such line, and disables the listed rules when it
// reaches that line. The rule names are defined in node/test/mutants/tables.
//
// A condition is FACT, "not FACT", or a comparison (=, !=, <, >, <=, >=) of a fact with another fact, a number, an id
// or "none". "and" binds tighter than "or". These facts are available:
//
//	leader, holder          the node that has completed its takeover; the node that holds a valid lease
//	voters                  the number of voters in the lease holder's configuration
//	demotions, suspicions   how many have occurred so far
//	lost, held              the number of messages dropped by "lose"; the number currently held by "hold"
//	accepted                whether the last "member" command was accepted
//	1.up, 1.elected         whether node 1 is running; whether it has won its term, even if still taking over
//	1.term, 1.vote, 1.leader
//	1.members, 1.learner    the size of its configuration; whether that lists its current incarnation as a learner
//
// # Network commands
//
//	cut LINKS..., heal [LINKS...]     cuts or repairs links; heal without arguments repairs all links
//	only LINKS...                     cuts all other links
//	lose LINKS TYPE... [while C]      drops messages as they are sent; the type App matches all Application messages
//	allow [LINKS TYPE...]             cancels the matching "lose", or all of them
//	hold LINKS TYPE...                holds back election messages as they are sent
//	letgo                             cancels "hold" and delivers the held messages now, even over a cut link
//	repeat                            delivers the messages from the last "letgo" again
//	send 2->1 HB [seq=7] [cfg=5.2:1,2,3]   delivers a forged message, optionally with a configuration
//	suspect 3 1                       the host of node 1 refuses a connection from node 3
//	exit 3 1                          sends node 3 the exit notice from the last time that node 1 was killed
//
// # Node commands
//
//	crash NODES [synced]              crashes the nodes, losing writes that were not fsynced unless "synced" is given
//	kill NODES                        crashes the nodes, and their supervisors send exit notices
//	restart NODES, pause NODES, resume NODES
//	wipe NODES                        crashes the nodes and empties their directories
//	backup NODES, restore NODES       copies the directories; crashes the nodes and restores those copies
//	nosync NODES, autosync NODES      makes fsyncs hang; releases them
//	disk NODES TIME                   sets the mean duration of an fsync
//	clock NODES slow | fast           makes the clocks drift by the maximum allowed rate
//	clock NODES sleep | wake          stops the monotonic clock; restarts it
//	clock NODES real-1h               steps the wall clock
//	transfer 1 2                      starts a leadership transfer, which must be accepted
//	member remove 2 at 1 [for TIME]   asks node 1 for a membership change, retrying each heartbeat if TIME is given
//
// A [Simulator] can add its own commands, facts and message types.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package schedule
