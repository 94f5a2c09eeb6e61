// Package cluster holds a node's view of the other members of its cluster, the status that it gives them, and
// the changes that an operator makes to the membership. Nothing here takes part in an election or in replication;
// raftify and node/consensus/replication do.
//
//	PeerList         which nodes may connect, with their keys and addresses
//	PeersFile        a copy of these outside the data directory, for commands and for a start with an empty directory
//	Membership       adds, promotes and removes members, and transfers the leadership
//	PeerStatus       the status of all members, for operators
//	LeaderHistory    who led when
//	Health           whether this node should lead: its disk, its free space, the application's own check
//	Speed            whether this node is slower than the other voters
//	FailureDetector  early signs that another node's process has ended
//	Prober           tests of the network to the members
//	GenesisCheck     whether peers run the same chain
//	Clocks           the time of new blocks
//	KeyRotation      replaces the processor key
//	Upgrades         switches the chain to another code version
//	WantedVersion    proposes the code version that the config names
//	Backups          the record of the last backup, and the blocks that must not be pruned before the next one
//
// Only the PeersFile and the record of Backups are durable.
package cluster
