// Package apptest tests an application of your own (package node/chain).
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
// [New] runs the application alone, with one block for each transaction. It executes each transaction several times,
// also at another date and in other time zones. The test fails, and names the key, if the results differ: then the
// application depends on a clock, on the machine's zone, on random numbers or on the order of a Go map, and its nodes
// could not agree. Scheduled messages and migrations get the same check. It changes time.Local for a moment, which
// parallel tests can see. At the end of the test it executes the whole chain again, which finds a cache in a variable.
//
// The test fails if a version does not list one of its maps in [chain.Uses], or cannot read one, even where the test
// expects a rejection. Its log has a warning for each call that has used more than half of a limit.
//
// The clock of such a chain does not advance until the test moves it. So a deadline can be tested to the millisecond:
//
//	end := c.Now().Add(time.Hour)
//	c.Send("ann", house.Open{End: end})
//	c.WaitUntil(end.Add(-time.Millisecond))
//	c.Send("bob", house.Bid{…})
//	events := c.WaitUntil(end) // of the work that was due
//
// [NewCluster] runs real nodes in this process. A test can kill and start them:
//
//	c := apptest.NewCluster(t, 3, shop.New(), options)
//	c.Kill(c.Leader())
//	c.Send("ann", shop.Buy{…}) // by the next leader
//	c.Same()
//
// Such a test is faster in virtual time, and a slow machine cannot fail it. Put it into a bubble of testing/synctest,
// and set Options.Virtual:
//
//	synctest.Test(t, func(t *testing.T) {
//		c := apptest.NewCluster(t, 3, shop.New(), apptest.Options{Virtual: true})
//
// [Simulate] draws messages and faults by itself, and checks a rule of the application after every block:
//
//	apptest.Simulate(t, shop.New(), func(r chain.Reader) error { … })
//
// Accounts have names. [Key] and [Account] return the keys of a name, which are the same in every test.
package apptest
