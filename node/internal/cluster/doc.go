// Package cluster tracks a node's view of the other cluster members, reports the node's own status to them, and
// carries out the membership changes that operators request. It takes no part in elections or replication, which are
// implemented in raftify and node/internal/consensus/replication.
//
//   - [PeerList] tracks which nodes may connect, with their keys and addresses.
//   - [PeersFile] stores that list outside the data directory, for commands and for a start with an empty disk.
//   - [FormerAddrs] remembers the addresses of removed machines, which the members keep watching.
//   - [Membership] adds, promotes and removes members, and transfers leadership.
//   - [StatusPoller] collects the status of all members for operators.
//   - [LeaderHistory] records which node was the leader at what time.
//   - [Health] decides whether this node is fit to lead, from its disk and the application's health check.
//   - [LatencyMonitor] detects whether this node is slower than the other voters.
//   - [FailureDetector] detects early that the leader's process has exited.
//   - [Prober] tests the network paths to the other members.
//   - [GenesisChecker] detects peers that run a different chain.
//   - [ClockMonitor] compares the voters' clocks and chooses the timestamp of new blocks.
//   - [KeyRotation] rotates the processor key.
//   - [UpgradeCoordinator] switches the chain to another code version.
//   - [UpgradeProposer] proposes the code version set in upgrade.to.
//   - [ReplicaTracker] remembers which code versions the replicas have reported.
//   - [BackupTracker] tracks the last backup, and which blocks must not be pruned before the next backup.
//
// Only [PeersFile], [FormerAddrs] and the record in [BackupTracker] are persisted.
package cluster
