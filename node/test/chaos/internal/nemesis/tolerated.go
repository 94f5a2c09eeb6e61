package nemesis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/test/chaos/internal/fabric"
)

const (
	// observationTime is how long the cluster must remain undisturbed by a tolerated fault.
	observationTime = 30 * time.Second
	// settleTime is how long the effects of a stall or a disturbance may last.
	settleTime = 3 * time.Second
)

// toleratedKinds returns the faults that must not even cause an election. Showing that takes time, so they are left out
// of short runs and soak runs.
func toleratedKinds() []Kind {
	return []Kind{
		{
			Name: "sustained-loss", Class: Network, MinNodes: 3, Exclusive: true, needs: noneSpared, Expect: Undisturbed,
			Text:   "all links lose 5 % of the packets while a follower is down; the leader must not change",
			inject: sustainLoss,
		},
		{
			Name: "power-off", Class: Network, MinNodes: 3, Exclusive: true, needs: noneSpared, Expect: Undisturbed,
			Text:   "a minority is powered off and ignores ARP requests; the others must serve reads undisturbed",
			inject: powerOffMinority,
		},
		{
			Name: "connection-flood", Class: Network, MinNodes: 3, Exclusive: true, needs: noneSpared, Expect: Undisturbed,
			Text:   "a stranger floods the peer port; the leader must not change, and a restarted follower must rejoin",
			inject: floodPeerPorts,
		},
	}
}

func sustainLoss(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	w.awaitFast(ctx)
	down, err := w.reserveKillable(ctx, rng, false)
	if err != nil {
		return nil, err
	}
	w.Cluster.Nodes[down].Kill()
	heal := w.addRules(oneWay(w.nodes(), w.nodes(), fabric.Rule{Loss: 0.05})...)
	defer heal()
	w.expectUndisturbed(ctx, "5 % packet loss", func() error { return nil })
	return w.restartOnHeal("5 % lost while "+w.name(down)+" is down", down), nil
}

// powerOffMinority differs from a partition in that packets for the dead machines never leave the sender. Its kernel
// queues them while it waits for an ARP reply, and charges them to their socket. Each linearizable read adds to that
// queue, because it makes the leader send a heartbeat to every member.
func powerOffMinority(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	w.awaitFast(ctx)
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	dead := w.others(rng, lead)[:(len(w.Cluster.Nodes)-1)/2]
	live := w.others(rng, dead...)
	if !w.reserve(dead...) {
		return nil, ErrNoVictim
	}
	// Cut the links first, so that the other nodes receive no resets.
	reconnect := w.addRules(bothWays(dead, append(w.nodes(), w.Home), fabric.Rule{Cut: fabric.Drop})...)
	defer reconnect()
	w.killEach(dead)
	for _, i := range live {
		for _, j := range dead {
			err = errors.Join(err, w.Fabric.Device(i).HideNeighbour(w.Fabric.Device(j).Addr))
		}
	}
	reads := 0
	w.expectUndisturbed(ctx, "powering off "+w.name(dead...), func() error {
		for _, i := range slices.Repeat(live, 50) {
			if err := w.readLinearizable(ctx, i); err != nil {
				return err
			}
			reads++
		}
		return w.checkResponsive(ctx, lead, live)
	})
	var ignored int64
	for _, i := range live {
		ignored += w.Fabric.Device(i).RevealNeighbours()
	}
	if ignored == 0 {
		err = errors.Join(err, errors.New("no node sent an ARP request for a dead machine"))
	}
	a := w.restartOnHeal(fmt.Sprintf("%s ignored %d ARP requests during %d reads", w.name(dead...), ignored, reads),
		dead...)
	if err != nil {
		return nil, errors.Join(err, a.Heal(ctx))
	}
	return a, nil
}

// readLinearizable reads an arbitrary account from node i, and returns an error if that takes more than a second.
func (w *World) readLinearizable(ctx context.Context, i int) error {
	return w.Cluster.Nodes[i].GetJSON(ctx, time.Second, "/v1/accounts/"+strings.Repeat("11", 32), &struct{}{})
}

// checkResponsive returns an error if the cluster status at the observer reports that one of the nodes is unreachable.
func (w *World) checkResponsive(ctx context.Context, observer int, nodes []int) error {
	var c api.Cluster
	if err := w.Cluster.Nodes[observer].GetJSON(ctx, settleTime, "/v1/cluster", &c); err != nil {
		return err
	}
	for _, m := range c.Members {
		for _, p := range m.Problems {
			unreachable := p.Reason == api.ReasonUnresponsive || p.Reason == api.ReasonPeerLink
			if unreachable && slices.Contains(nodes, w.Cluster.Node(m.ID).Index) {
				return fmt.Errorf("status reports %s as %s", m.ID, p.Reason)
			}
		}
	}
	return nil
}

// floodPeerPorts floods both the leader and the follower that restarts, because each must connect to the other.
func floodPeerPorts(ctx context.Context, w *World, rng *rand.Rand) (*Active, error) {
	w.awaitFast(ctx)
	lead, err := w.leader(ctx)
	if err != nil {
		return nil, err
	}
	follower := w.others(rng, lead)[0]
	f := startFlood(ctx, w.stalls, w.Cluster.Nodes[lead].PeerAddr, w.Cluster.Nodes[follower].PeerAddr)
	restartAt, restarted := time.Now().Add(observationTime/3), false
	w.expectUndisturbed(ctx, "a flood of connections", func() error {
		if !restarted && time.Now().After(restartAt) {
			restarted = true
			if w.Watcher.Status(follower).State == api.StateLeader { // after an election that was excused
				lead, follower = follower, lead
			}
			err = w.expectRejoin(ctx, follower)
		}
		return nil
	})
	if err := errors.Join(err, f.stop()); err != nil {
		return nil, err
	}
	return w.linkFault(fmt.Sprintf("%d idle connections and %d handshakes to %s", f.idle.Load(), f.handshakes.Load(),
		w.name(lead, follower)), []int{lead, follower}, nil), nil
}

// expectRejoin restarts node i, and reports a violation unless the node then finds the leader and receives new blocks.
func (w *World) expectRejoin(ctx context.Context, i int) error {
	w.Cluster.Nodes[i].Kill()
	if err := w.start(i); err != nil {
		return err
	}
	startedAt := time.Now()
	err := w.waitUntil(ctx, detectionTimeout, func() bool {
		s := w.Watcher.Status(i)
		return s.Up && s.At.After(startedAt) && s.Leader != "" && w.readLinearizable(ctx, i) == nil
	})
	if err == nil {
		height := w.Watcher.Height()
		err = w.waitUntil(ctx, detectionTimeout, func() bool { return w.Watcher.Status(i).Height > height })
	}
	if err == nil {
		w.Log("          %s rejoined after %.1f s", w.name(i), time.Since(startedAt).Seconds())
	} else if ctx.Err() == nil {
		w.reportViolation("%s did not rejoin after a restart: %v", w.name(i), err)
	}
	return nil
}

// expectUndisturbed watches the cluster for observationTime, and calls probe continuously. A disturbance is an election
// or an error from probe. Every client must also be served.
//
// A busy machine can disturb any cluster, so a disturbance that follows a stall of this process is excused, and the
// time around it does not count. The machine may also have stalled only a node. The first unexcused disturbance
// therefore just extends the observation, and the second is a violation.
func (w *World) expectUndisturbed(ctx context.Context, fault string, probe func() error) {
	start := time.Now()
	defer w.expectService(ctx, start)
	var first error
	excused := 0
	term := w.highestTerm()
	for end := start.Add(observationTime); time.Now().Before(end); wait(ctx, 50*time.Millisecond) {
		probedAt := time.Now()
		err := probe()
		if now := w.highestTerm(); now > term {
			err = fmt.Errorf("an election raised the term from %d to %d", term, now)
		}
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			continue
		case w.stalls.stalledSince(probedAt.Add(-settleTime)):
			if excused++; excused == maxTrials {
				w.report(checker.Inconclusive, "this machine stalled before each of %d disturbances: %v", excused, err)
				return
			}
			w.Log("          excused because this machine stalled: %v", err)
			end = end.Add(2 * settleTime)
		case first == nil:
			w.Log("          watching for longer: %v", err)
			first, end = err, time.Now().Add(2*observationTime)
		default:
			w.reportViolation("%s disturbed the cluster twice: %v; %v", fault, first, err)
			return
		}
		wait(ctx, settleTime)
		term = w.highestTerm()
	}
}

func (w *World) highestTerm() (term uint64) {
	for _, s := range w.Watcher.Last() {
		term = max(term, s.Term)
	}
	return term
}
