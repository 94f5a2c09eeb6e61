package localnet

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
)

const (
	// PortStep is the offset between the ports of consecutive nodes, as assigned by `baton init`.
	PortStep = 10
	loopback = "127.0.0.1"
	// This range is below Linux's ephemeral port range, so that an outgoing connection cannot take a node's port while
	// the node is down.
	firstPort = 20000
	lastPort  = 32000
)

// FindPorts returns a base port at which all ports for n nodes are free. The ports stay reserved until ctx is
// canceled: no other call to FindPorts, in any process, returns them, even while the nodes are down.
func FindPorts(ctx context.Context, n int) (int, error) {
	var err error
	for range 100 {
		base := firstPort + rand.IntN((lastPort-firstPort)/PortStep-n)*PortStep
		if err = reservePorts(ctx, base, n); err == nil {
			return base, nil
		}
	}
	return 0, fmt.Errorf("no free ports between %d and %d: %w", firstPort, lastPort, err)
}

// reservePorts reserves the port ranges of n nodes until ctx is canceled. As a lock, it binds the last UDP port in
// each range, which nodes do not use.
func reservePorts(ctx context.Context, base, n int) (err error) {
	var locks []net.PacketConn
	release := func() {
		for _, lock := range locks {
			_ = lock.Close()
		}
	}
	for i := 1; i <= n && err == nil; i++ {
		var lock net.PacketConn
		addr := net.JoinHostPort(loopback, strconv.Itoa(base+PortStep*i-1))
		if lock, err = new(net.ListenConfig).ListenPacket(ctx, "udp", addr); err == nil {
			locks = append(locks, lock)
		}
	}
	if err == nil { // the check binds the ports, so only the lock holder may run it
		err = CheckPorts(ctx, base, n)
	}
	if err != nil {
		release()
		return err
	}
	context.AfterFunc(ctx, release)
	return nil
}

// CheckPorts returns an error if any port that n nodes would need is in use. It checks the peer, API and replica
// sync ports.
func CheckPorts(ctx context.Context, base, n int) error {
	var lc net.ListenConfig
	for i := range n {
		for _, offset := range []int{0, 2, 3} {
			port := base + PortStep*i + offset
			addr := net.JoinHostPort(loopback, strconv.Itoa(port))
			l, err := lc.Listen(ctx, "tcp", addr)
			if err != nil {
				return fmt.Errorf("port %d is in use: %w", port, err)
			}
			_ = l.Close()
		}
	}
	return nil
}
