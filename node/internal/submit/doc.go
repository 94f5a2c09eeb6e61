// Package submit forwards the transactions of this node's clients to the leader, and gives each client one definitive
// response: either the transaction is final, or it will not be executed. This holds across leader changes
// (T1 to T4 in internals/transactions.md, and I18 in raftify/PROTOCOL.md).
//
// The node that receives a transaction from a client is the transaction's origin. The origin forwards the transaction
// to each successive leader, and each such forwarding is called an attempt. Repeated attempts are harmless, because a
// nonce can be used only once. One peer message carries many transactions:
//
//	origin                                           leader of term T
//	Sequencer.Next(T) -> stamp ---- message -------> DedupWindow.Admit(stamp): admits the whole message, or none of it
//	Sequencer.Done(number) <------- response ------- (or the origin abandons the message)
//	                       <------- rejection ------ contains the number of the message that it refers to
//	final block: confirms its transactions, and the rejections that were decided on its state
//
// An attempt can be executed only by the leader of the term that it was made for. In addition, a leader refuses any
// message that the origin had already abandoned when it sent a later, admitted message. So once the latest attempt of
// a transaction is rejected, no older attempt can be executed either.
//
// A single [Tracker] plays both roles: it is the origin for this node's clients, and it admits forwarded transactions
// while this node is the leader. Nothing in this package is persisted, and an accepted transaction requires no further
// messages.
//
//	submit.go     the entry point for clients; adds the events to the receipts
//	tracker.go    the Tracker's state, leader changes and timeouts
//	pending.go    a transaction's life from submission to response; the limits that cause a 429
//	forward.go    sending, numbering and retrying messages to the leader
//	admission.go  the leader's side: admitting forwarded transactions to the pool, and sending rejections
//	rejection.go  the origin's side: deciding when a rejection can be returned to the client
package submit
