// Package raftify runs a job on exactly one of a few instances of a program. The instances elect a leader among
// themselves, and need no other server. If the leader fails, another instance takes over in less than a second. Three
// instances survive one failure, and five survive two.
//
// # A complete program
//
// All instances run this code, each with its own id and its own directory:
//
//	func main() {
//		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
//		defer stop()
//		key, err := hex.DecodeString(os.Getenv("KEY")) // from `openssl rand -hex 32`, the same for all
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
//	func job(ctx context.Context) error { // ctx ends when this instance stops leading
//		for ctx.Err() == nil {
//			if err := payNext(ctx, raftify.FromContext(ctx).Token()); err != nil {
//				return err // is logged, and the job starts again, here or elsewhere
//			}
//		}
//		return nil
//	}
//
// The very first start needs all instances. From then on a majority is enough. [LoadConfig] reads the settings from a
// file instead. [Open] returns a [Node], which has the status, the current leader and an HTTP handler, also on
// instances that do not lead. For unit tests of a job see [github.com/baton-ha/baton/raftify/raftifytest.Leadership].
// The directory example has a program that pays invoices.
//
// # Promise
//
//   - At no instant do two instances have a valid [Leadership], whatever the network, crashes and pauses do, as long as
//     no clock runs more than 1 % fast or slow. The clocks need not show the same time. This holds within one
//     cluster: see "A new cluster" for how a second one can arise.
//   - Each Leadership has a greater token than all before it in its cluster, whatever the clocks do.
//   - While a majority of the voters can reach each other, one of them runs the job soon.
//
// # Effects that must not happen twice
//
// A process may be paused between the check of its leadership and the effect, and a request may be delayed on its way.
// No election can prevent that. There are two remedies:
//
//   - Send [Leadership.Token] with each request, also with reads. The receiver refuses a token that is smaller than
//     one that it has seen.
//   - Record the decision with [Node.UpdateRegister] first, and act afterwards. Each later leader finds it.
//
// # The directory
//
// There is no log, but the directory has a small file with the votes of an instance and the register. It must survive
// restarts. Never copy it, and never restore it from a backup. To replace a machine or a damaged directory, start the
// instance with the same id and an empty directory. Stop the next instance only when this one has its vote: then readyz
// of [Node.ServeHTTP] answers 200.
//
// Without a majority of the voters' directories the cluster has no leader any more, and the remaining instances log an
// error. The way out is a new cluster: stop all instances, empty all directories, and start them again.
//
// # A new cluster
//
// If the [Config.Expect] first instances all start with empty directories, they bootstrap a new cluster, and log a
// warning. Its register is empty. Its tokens begin at the time of the clock. They are above those of the old cluster if
// the clocks were right at each start, and the old cluster had fewer than ten elections a second on average.
//
// The same happens if the instances start without their volumes. To return to the old directories, stop all instances
// before you start the first one with its disk. An instance reads the clock once, at startup, and campaigns with a term
// of at least that time. If you repair the mounts one at a time, the temporary cluster can issue higher tokens in the
// meantime, and tokens then go back. After the return, the register has its old value.
//
// Tokens do go back in a new cluster if a clock was far ahead at any start of the old one. Then stop all instances,
// wait for their last requests, and reset the receivers' tokens.
//
// The instances listen for one election timeout first, and do not bootstrap if a message of the old cluster reaches
// any of them by then. If none does, because of a cut network or new addresses, and the old cluster still has a
// majority on other instances, two leaders are active. Both log an error when they meet, and neither stops. So empty
// the directories one at a time, or else stop all instances of the old cluster first.
//
// # Limits
//
// A cluster has at most 64 instances. Each uses one port, for UDP and TCP. Messages are encrypted, and any holder of
// the key can act as any instance. Programs that replicate their own data, or that remove members, use package driver.
package raftify
