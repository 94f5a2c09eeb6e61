// Package localnet runs clusters of node processes for the dev command, the demo, the benchmarks and the chaos tests. A
// [Cluster] creates the nodes' files and records unexpected exits, a [Node] starts and stops one node, and a [Watcher]
// polls the nodes' status. A [Launcher] starts any other child process.
//
// On Linux, child processes never outlive the process that started them, even if that process is killed.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package localnet
