// Package apptest helps you test an application written with package node/chain.
//
//	func TestBuy(t *testing.T) {
//		c := apptest.New(t, shop.New(), apptest.Options{Balances: apptest.Balances{"ann": {"native": 100}}})
//		c.Send("ann", shop.Buy{Item: "book", Price: chain.NewAmount(30)})
//		if got := c.Balance("ann", "native"); got != "70" {
//			t.Errorf("ann has %s", got)
//		}
//		c.Refused("ann", shop.Buy{Item: "car", Price: chain.NewAmount(3000)})
//	}
//
// Tests refer to accounts by name, such as "ann". [Key] and [Account] derive an account's keys from its name, so they
// are the same in every test.
//
// # Testing without a cluster
//
// [New] runs the application without any nodes, and builds one block per transaction. To check that the application is
// deterministic, it executes each transaction several times, including on a different date. If the results differ, the
// test fails and reports the affected state key. That means that the application depends on the clock, random numbers
// or Go map iteration order, and real nodes would disagree about its state. Scheduled messages and migrations are
// checked in the same way. When the test ends, the whole chain is replayed to detect state kept in Go variables, such
// as a cache. Call [CheckTimeZones] to also detect a dependence on the local time zone.
//
// A transaction with up to about 250 state accesses is always executed over 100 times. Larger transactions are repeated
// less often, down to five executions, and a large Genesis function runs four times. A test can therefore load a
// fixture of 100,000 rows, in Genesis or in chunks of 500. A few executions can miss a dependence on Go map iteration
// order, so test every handler with a small input too.
//
// The test also fails if a version of the application omits one of its maps from [chain.Uses] or cannot read one of
// them, even in a transaction that the test expects to be rejected. A warning is logged for each call that uses more
// than half of an execution limit.
//
// The chain's clock advances only when the test moves it, so you can test a deadline to the millisecond:
//
//	end := c.Now().Add(time.Hour)
//	c.Send("ann", house.Open{End: end})
//	c.WaitUntil(end.Add(-time.Millisecond))
//	c.Send("bob", house.Bid{…})
//	events := c.WaitUntil(end) // the events of the scheduled messages that ran
//
// # Testing with a cluster
//
// [NewCluster] runs real nodes inside the test process. The test can kill and restart them:
//
//	c := apptest.NewCluster(t, 3, shop.New(), options)
//	c.Kill(c.Leader())
//	c.Send("ann", shop.Buy{…}) // executed by the new leader
//	c.RequireConverged()
//
// In virtual time a cluster test runs faster, and cannot time out on a slow machine. Run it inside a testing/synctest
// bubble and set Options.Virtual:
//
//	synctest.Test(t, func(t *testing.T) {
//		c := apptest.NewCluster(t, 3, shop.New(), apptest.Options{Virtual: true})
//
// # Simulation
//
// [Simulate] generates random messages and faults, and checks your application's invariants after every block:
//
//	apptest.Simulate(t, shop.New(), func(r chain.Reader) error { … })
package apptest
