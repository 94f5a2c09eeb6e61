// Package processor is a node that votes, and that builds and signs blocks while it leads. It adds election,
// replication and submission to package fullnode, and starts and stops them. Package node is its public face.
package processor
