// Command state measures how the size of the state affects the throughput, and how long a node takes to start.
//
//	go -C scripts/bench build -o ../../bin/bench-state ./state
//	bin/bench-state --accounts 10000,1000000                   # one process for each size, ratios to the first size
//	bin/bench-state --accounts 10000,10000000 --txs 100000     # takes 2 minutes of CPU time and 1.1 GB of disk
//	bin/bench-state --blocks 1000000                           # start of a node with that many stored blocks
//	bin/bench-state --genesis 100000                           # start of a node with a genesis of that many accounts
//
// # Throughput (--accounts)
//
// Each size has a process and a store of its own. The process fills the store, opens it again and reads the state into
// the cache, as a node does after its start. With --cold it does not fill the cache. Then it executes transfers from
// 512 senders to random accounts, as a leader does: it builds each block, appends it with an fsync, commits it, and
// writes and prunes checkpoints in the background. The measured time excludes signatures, because their cost does not
// depend on the state. The sizes take turns, so that other load on the machine affects all alike.
//
// The report has these figures:
//
//   - transactions per second until they are durable, and the CPU time of one transaction with all background work;
//     other load distorts the CPU time less;
//   - the peak memory after the fill, and the size of the cached state;
//   - the bytes written for each transaction: all bytes that the kernel counts, and the parts for the log, the
//     journal (a copy of the log, written twice), flushes of memory tables, and compactions;
//   - the size of the store;
//   - the size of a proof of a random account, and the time to create and to verify it.
//
// Compare written bytes only between runs of several hundred thousand transactions. Flushes, checkpoints and
// compactions are rare and large. One more of them in a run adds hundreds of bytes for each transaction. A memory table
// is flushed after 32 MB of log, which is after 40,000 transactions with checkpoints and 90,000 without. A checkpoint
// is written after 64 MiB of new nodes, which is after 100,000 transactions with a million accounts. A compaction of
// the first level rewrites most of the store. The figures for the log and the journal vary only with the checkpoints
// in them.
//
// # Start of a node (--blocks, --genesis)
//
// With --blocks, the program stores a chain of blocks with one transaction each. It executes only the blocks after the
// last checkpoint, which are half as many as between two checkpoints. Then it measures node.New, which opens the store,
// loads the state and prepares the node.
//
// With --genesis, the program measures node.New with a new directory, with the same directory again, and with a
// different genesis, which node.New must refuse.
//
// The program deletes only the directories that it created under --dir.
package main
