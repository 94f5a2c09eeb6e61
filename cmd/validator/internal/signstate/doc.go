// Package signstate decides what a validator may sign. Its state is stored in raftify's replicated register, so every
// decision is on disk on a majority of the signers before a signature is produced. All state transitions go through
// Change.
//
// The state contains the latest entries of each chain. An entry consists of an HRS (height, round and step) and the
// hash of the vote or proposal that is signed at that HRS. A chain is open while the cluster signs for it, and closed
// otherwise. This package enforces rules M1 to M5, M7 and M9 to M15 of raftify/PROTOCOL.md:
//
//   - There is at most one entry per HRS, and the HRS only increases.
//   - A message whose entry is still retained may be signed again, which yields an identical signature.
//   - A chain is opened by importing the last HRS that was signed elsewhere, and closed by exporting it.
//   - An import must be consistent with what the chain shows. An imported HRS can be lowered only while the chain has
//     not reached it.
//   - A single machine's node can advance only a limited distance beyond the last height that two machines reached.
//   - The first signature after an import must not be far above the imported height.
//   - A signature that provably did not come from the cluster closes the chain until the next import.
//   - A signed HRS can be reused only after its chain has been exported and forgotten.
package signstate
