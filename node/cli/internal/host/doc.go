// Package host checks and prepares the machine that a node runs on: the permissions of the service user, the sandbox
// of the systemd unit, and the ownership of files written by root.
//
// Commands usually run as root, whereas the node runs as a dedicated user inside a sandbox. A file that a command can
// access may therefore be inaccessible to the node. [CheckAccess] finds such files before they prevent the node from
// starting.
package host
