// Package raftify runs a job on exactly one of a few instances of a program. The instances elect a leader among
// themselves and need no external service. If the leader fails, another instance takes over in less than a second. A
// cluster of three instances tolerates one failure, and a cluster of five tolerates two.
//
// # A complete program
//
// Every instance runs this code, with its own id and its own directory:
//
//	func main() {
//		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
//		defer stop()
//		key, err := hex.DecodeString(os.Getenv("KEY")) // from `openssl rand -hex 32`, shared by all instances
//		if err != nil {
//			log.Fatal(err)
//		}
//		cfg := raftify.Config{
//			ID:      os.Getenv("ID"),
//			Peers:   map[string]string{"a": "10.0.0.1:7000", "b": "10.0.0.2:7000", "c": "10.0.0.3:7000"},
//			Encrypt: key,
//		}
//		if err := raftify.Run(ctx, "data-"+cfg.ID, raftify.Options{Config: cfg}, job); err != nil {
//			log.Fatal(err)
//		}
//	}
//
//	func job(ctx context.Context) error { // ctx is cancelled when this instance loses leadership
//		for ctx.Err() == nil {
//			if err := payNext(ctx, raftify.FromContext(ctx).Token()); err != nil {
//				return err // the error is logged, and the job restarts on this or another instance
//			}
//		}
//		return nil
//	}
//
// All instances must be running when the cluster starts for the first time. After that, a majority is enough.
// [LoadConfig] reads the settings from a file instead. [Open] returns a [Node], which reports the status and the
// current leader and provides an HTTP handler, whether or not the instance is the leader. To unit test a job, see
// [github.com/baton-ha/baton/raftify/raftifytest.Leadership]. The example directory contains a program that pays
// invoices.
//
// # Guarantees
//
//   - Two instances never hold a valid [Leadership] at the same time, regardless of network faults, crashes and
//     pauses, as long as no clock runs more than 1% fast or slow. The clocks need not be synchronized. This guarantee
//     applies within one cluster: "Bootstrapping a new cluster" explains how a second cluster can arise.
//   - Each [Leadership] has a higher fencing token than every earlier [Leadership] in its cluster, even if the clocks
//     are wrong.
//   - As long as a majority of the voters can reach each other, one of them will soon run the job.
//
// # Side effects that must not happen twice
//
// A process can be paused between checking its leadership and acting on it, and a request can be delayed in the
// network. No election protocol can prevent that. There are two ways to protect against it:
//
//   - Send [Leadership.Token] with every request, including reads. The receiver must reject any token that is lower
//     than the highest token it has seen.
//   - Record the decision with [Node.UpdateRegister] before you act on it. Every later leader will see the decision.
//
// # The data directory
//
// There is no replicated log, but the directory contains a small file with the instance's votes and the register. This
// file must survive restarts. Never copy it, and never restore it from a backup. To replace a machine or a corrupt
// directory, start the instance with the same id and an empty directory. Do not stop another instance until the
// replacement has become a voter, which is when the readyz endpoint of [Node.ServeHTTP] returns 200.
//
// If a majority of the voters lose their directories, the cluster can no longer elect a leader, and the remaining
// instances log an error. To recover, bootstrap a new cluster: stop all instances, empty all directories, and start
// the instances again.
//
// # Bootstrapping a new cluster
//
// If the first [Config.Expect] instances all start with empty directories, they bootstrap a new cluster and log a
// warning. The new cluster's register is empty, and its tokens start at the current wall-clock time. They are higher
// than the old cluster's tokens, provided that the clocks were correct at every startup and the old cluster averaged
// fewer than ten elections per second.
//
// The same happens if the instances accidentally start without their volumes mounted. To return to the old
// directories, stop all instances before you restart the first one with its volume. An instance reads the clock once,
// at startup, and uses that time as a lower bound for its election term. If you repair the mounts one at a time, the
// temporary cluster can issue higher tokens in the meantime, and tokens then go backwards. Once the old directories
// are back, the register has its old value.
//
// A new cluster's tokens do go backwards if a clock was far ahead at any startup in the old cluster. In that case,
// stop all instances, wait for their in-flight requests to finish, and reset the highest token that each receiver has
// recorded.
//
// Before they bootstrap, the instances listen for one election timeout, and they do not bootstrap if any of them
// receives a message from the old cluster in that time. If no message arrives, because of a network partition or
// changed addresses, and the old cluster still has a majority on other instances, the result is a split brain with two
// active leaders. Both leaders log an error when they make contact, but neither stops. To avoid this, empty the
// directories one at a time, or stop all instances of the old cluster first.
//
// # Limits
//
// A cluster has at most 64 instances. Each instance uses one TCP port. The instances authenticate each other's TLS
// connections with a shared key, and anyone who holds that key can impersonate any instance. Programs that replicate
// their own data or remove members should use package driver.
package raftify
