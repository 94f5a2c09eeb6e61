// Package admin implements a node's admin socket, a Unix domain socket at data_dir/admin.sock with mode 0600. File
// permissions decide who may administer the node; admin requests are never served over the network.
//
// A node opens the socket with [Listen], and commands send requests to it with a [Client].
//
// Other packages implement the node's side of the administrative commands: archive writes and reads exports, backup
// saves a chain to a backup store and reads it back, recovery restarts a cluster that has lost its majority, health
// diagnoses a cluster, and timeline records its events. Procedures that only the command line uses are in
// node/cli/internal.
package admin
