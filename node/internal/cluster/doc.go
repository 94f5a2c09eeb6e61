// Package cluster observes the other nodes of a cluster. It changes nothing in the cluster, and persists nothing.
//
//   - [StatusPoller] collects the status of all members, and stores their latest [Reports].
//   - [LeaderLog] records which node was the leader at what time.
//   - [LatencyMonitor] detects whether this node is slower than the other voters.
//   - [FailureDetector] detects early that the leader's process has exited.
//   - [Prober] tests the network paths to the other members.
//   - [GenesisChecker] detects peers that run a different chain.
//   - [ClockMonitor] compares the voters' clocks and chooses the timestamp of new blocks.
//   - [ReplicaTracker] remembers what the replicas have reported.
package cluster
