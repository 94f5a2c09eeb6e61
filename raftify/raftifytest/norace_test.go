//go:build !race

package raftifytest_test

// defaultSeeds gives ten thousand seeds together with the 2000 of node/sim/protocol.
const defaultSeeds = 8000
