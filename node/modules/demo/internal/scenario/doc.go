// Package scenario implements `baton demo`. It starts a local cluster, sends payments between many accounts through all
// nodes, and kills the leader several times. At the end, it uses the HTTP API and the clients' receipts to verify that
// nothing was lost.
//
// # Measurements
//
// A failover is measured as the longest time that any client waited for a single payment. The pause during an upgrade
// is the longest gap between two consecutive acknowledgements, across all clients.
//
// # Audit
//
// Package load generates the payments and package checker audits them, as in simulations and chaos runs. The audit
// fetches all blocks and accounts from every node. It trusts only the genesis file and the clients' records.
//
// # Processes
//
// Each child runs in its own process group, so that Ctrl-C in the terminal reaches only the parent. On Linux, the
// children die with the parent. If a child exits unexpectedly, the demo stops and prints the last lines of that
// child's log.
package scenario
