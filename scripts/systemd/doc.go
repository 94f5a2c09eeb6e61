// Package systemd has the systemd units of a node and their tests.
//
// baton.service runs the one node of a machine: `baton run` with Type=notify. The supervisor is the main process. It
// sends READY=1 when the node listens, WATCHDOG=1 while the node's owner loop runs, and STOPPING=1 when it starts to
// transfer the leadership. Each start and each reload gives the key files to the user of the service (baton.tmpfiles).
//
// baton-backup.timer starts baton-backup.service, which backs up the node of baton.service.
//
// scripts/deb replaces the name baton in these files for the package of another program.
//
// The tests need no running systemd. They check the units with systemd-analyze. Those of scripts/lab run them.
package systemd
