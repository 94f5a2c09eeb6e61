// Package fairshare divides a limited resource, such as connections or memory, among the clients of a server.
//
// A [Pool] has no fixed quota. While there is room, one client may hold all of it. When the pool is full, the client
// that holds the most loses a slot to a client that would hold less. So a client that floods the server displaces
// itself, and a client that holds little is always served.
//
//	request for n units
//	  room?                                            -> granted
//	  the largest holder has an idle slot?             -> that slot is closed, oldest first
//	  the largest holder has more than the requester?  -> its oldest slot is closed
//	  otherwise                                        -> refused
//
// [Listener] applies this to the connections of a listener, [Request.Hold] to HTTP requests, and [Backlog] to waiting
// transactions. [Gate] and [Semaphore] do the same for work that cannot give way once it runs.
//
// A [Client] is an IPv4 address, the /64 network of an IPv6 address, or a token. An attacker with many addresses gets
// as many shares.
package fairshare
