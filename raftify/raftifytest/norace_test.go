//go:build !race

package raftifytest_test

// defaultSeeds and the 2000 seeds of node/test/sim/protocol add up to ten thousand.
const defaultSeeds = 8000
