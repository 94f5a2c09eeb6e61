// Package trace records the actions of a node as JSON lines: its messages, writes, commits, signatures and leases.
// `baton run --trace FILE` writes a trace, and the checker of node/sim/protocol reads it.
//
// # Promise
//
//   - A line is in the file before its action can have an effect outside the process. So the trace of a killed process
//     contains every action that other nodes or its own next run may have observed. It may contain actions that did
//     not happen; the node's durable state or its core already permitted them.
//   - "at" is the machine's monotonic clock, so traces of several processes on one machine can be merged in causal
//     order.
//
// # Lines
//
// A line is an [Event]. "k" is its kind, and "at" is in nanoseconds. Absent fields do not apply. Hashes are hex.
//
//	start     the process starts with this durable state: node, inc, boot, term, vote, cfg, synced, ref (tip), commit
//	hard      a hard state goes to the disk: term, vote, cfg
//	send      an election message is sent: type (Vote, VoteResp ...), term, to, ok, report
//	elected   a majority of votes was counted: term, reports
//	block     a block was built here: body (base64 of its encoding), ref
//	write     a change of the chain goes to the disk: seq, lead, cut, jump, append (refs), synced, commit, cterm, from
//	durable   all writes up to seq are durable
//	prop      a proposal is sent: term, ref         ack   an acknowledgement is sent: term, ref
//	takeover  the takeover of term is complete at ref
//	committed the leader of term committed ref
//	commit    the node's newest commit is ref
//	signed    the node uses the processor key to sign ref
//	lease     the node holds the lease of term for another left nanoseconds; 0: it lost the lease
//	alarm     a core reports a problem: text
//	restored  a test replaced the data directory of node by a stale copy
//
// # Limits
//
// The promise holds for a regular file. `baton run` never waits for the reader of a pipe: it drops lines instead.
//
// Heartbeats and pre-votes are not recorded, because the checker does not need them. Nothing is fsynced. Without a
// trace the package does nothing; with one, a step of the owner loop with events costs a few calls of write(2).
package trace
