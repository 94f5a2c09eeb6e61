// Command example runs a job on one machine at a time. Start it on three machines: exactly one of them runs the job. If
// that one fails, another one takes over.
//
//	example -config raftify.json -data DIR -out FILE [-every 5ms]
//
// The job appends a line to FILE every few milliseconds. FILE stands for an effect that two processes must not have at
// the same time. Each process has its own file, so that a test can compare them:
//
//	{"id":"a","term":7,"step":12,"at":1699...,"until":1699...}
//
// This line means: process a did step 12 of its job in term 7 at the time at, and its lease was valid until the time
// until. Both are nanoseconds of the wall clock. No two lines of different processes may cover the same instant.
// main_test.go checks that while it kills, pauses and terminates processes.
//
// See main.go: driver.Run calls the job each time this process becomes the leader. Before each effect the job calls
// Leadership.Left or Err, which read the clock.
package main
