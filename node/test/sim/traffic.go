package sim

import (
	"context"
	"maps"
	"slices"

	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
)

// traffic is one set of clients with their own accounts. Each recovery stops the current set, because its clients
// cannot continue once an acknowledged payment has been lost.
type traffic struct {
	*load.Load
	history *checker.Era // history of the cluster that it used; nil until started
	cancel  context.CancelFunc
}

// newTraffic returns as many sets of clients as the plan may need, and the genesis balances of their accounts.
func newTraffic(o Options) (all []*traffic, fund map[string]uint64) {
	count := 1
	recoveries := slices.Concat(recoveryKinds, disasterKinds)
	for _, f := range o.Plan.Faults {
		if slices.ContainsFunc(recoveries, func(k faultKind) bool { return k.name == f.Kind }) {
			count += 2
		}
		if f.Kind == "restore-all" { // a recovery may be followed by two restores
			count++
		}
	}
	fund = map[string]uint64{}
	for i := range uint64(count) {
		l := load.New(load.Config{
			Groups: groups, Members: members, Readers: 2, Bursts: members, Rate: o.Plan.Rate, Seed: o.Seed + i<<40,
			Nondeterministic: o.Plan.Dated,
		})
		if o.Plan.Retention > 0 {
			l.ExpectPruning()
		}
		maps.Copy(fund, l.Fund())
		all = append(all, &traffic{Load: l})
	}
	return all, fund
}

// startLoad starts the next set of clients, which send their requests to the given machines.
func (c *cluster) startLoad(on []*machine) {
	t := c.traffic[slices.Index(c.traffic, c.load)+1]
	ctx, cancel := context.WithCancel(context.Background())
	t.history = c.history
	t.cancel = cancel
	t.UseHTTP(c.http)
	c.load = t
	if err := t.Start(ctx, chainID, urls(on)); err != nil {
		c.reportProblem("start the clients: %v", err)
	}
}

// stopLoad stops the current clients without waiting for outstanding responses.
func (c *cluster) stopLoad() {
	c.load.cancel()
	c.load.Finish(context.Background())
}

// checkTraffic checks the responses that all clients received against the chain.
func (c *cluster) checkTraffic(chain *checker.Chain, r *Report) (all []*checker.Verdict) {
	ops := c.probes.all()
	var violations []string
	for _, t := range c.traffic[:slices.Index(c.traffic, c.load)+1] {
		binding := t.history.BindingOps(t.Ops(), chain)
		ops = append(ops, binding...)
		violations = append(violations, t.Violations()...)
		all = append(all, chain.CheckOrder(binding, t.Accounts, c.fund))
		r.Acks += t.Acks()
	}
	return append(all, chain.CheckReceipts(ops, violations))
}
