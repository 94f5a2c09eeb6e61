// Package membership controls which nodes belong to a cluster, and which keys they hold. The members themselves are
// stored in the election's configuration, which raftify replicates.
//
//   - [Manager] adds, promotes and removes members, and transfers leadership.
//   - [PeerList] tracks which nodes may connect, with their keys and addresses.
//   - [PeersFile] stores that list outside the data directory, for commands and for a start with an empty disk.
//   - [FormerAddrs] remembers the addresses of removed machines, which the members keep watching.
//   - [KeyRotation] rotates the processor key.
//
// Only [PeersFile] and [FormerAddrs] are persisted.
package membership
