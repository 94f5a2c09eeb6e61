package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/baton-ha/baton/node/test/chaos/internal/fabric"
)

func networkKinds() []Kind {
	return []Kind{
		{
			Name: "leader-in-minority", Class: Network, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the network is partitioned, with the leader in the minority", inject: partition(true),
		},
		{
			Name: "leader-in-majority", Class: Network, MinNodes: 3, Short: true, Expect: KeepsLeader,
			Text: "the network is partitioned, with the leader in the majority", inject: partition(false),
		},
		{
			Name: "isolate-leader", Class: Network, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the leader is cut off from nodes and clients; packets are dropped", inject: isolate(fabric.Drop),
		},
		{
			Name: "isolate-leader-reject", Class: Network, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the leader is cut off from nodes and clients; packets are rejected", inject: isolate(fabric.Reject),
		},
		{
			Name: "deaf-leader", Class: Network, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the leader receives no packets from other nodes, but can send", inject: cutOneWay(true, true),
		},
		{
			Name: "mute-leader", Class: Network, MinNodes: 3, Short: true, Expect: ReplacesLeader,
			Text: "the leader's packets to other nodes are lost, but it can receive", inject: cutOneWay(true, false),
		},
		{
			Name: "deaf-follower", Class: Network, MinNodes: 3, Expect: KeepsLeader,
			Text: "a follower receives no packets from other nodes, but can send", inject: cutOneWay(false, true),
		},
		{
			Name: "mute-follower", Class: Network, MinNodes: 3, Expect: KeepsLeader,
			Text: "a follower's packets to other nodes are lost, but it can receive", inject: cutOneWay(false, false),
		},
		{
			Name: "chain", Class: Network, MinNodes: 5, Short: true, Expect: ReplacesLeader,
			Text: "the nodes form a line with the leader at one end; only neighbours are connected (Omni-Paxos: " +
				"chained)", inject: chained,
		},
		{
			Name: "quorum-loss", Class: Network, MinNodes: 5, Short: true, Expect: ReplacesLeader,
			Text:   "all nodes are connected to one follower only, so the leader has no quorum (Omni-Paxos)",
			inject: quorumLoss,
		},
		{
			Name: "constrained-election", Class: Network, MinNodes: 5, Short: true, Expect: ReplacesLeader,
			Text:   "the leader is cut off, and the others are connected only to a follower that lags (Omni-Paxos)",
			inject: constrainedElection,
		},
		{
			Name: "bridge", Class: Network, MinNodes: 5, Expect: KeepsLeader,
			Text: "the network is partitioned, but one node is connected to both sides", inject: bridge,
		},
		{
			Name: "one-link", Class: Network, MinNodes: 3, Exclusive: true, Short: true, Expect: KeepsLeader,
			Text: "the link between the leader and one follower drops all packets", inject: oneLink(fabric.Drop),
		},
		{
			Name: "one-link-reject", Class: Network, MinNodes: 3, Expect: KeepsLeader,
			Text: "the link between the leader and one follower rejects all packets", inject: oneLink(fabric.Reject),
		},
		{
			Name: "flapping", Class: Network, MinNodes: 3, Short: true, Expect: Recovers,
			Text: "some links fail and recover every few hundred milliseconds", inject: flapping,
		},
		{
			Name: "slow-links", Class: Network, MinNodes: 3, Short: true, Expect: Recovers,
			Text: "some links delay packets by up to 200 ms in each direction", inject: slowLinks,
		},
		{
			Name: "lossy-links", Class: Network, MinNodes: 3, Short: true,
			Text: "all links lose, duplicate and reorder packets", inject: lossy,
		},
		{
			Name: "large-packets", Class: Network, MinNodes: 3, Short: true,
			Text: "the leader's large packets are lost, but heartbeats arrive", inject: largePackets,
		},
		{
			Name: "blackout", Class: Network, MinNodes: 3, Exclusive: true, Short: true, Expect: Halts,
			Text: "all links between nodes are cut", inject: blackout,
		},
		{
			Name: "clients-cut", Class: Network, MinNodes: 3, Expect: KeepsLeader,
			Text: "clients cannot reach the leader, but nodes can", inject: clientsCut,
		},
	}
}

type injector = func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error)

// linkFault applies rules to links and returns the fault.
func (w *World) linkFault(detail string, targets []int, rules []linkRule) *Active {
	heal := w.addRules(rules...)
	a := &Active{Detail: detail, Heal: func(context.Context) error { heal(); return nil }}
	for _, i := range targets {
		a.Targets = append(a.Targets, w.label(i))
	}
	return a
}

// others returns all nodes except those in but, in random order.
func (w *World) others(rng *rand.Rand, but ...int) []int {
	rest := slices.DeleteFunc(w.nodes(), func(i int) bool { return slices.Contains(but, i) })
	rng.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	return rest
}

func partition(leaderInMinority bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		lead, err := w.leader(ctx)
		if err != nil {
			return nil, err
		}
		rest := w.others(rng, lead)
		small := (len(rest) + 1 - 1) / 2 // the size of the largest minority
		a := rest[:small]
		b := append(rest[small:], lead)
		if leaderInMinority {
			a = append(rest[:small-1:small-1], lead)
			b = rest[small-1:]
		}
		cut := fabric.Drop
		how := "dropped"
		if rng.IntN(3) == 0 {
			cut = fabric.Reject
			how = "rejected"
		}
		return w.linkFault(fmt.Sprintf("%s | %s, %s", w.name(a...), w.name(b...), how), a,
			bothWays(a, b, fabric.Rule{Cut: cut})), nil
	}
}

func isolate(cut fabric.Cut) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		lead, err := w.leader(ctx)
		if err != nil {
			return nil, err
		}
		rest := append(w.others(rng, lead), w.Home)
		return w.linkFault(w.name(lead)+" is cut off", []int{lead}, bothWays([]int{lead}, rest, fabric.Rule{Cut: cut})),
			nil
	}
}

func cutOneWay(leader, deaf bool) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		pick := func() (int, error) { return w.follower(ctx, rng) }
		if leader {
			pick = func() (int, error) { return w.leader(ctx) }
		}
		who, err := pick()
		if err != nil {
			return nil, err
		}
		rest := w.others(rng, who)
		rule := fabric.Rule{Cut: fabric.Drop}
		if deaf {
			return w.linkFault(w.name(who)+" receives nothing", []int{who}, oneWay(rest, []int{who}, rule)), nil
		}
		return w.linkFault("all packets from "+w.name(who)+" are lost", []int{who}, oneWay([]int{who}, rest, rule)), nil
	}
}

// chained cuts all links except those between neighbours in a line.
func chained(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	line := append([]int{lead}, w.others(rng, lead)...)
	var rules []linkRule
	for i, a := range line {
		for j, b := range line {
			if max(i-j, j-i) > 1 {
				rules = append(rules, linkRule{a, b, fabric.Rule{Cut: fabric.Drop}})
			}
		}
	}
	detail := ""
	for i, n := range line {
		if i > 0 {
			detail += " - "
		}
		detail += w.name(n)
	}
	return w.linkFault(detail, line, rules), nil
}

// star returns rules that cut all links except those of the hub. The nodes in out lose their link to the hub too.
func (w *World) star(hub int, out ...int) []linkRule {
	var rules []linkRule
	for _, a := range w.nodes() {
		for _, b := range w.nodes() {
			if a != b && (a != hub && b != hub || slices.Contains(out, a) || slices.Contains(out, b)) {
				rules = append(rules, linkRule{a, b, fabric.Rule{Cut: fabric.Drop}})
			}
		}
	}
	return rules
}

func quorumLoss(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	hub, err := w.follower(ctx, rng)
	if err != nil {
		return nil, err
	}
	return w.linkFault("all nodes are connected to "+w.name(hub)+" only", []int{hub}, w.star(hub)), nil
}

func constrainedElection(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	hub, err := w.follower(ctx, rng)
	if err != nil {
		return nil, err
	}
	// The hub first has to fall behind the other nodes.
	lag := w.addRules(oneWay([]int{lead}, []int{hub}, fabric.Rule{Cut: fabric.Drop})...)
	wait(ctx, time.Second)
	a := w.linkFault(fmt.Sprintf("%s is cut off, the others are connected to %s only, which lags", w.name(lead),
		w.name(hub)), []int{lead, hub}, w.star(hub, lead))
	lag()
	return a, nil
}

func bridge(_ context.Context, w *World, rng *rand.Rand) (*Active, error) {
	all := w.others(rng)
	mid := all[0]
	rest := all[1:]
	a := rest[:len(rest)/2]
	b := rest[len(rest)/2:]
	return w.linkFault(fmt.Sprintf("%s | %s, %s is connected to both", w.name(a...), w.name(b...), w.name(mid)), all,
		bothWays(a, b, fabric.Rule{Cut: fabric.Drop})), nil
}

func oneLink(cut fabric.Cut) injector {
	return func(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
		lead, err := w.leader(ctx)
		if err != nil {
			return nil, err
		}
		other := w.others(rng, lead)[0]
		return w.linkFault(w.name(lead)+" | "+w.name(other), []int{lead, other},
			bothWays([]int{lead}, []int{other}, fabric.Rule{Cut: cut})), nil
	}
}

func flapping(_ context.Context, w *World, rng *rand.Rand) (*Active, error) {
	all := w.others(rng)
	var links []linkRule
	for i, a := range all {
		for _, b := range all[:i] {
			if rng.IntN(2) == 0 || len(links) == 0 {
				links = append(links, bothWays([]int{a}, []int{b}, fabric.Rule{Cut: fabric.Drop})...)
			}
		}
	}
	seed := rng.Uint64()
	stop := make(chan struct{})
	done := make(chan struct{})
	go func() {
		defer close(done)
		rng := rand.New(rand.NewPCG(seed, 0))
		for {
			heal := w.addRules(links...)
			stopped := pause(stop, time.Duration(50+rng.IntN(700))*time.Millisecond)
			heal()
			if stopped || pause(stop, time.Duration(50+rng.IntN(400))*time.Millisecond) {
				return
			}
		}
	}()
	a := &Active{Detail: fmt.Sprintf("%d links", len(links)/2), Heal: func(context.Context) error {
		close(stop)
		<-done
		return nil
	}}
	for _, l := range links {
		if l.from < l.to {
			a.Targets = append(a.Targets, w.name(l.from)+"-"+w.name(l.to))
		}
	}
	return a, nil
}

// pause waits for d. It returns true if stop was closed first.
func pause(stop <-chan struct{}, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return false
	case <-stop:
		return true
	}
}

func slowLinks(_ context.Context, w *World, rng *rand.Rand) (*Active, error) {
	var rules []linkRule
	var targets []int
	all := w.others(rng)
	for i, a := range all {
		for _, b := range all[:i] {
			if len(rules) > 0 && rng.IntN(2) == 0 {
				continue
			}
			delay := time.Duration(20+rng.IntN(180)) * time.Millisecond
			rules = append(rules, bothWays([]int{a}, []int{b}, fabric.Rule{Delay: delay, Jitter: delay / 10})...)
			targets = append(targets, a, b)
		}
	}
	slices.Sort(targets)
	return w.linkFault(fmt.Sprintf("%d pairs", len(rules)/2), slices.Compact(targets), rules), nil
}

func lossy(_ context.Context, w *World, rng *rand.Rand) (*Active, error) {
	r := fabric.Rule{
		Loss: 0.02 + 0.2*rng.Float64(), Repeat: 0.1 * rng.Float64(),
		Jitter: time.Duration(1+rng.IntN(30)) * time.Millisecond,
	}
	all := w.nodes()
	return w.linkFault(fmt.Sprintf("%.0f%% lost, %.0f%% repeated, delays of up to %v", 100*r.Loss, 100*r.Repeat,
		r.Jitter), all,
		oneWay(all, all, r)), nil
}

func largePackets(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	size := 300 + rng.IntN(900)
	return w.linkFault(fmt.Sprintf("packets of %s above %d bytes are lost", w.name(lead), size), []int{lead},
		oneWay([]int{lead}, w.others(rng, lead), fabric.Rule{MaxBytes: size})), nil
}

func blackout(_ context.Context, w *World, _ *rand.Rand) (*Active, error) {
	all := w.nodes()
	return w.linkFault("all links", all, oneWay(all, all, fabric.Rule{Cut: fabric.Drop})), nil
}

func clientsCut(ctx context.Context, w *World, _ *rand.Rand) (*Active, error) {
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	return w.linkFault("clients | "+w.name(lead), []int{lead},
		bothWays([]int{lead}, []int{w.Home}, fabric.Rule{Cut: fabric.Drop})), nil
}
