// Package schedule plays the schedules of PROTOCOL.md on a simulated cluster. A schedule is a transcript (see package
// transcript) in testdata/schedules. The checkers of the simulator watch every step, and the only output is a
// violation. So a schedule that passes has no indented lines.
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
// NODES is one id or a list, "2,3". A TIME is "300ms", or a multiple of the election timeout or of the heartbeat
// interval, "1.5minET" and "5beat". LINKS is "1" (all its links), "1-3", "1->3" (one direction), "1,2-3,4" or "*->3".
//
// # The cluster
//
//	seeds 20             plays the schedule with the seeds 1 to 20; it stands before cluster
//	cluster 5 [OPTION]   starts five voters
//	                     voters=3       only three are members, and the others join
//	                     promote=5      learners are promoted until there are five voters
//	                     demote=TIME    silent voters are demoted after that time
//	                     expect=3       all directories are empty, and three nodes form the cluster
//	                     lease=TIME     the length of a lease
//	                     term=4,9,4,4,4 the term of each node at its start
//	elect 1              runs until 1 leads
//	run TIME [until C]   lets time pass, or less if the condition C holds earlier
//
// # Assertions
//
//	expect C [else I9]               requires C now
//	await C [within TIME] [else I9]  runs until C holds, for at most 10minET by default
//	if C then COMMAND
//	without RULE... breaks I5 or I9  defines a mutation test; "breaks nothing" means that other rules are enough
//
// A condition that does not hold violates the invariant after "else". Without "else" the schedule has failed to reach
// its situation, and that never satisfies a mutant. [Test] ignores the "without" lines. [TestMutants] plays the
// schedule once for each of them, and switches its rules off at that line. The rules have their names from
// scripts/mutants/tables.
//
// A condition is FACT, "not FACT", or a comparison (=, !=, <, >, <=, >=) of a fact with a fact, a number, an id or
// "none". "and" binds tighter than "or". The facts:
//
//	leader, holder          the node that has finished its takeover, and the one with a valid lease
//	voters                  the number of voters in the configuration of the holder
//	demotions, suspicions   how many there were so far
//	lost, held              the number of messages that "lose" has lost, and that "hold" holds
//	accepted                whether the last "member" was accepted
//	1.up, 1.elected         whether 1 runs; whether it has won its term, also during the takeover
//	1.term, 1.vote, 1.leader
//	1.members, 1.learner    the size of its configuration; whether that has its present directory as a learner
//
// # The network
//
//	cut LINKS..., heal [LINKS...]     heal alone repairs all links
//	only LINKS...                     cuts all other links
//	lose LINKS TYPE... [while C]      loses messages when they are sent; the type App is all of the Application
//	allow [LINKS TYPE...]             ends that "lose", or all of them
//	hold LINKS TYPE...                keeps messages of the election when they are sent
//	letgo                             ends "hold" and delivers its messages at once, also over a cut link
//	repeat                            delivers the messages of the last "letgo" once more
//	send 2->1 HB [seq=7] [cfg=5.2:1,2,3]   delivers a forged message, with a configuration of these members
//	suspect 3 1                       the host of 1 refuses a connection of 3
//	exit 3 1                          sends 3 the exit notice of the last run of 1 that was killed
//
// # The nodes
//
//	crash NODES [synced]              loses the writes that are not fsynced, or keeps them
//	kill NODES                        is a crash after which the supervisor sends exit notices
//	restart NODES, pause NODES, resume NODES
//	wipe NODES                        is a crash that empties the directory
//	backup NODES, restore NODES       copies the directory; is a crash that brings the copy back
//	nosync NODES, autosync NODES      lets fsyncs hang; resumes them
//	disk NODES TIME                   sets the mean duration of an fsync
//	clock NODES slow | fast           lets the clocks drift as much as allowed
//	clock NODES sleep | wake          stops the monotonic clock; starts it again
//	clock NODES real-1h               steps the wall clock
//	transfer 1 2                      starts a leadership transfer, which must be accepted
//	member remove 2 at 1 [for TIME]   asks 1 for a change: once, or at each heartbeat until it accepts
//
// A [Simulator] may add commands, facts and types of messages.
package schedule
