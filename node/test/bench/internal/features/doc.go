// Package features measures the CPU time of each feature, through each interface that users call, and compares it with
// a reference: PostgreSQL or etcd doing the same job, or a simpler operation that serves as a floor.
//
//	make bench NAME=features                                     # all rows, at sizes 1 and 10
//	make bench NAME=features BENCHFLAGS='--sizes 3 --rows ^read' # some rows at another size
//	make bench NAME=features BEFORE=COMMIT                       # first measure that commit, and compare with it
//
// The features run on three nodes of the example shop. At size 1, its genesis file has 10,000 accounts, and its chain
// has 100 blocks of 20 transfers, 100 blocks of 20 offers, and 260 blocks of one transfer. A larger size multiplies the
// accounts, the transactions per block and the length of a page.
//
// A figure is the CPU time of the client plus that of the servers, less what the servers use while idle. A feature
// whose ratio to its reference grows with the size does more work than its job requires. Commands and node starts also
// report their peak resident memory. Short rows vary by about a fifth between runs, and by more on a busy machine.
package features
