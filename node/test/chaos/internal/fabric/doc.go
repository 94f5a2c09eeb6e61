// Package fabric implements the network between the hosts of a chaos run. It is a user-space switch that forwards all
// IPv4 packets and applies a [Rule] to each link.
//
// # Links
//
// Links are unidirectional, so packets from node 1 to node 2 can be lost while packets in the other direction arrive. A
// rule can:
//
//   - drop all packets, like a broken cable;
//   - reject all packets with a TCP reset, like a firewall;
//   - lose, duplicate, delay and reorder packets;
//   - lose only large packets, like a path with a small MTU.
//
// The hosts' real network stacks handle the rest: retransmission, backoff and connection errors. Each link also has a
// fixed delay, which is passed to [New].
//
//	host --device--> read --[rule: cut, loss, delay, repeat]--> queue of delayed packets --> write --device--> host
//
// # Concurrency
//
// Each device is read by one goroutine. Rules can change at any time, and take effect from the next packet. Cutting a
// link also drops the delayed packets that are still in flight on it.
package fabric
