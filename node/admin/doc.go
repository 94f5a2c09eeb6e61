// Package admin is the admin socket of a node: data_dir/admin.sock, with mode 0600. The file system decides who may
// administer the node, and no admin request is served over the network.
//
// [Listen] is the node's end of the socket, and [Call] that of a command.
//
// The packages below this directory implement the node's side of the administrative commands: archive writes and reads
// exports, backup saves and finds a chain, recovery restarts a cluster that has lost its majority, health diagnoses a
// cluster, and history records its events. The procedures that only the command line uses are in cmd/cli/internal.
//
// These packages serve baton's own commands. They may change with every release.
package admin
