// Package trace records a node's actions as JSON lines: its messages, writes, commits, signatures and leases. `baton
// run --trace FILE` writes a trace, and the checker in node/test/sim/protocol reads it.
//
// # Guarantees
//
//   - A line is written to the file before its action can have any effect outside the process. The trace of a killed
//     process therefore contains every action that other nodes, or the same node after a restart, may have observed. It
//     may also contain actions that never took effect, but only actions that the node's durable state or its core had
//     already permitted.
//   - Timestamps come from the machine's monotonic clock, so the traces of several processes on one machine can be
//     merged in causal order.
//
// # Format
//
// Each line is an [Event]. "k" is its kind, and "at" is its timestamp in nanoseconds. Fields that do not apply are
// omitted. Hashes are hex-encoded.
//
//	start     the process starts with this durable state: node, inc, boot, term, vote, cfg, synced, ref (tip), commit
//	hard      a hard state is written to disk: term, vote, cfg
//	send      an election message is sent: type (Vote, VoteResp ...), term, to, ok, report
//	elected   the node has received a majority of the votes: term, reports
//	block     the node has built a block: body (its encoding in base64), ref
//	write     a chain update is written to disk: seq, lead, cut, jump, append (refs), synced, commit, cterm, from
//	durable   all writes up to seq are durable
//	prop      a proposal is sent: term, ref
//	ack       an acknowledgement is sent: term, ref
//	takeover  the takeover of term is complete at ref
//	committed the leader of term committed ref
//	commit    the node's latest commit is ref
//	signed    the node uses the processor key to sign ref
//	lease     the node's lease in term is valid for another "left" nanoseconds; 0 means that it was lost
//	alarm     a core reports a problem: text
//	restored  a test replaced the node's data directory with a stale copy
//
// # Limits
//
// The guarantees hold only for a regular file. If the trace is a pipe, `baton run` drops lines rather than wait for
// the reader.
//
// Heartbeats and pre-votes are not recorded, because the checker does not need them. Nothing is fsynced. When tracing
// is disabled the package does nothing. When it is enabled, each owner loop step that has events costs a few write(2)
// calls.
package trace
