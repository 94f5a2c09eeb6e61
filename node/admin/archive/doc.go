// Package archive writes a chain to a file and reads it back. A file has the whole chain, or its newest part with the
// state. The source is a data directory or a running node; the destination is an empty directory.
//
// An import trusts nothing in a file except what the processor key of the genesis file signed.
//
// # File format
//
//	file    = "baton/archive/1\n" frame...
//	frame   = u8 kind, u32 number from 0 on, u32 length, u32 compressed length, zstd data,
//	          first 8 bytes of the SHA-256 of all of that
//	kinds   1 header   u16 length || chain id || genesis hash || u64 first height || u64 last height || u8 1 with
//	                   state || encoded block 0 (package block)
//	        2 blocks   (u32 length || encoded block (package block) || signature)...
//	        3 state    (u32 length || node (package merkle), in pre-order)...
//	        4 end      u64 number of blocks || u64 number of state nodes
//
// The header is the first frame and the end the last one. With a state, the first frame of blocks has one block; the
// state after that block and the other blocks follow. Integers are big-endian. A frame has about 1 MiB, and both sides
// hold only a few frames in memory.
//
// A file that is truncated, damaged or incomplete gives [ErrFormat]. The length of a frame is checked before memory is
// allocated. A file has no terms, votes, certificates or keys.
//
// # Import
//
// The importer executes a file that starts at height 1 block by block. For a file with a state it verifies the state
// against the root in the signed header, and executes the later blocks. Every block must be signed and must link to its
// parent.
//
// An interrupted import continues when it is run again with the same chain. Until it is complete, nodes refuse the
// directory ([blockstore.ErrImporting]). After that the directory has blocks and a state, but no vote (PROTOCOL.md
// R26). It joins a cluster, and forms one only through package recovery.
//
// # History
//
// A history has old blocks with their events, the newest first. Nobody executes them: a node that has begun with a
// state stores them below its lowest block, as far as their hashes lead to that block.
//
//	history = "baton/history/1\n" zstd(entry... u32 0)
//	entry   = u32 length || encoded block || signature || u32 length || encoded events (package block), if it has any
package archive
