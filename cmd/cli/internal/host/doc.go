// Package host checks and prepares the machine of a node: the rights of the service's user, the sandbox of its systemd
// unit, and the owner of the files that root has written.
//
// Commands mostly run as root, and the node runs as a user of its own inside a sandbox. So a file that a command can
// use may be out of the node's reach. [CheckAccess] finds such files before the node fails to start.
package host
