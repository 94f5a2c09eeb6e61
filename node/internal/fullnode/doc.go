// Package fullnode contains the components that processors and replicas share: the store, the executor, the final
// chain, reads, repair, catch-up and the servers. A [Role] supplies new blocks. A processor (package processor) gets
// them through election and replication, and a replica (package replica) fetches the blocks that the processors have
// signed.
//
// The owner of a [Node] calls [Open], restores the final chain, and calls [Node.Connect] and [Node.Serve]. It then
// calls StartTasks, Run, Drain, CloseServers and Stop, in that order, and finally closes Store. It skips Drain after a
// failure.
package fullnode
