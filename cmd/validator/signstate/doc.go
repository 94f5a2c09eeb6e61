// Package signstate decides what a validator may sign. Its state is the value of raftify's register, so a majority of
// the signers has each decision on disk before a signature exists. Change is the only way to change the state.
//
// The state has the newest entries of each chain. An entry is an HRS (height, round, step), and the hash of the vote
// or proposal that is signed there. The rules M1 to M5, M7 and M9 to M15 of raftify/PROTOCOL.md are decided here:
//
//   - Each HRS has one entry, and the HRS only increases.
//   - An entry that is still kept may be signed again. The signature has the same bytes.
//   - A chain begins with an import of the last signed HRS. An export ends it.
//   - An import must fit what the chain shows. Its HRS can be lowered only while the chain has not reached it.
//   - The node of one machine can advance only a limited distance beyond the last height that two machines reached.
//   - Nothing is signed far above an import.
//   - A signature that the cluster has certainly not made closes the chain until the next import.
//   - A signed HRS is used again only after its chain was exported and forgotten.
package signstate
