// Package submit brings the transactions of this node's clients to the leader, and one final answer to each client: the
// transaction is final, or it is impossible. That holds across changes of the leader (raftify/PROTOCOL.md, T1 to T4
// and I18).
//
// Each node is the origin of what its own clients submitted. It forwards a transaction to one leader after the
// other; each time is an attempt. That does no harm, because a nonce is used once. Many forwarded transactions travel
// in one message:
//
//	origin                                        leader of term T
//	Sender.Next(T) -> Stamp ---- message -------> Window.Admit(Stamp): takes all transactions in it, or none
//	Sender.Done(number) <------- answer --------- (or the origin gives the message up)
//	                    <------- rejection ------ names the number of the message that it answers
//	finalized block: the answer to everything in it, and to the rejections that were decided on its state
//
// An attempt can be executed only by the leadership that it was made for, and a leader takes no message
// that the origin had given up when it sent a later one. So once the newest attempt of a transaction is rejected, no
// older attempt can be executed any more.
//
// One [Tracker] plays both parts: the origin for its own clients, and the leader while this node leads. Nothing here is
// durable, and an accepted transaction costs no further message.
//
//	tracker.go    the state, and what happens when the leader changes or time passes
//	pending.go    a transaction from its submission to its answer; the limits that answer 429
//	forward.go    messages to the leader, their numbers, when they are repeated
//	admission.go  the leader's part: which forwarded transactions enter the pool, when rejections are sent
//	rejection.go  the origin's part: when a rejection is the client's answer
package submit
