package main

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"syscall"

	"github.com/baton-ha/baton/node/test/bench/internal/delay"
)

// insideEnv is the environment variable that tells the process that it already runs in its own namespaces.
const insideEnv = "BATON_BENCH_INSIDE"

// network gives each node its own network namespace, and connects the namespaces through a bridge. Each namespace and
// its bridge port are named after the node's address.
type network struct {
	hosts int
	// router, if set, carries the packets between nodes. The bridge then carries only the clients' packets.
	router *delay.Router
}

// newNetwork creates the bridge. It first executes this process again in new network and mount namespaces, so that
// nothing is left behind on the machine. It requires iproute2, and either root or user namespaces.
func newNetwork(ctx context.Context) (*network, error) {
	if os.Getenv(insideEnv) == "" {
		args := []string{"env", insideEnv + "=1", "unshare", "--net", "--mount"}
		if os.Geteuid() != 0 { // a user namespace would keep root from running PostgreSQL as another user
			args = append(args, "--map-root-user")
		}
		return nil, syscall.Exec("/usr/bin/env", append(args, os.Args...), os.Environ())
	}
	return &network{}, shell(ctx, `mount -t tmpfs none /run
		ip link add switch up type bridge
		ip address add 10.99.0.254/24 dev switch`, "")
}

// addHosts creates count namespaces and returns their addresses. It returns nil if n is nil.
func (n *network) addHosts(ctx context.Context, count int) (hosts []string, err error) {
	if n == nil {
		return nil, nil
	}
	for range count {
		n.hosts++
		host := fmt.Sprint("10.99.0.", n.hosts)
		hosts = append(hosts, host)
		if err := shell(ctx, `ip netns add $0
			ip link add $0 up master switch type veth peer name eth0 netns $0
			ip -n $0 address add $0/24 dev eth0
			ip -n $0 link set eth0 up
			ip -n $0 link set lo up`, host); err != nil {
			return nil, err
		}
	}
	return hosts, nil
}

// delayPackets sends a host's packets for other hosts through the router, if there is one. The route covers only the
// lower half of the subnet, and so excludes the bridge's address, which the clients use.
func (n *network) delayPackets(ctx context.Context, host string, meter *delay.Meter) error {
	if n.router == nil {
		return nil
	}
	if err := n.router.AddDevice("delayed", netip.MustParseAddr(host), meter); err != nil {
		return err
	}
	return shell(ctx, `ip link set delayed netns $0
		ip -n $0 address add $0/25 dev delayed
		ip -n $0 link set delayed up`, host)
}

// onHost returns a command line that runs command in the namespace of host.
func onHost(host string, command []string) []string {
	return append([]string{"nsenter", "--net=/run/netns/" + host}, command...)
}

// cut drops all packets to and from a host, without taking its link down.
func (*network) cut(ctx context.Context, host string) error {
	return shell(ctx, "exec bridge link set dev $0 state disabled", host)
}

func (*network) heal(ctx context.Context, host string) error {
	return shell(ctx, "exec bridge link set dev $0 state forwarding", host)
}

func shell(ctx context.Context, script, host string) error {
	if out, err := exec.CommandContext(ctx, "sh", "-ec", script, host).CombinedOutput(); err != nil {
		return fmt.Errorf("change the network: %w: %s", err, out)
	}
	return nil
}
