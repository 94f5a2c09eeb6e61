// Package e2e contains the system tests, which run clusters of real baton processes.
//
// Most of them send payments while they kill nodes, delete or corrupt their disks, or transfer leadership. They then
// audit every node's chain against the clients' receipts; see testCluster. The others follow the guides for backups
// and disasters, or mix releases and architectures in one cluster.
//
// The subpackages check the guides (doctest) and the metrics, alerts and dashboards (monitoring). The command year
// provides the clients and checks for the lab's year of maintenance.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package e2e
