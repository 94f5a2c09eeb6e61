// Package supervise runs a node as two processes of the same binary: a worker, which is the node itself, and a
// supervisor, which restarts the worker when it crashes.
//
// # Guarantees
//
//   - When the worker dies, the supervisor sends an exit notice to the other nodes within a few milliseconds, so that
//     they do not have to wait for an election timeout (raftify/PROTOCOL.md R23a).
//   - The supervisor sends an exit notice only for its own child, and only after that child has exited. It only ever
//     sends the notice that the child itself provided through a pipe.
//   - The supervisor restarts a crashed worker within 5 seconds. Any exit that the worker has not announced counts as
//     a crash, regardless of the exit status. A worker that fails before it has created its node is not restarted.
//   - On Linux, every worker runs the same binary as its supervisor, even after an upgrade has replaced the file.
//   - A worker does not outlive its supervisor. When the supervisor's pipe closes, the worker transfers leadership and
//     exits. Linux's parent-death signal is not used, because it may be delivered once per supervisor thread, and a
//     second signal would terminate the worker immediately.
//   - If a worker dies while the application is executing a transaction, a query or other work, later workers refuse
//     that work (internals/execution.md A3). If the worker may have been killed from outside, the work is refused only
//     after a second worker has died while executing it.
//
// # Pipes and shared memory
//
// The worker writes to file descriptor 3 and reads from descriptor 4. The pipes are anonymous, so other processes
// cannot use them.
//
//	worker -> supervisor   one JSON object per line, at most 64 KiB:
//	  hello     sent once, when the node is created: its signed exit notice, address and log settings
//	  targets   the peer addresses of all other nodes, resent whenever they change
//	  exiting   announces a deliberate exit
//	  ready, stopping, turned, reloading     relayed to the service manager
//	supervisor -> worker   "reload\n" or "stop\n"; EOF means that the supervisor is gone
//
// Descriptor 5 is memory that the supervisor shares with its workers (poison.go). Recording the running transaction
// there takes nanoseconds, and the supervisor can read it after the worker has died. Descriptor 6 is an in-memory file
// to which the Go runtime copies the output of a panic. The supervisor passes the first line of that output to the
// next worker, which reports it (crash.go).
//
// The worker signs the exit notice in advance, so the supervisor needs no key and reads no config.
//
// # Signals
//
// On SIGTERM or SIGINT, the supervisor shuts the worker down gracefully. A second signal terminates both processes
// immediately. SIGHUP makes the worker reload its config. The worker also handles these signals itself, because a
// terminal sends them to both processes.
//
// # systemd
//
// With Type=notify, the supervisor is the main process. It relays READY=1, STOPPING=1 and, as long as the worker is
// starting or the node's owner loop is running, WATCHDOG=1. Without a supervisor, a Parent sends the same notifications
// directly.
package supervise
