// Package backup saves a chain to a directory or an object store, and finds it there after the loss of all machines.
// node/docs/BACKUP.md is the guide, and the rules are F6 to F8 of ../recovery/PROTOCOL.md.
//
// # Promise
//
//   - A restore installs one whole state and executes nothing. It does not depend on the application's code, and no
//     other file can spoil it.
//   - The cost of a run depends on the state and on the new blocks, not on the length of the chain.
//   - A file appears whole or not at all, and is never changed. So a run may be killed anywhere, and two runs need no
//     lock: they only overlap.
//
// # Layout of the backup store
//
//	PREFIX/states/HEIGHT-TIME-NODE         a state
//	PREFIX/blocks/GROUP/FROM-TO-TIME-NODE  a segment: blocks with their events, from one group of 10,000 heights
//
// A prefix is FORMED-CLUSTER-KEY: the term in which a recovery has formed the cluster, and the beginnings of the
// cluster's id and of a hash of the recipient. So a prefix has one history, and one key opens it. The nodes do not have
// that key. They decide by the names alone, and a restore believes no name.
//
//	state   = "baton/backup/1\n" || u32 length || head || age(u32 length || zstd(manifest) || archive)
//	head    = hash of the genesis file || hash of block 0 || encoded rotations (package block)
//	segment = age(history)
//
// The manifest is JSON, and package archive has the other two formats. The head is not encrypted, so that a
// rotation counts against a forged state whichever backup key the operator holds.
//
// # Limits
//
// Anyone with write access to the store can delete files, or add files named after blocks, which the nodes then skip.
// Only versioning or storage snapshots protect against deletion, and only `backup verify` detects the false files.
// The history has one copy: a lost segment hides all older blocks, until a node that still has it saves it again.
package backup
