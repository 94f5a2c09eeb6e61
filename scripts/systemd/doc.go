// Package systemd contains a node's systemd units and their tests.
//
// baton.service runs a machine's single node, using `baton run` with Type=notify. The main process is the supervisor.
// It sends READY=1 once the node is listening, WATCHDOG=1 while the node's owner loop is running, and STOPPING=1 when
// the node starts to transfer leadership. Every start and reload makes the service user the owner of the key files (see
// baton.tmpfiles).
//
// baton-backup.timer starts baton-backup.service, which backs up that node.
//
// The tests in this package check the units with systemd-analyze, and do not need a running systemd. The tests in
// scripts/lab actually run the units.
package systemd
