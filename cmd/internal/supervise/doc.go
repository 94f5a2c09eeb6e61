// Package supervise runs a node as two processes of the same program: a worker, which is the node, and a supervisor,
// which restarts it.
//
// # Promise
//
//   - When the worker dies, the supervisor notifies the other nodes within a few milliseconds. They need not wait for
//     an election timeout (PROTOCOL.md R23a).
//
//   - The supervisor sends an exit notice only for its own child, after that child has exited, and only the notice that
//     the child itself has sent through a pipe.
//
//   - The supervisor restarts a worker that crashed within 5 seconds. An exit that the worker has not announced is a
//     crash, whatever its status. It does not restart a worker that fails before its node is created.
//
//   - On Linux each worker runs the same program as its supervisor, also after an upgrade has replaced the file.
//
//   - A worker does not outlive its supervisor. It detects the end of a pipe, transfers leadership and exits. Linux's
//     parent-death signal is not used: it may come once for each thread of the supervisor, and a second signal would
//     end the worker immediately.
//
//   - When a worker dies while the application executes a transaction, a query or other work, the next workers refuse
//     that work (node/chain/PROTOCOL.md A3). Where somebody may have killed the worker, only the second exit in the
//     same work counts.
//
// # Pipes and memory
//
// The worker writes to descriptor 3 and reads from descriptor 4. The pipes have no names, so other processes cannot use
// them.
//
//	worker -> supervisor   one JSON object a line, at most 64 KiB:
//	  hello     once, when the node is created: its signed exit notice, its address and its log settings
//	  targets   the gossip addresses of all other nodes, again after a change
//	  exiting   before an exit by its own decision
//	  ready, stopping, turned, reloading     for the service manager
//	supervisor -> worker   "reload\n" or "stop\n"; the end of the pipe means that the supervisor is gone
//
// Descriptor 5 is memory that the supervisor shares with its workers (poison.go). Writing a transaction to it costs
// nanoseconds, and the supervisor can read it after the worker has died. Descriptor 6 is a file in memory, to which the
// Go runtime copies a panic. The supervisor passes its first line to the next worker, which reports it (death.go).
//
// The worker signs the notice in advance. The supervisor has no key and reads no config.
//
// # Signals
//
// SIGTERM and SIGINT make the supervisor stop the worker; a second signal ends both immediately. SIGHUP makes the
// worker reload its config. The worker also handles these signals itself, because a terminal sends them to both
// processes.
//
// # systemd
//
// With Type=notify the supervisor is the main process. It passes on READY=1, STOPPING=1 and, while the node's owner
// loop runs, WATCHDOG=1. Without a supervisor, a Parent sends the same states.
package supervise
