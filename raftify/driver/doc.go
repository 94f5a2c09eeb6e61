// Package driver runs the election of package core with real clocks, sockets and disks. It is for programs that
// replicate their own data (core.Hook), keep the hard state in their own store, or manage the members. A program that
// needs one active instance uses package raftify, which is built on this one and states the promise.
//
// # Parts
//
//	the program ──── Leadership, Round, Transfer ─────▶ Node ── Step, Tick ──▶ core.Core, the rules of PROTOCOL.md
//	                                                    │  │
//	         Store: the hard state, fsynced first ◀─────┘  └─────▶ Transport: messages, on one UDP and TCP port
//
// One goroutine at a time, the owner loop, uses the core (loop.go). It never waits for the disk or the network.
//
// Messages are datagrams. While those are lost between two nodes, they also take a TCP connection (fallback.go).
//
// # Durable state
//
// A Store keeps core.HardState: the node's id and incarnation, boot number, term, vote, configuration, and what other
// members have shown. FileStore keeps it in one file. Nothing is sent that depends on a write before the write is
// fsynced. After a failed write the node stops for good and calls Options.Fatal. New returns an error if the file is
// damaged, because the node may have voted. Move the directory aside then: the node joins again as a new member.
//
// # Who may send messages
//
// The port encrypts and authenticates everything except exit notices, which are signed. A recorded message does not
// count again (PROTOCOL R3). With Options.NodeKey each node proves its identity with its own key. Without it, as with a
// raftify.json, the gossip key authenticates: any holder of that key can send messages in the name of any node. Replace
// a leaked key at once (Node.InstallKey).
//
// # Limits
//
// 64 members, ids of 64 bytes, addresses of 256 bytes, attachments of 4 KiB. All nodes should use the same timings. The
// first configuration needs all of its Config.Expect members at the same time. Only an operator can repair the loss of
// a majority. Members are not Byzantine.
//
// # If you know hashicorp/raft
//
//	raft.NewRaft, BootstrapCluster      New, Start; the first Config.Expect nodes form the cluster together
//	raft.LeaderCh                       Node.Leadership, a context for each leadership
//	raft.VerifyLeader                   Node.Round; or Node.Lease, without a message
//	raft.State, Leader, Stats           Node.State, Leader, Members, Status, Stats
//	raft.RegisterObserver               Node.Events
//	raft.LeadershipTransfer             Node.Transfer
//	raft.AddVoter, DemoteVoter,         Node.InviteMember, PromoteMember, LeaveMember, RemoveMember; peers join
//	RemoveServer                        and are promoted automatically
//	raft.Shutdown                       Node.Shutdown, which transfers leadership first
//	raft.StableStore                    Store
//	raft.Apply, FSM, LogStore           Node.UpdateRegister for one small value; there is no log
//
// The rules (R1...) and invariants (I1...) in the comments are those of PROTOCOL.md. COMPARISON.md names the papers
// that they come from. Package raftifytest runs applications under simulated faults.
package driver
