package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"time"

	"github.com/baton-ha/baton/raftify/driver"
)

// attackInterval is the interval between the hostile client's attacks.
const attackInterval = 20 * time.Millisecond

// attack starts a hostile host that sends malformed or abusive requests, frames and datagrams to every port of the
// processors. It leaves some connections open and never reads some responses.
func (c *cluster) attack(f *Fault, _, _ *machine) {
	h := c.net.NewHost("hostile", netip.MustParseAddr("10.0.2.1"))
	rng := rand.New(rand.NewPCG(uint64(f.ID), uint64(f.For)))
	ctx, cancel := context.WithCancel(context.Background())
	c.after(f.For, func() {
		cancel()
		h.Kill(false)
	})
	go func() {
		datagrams, err := h.ListenPacket(ctx, "udp", "10.0.2.1:0")
		if err != nil {
			c.reportProblem("the hostile client has no port: %v", err)
			return
		}
		for ; ctx.Err() == nil; <-time.After(attackInterval) {
			m := c.machines[rng.IntN(len(c.machines))]
			gossip := netip.AddrPortFrom(m.addr, 7000)
			if rng.IntN(4) == 0 {
				// The write may fail once the hostile host has been killed.
				_, _ = datagrams.(driver.DatagramConn).WriteToUDPAddrPort(randomNoise(rng, 1500), gossip)
				continue
			}
			text, to := hostileString(rng),
				oneOf(rng, m.apiAddr(), m.readersAddr(), m.addr.String()+":7001", gossip.String())
			keep := rng.IntN(4) == 0
			go func() {
				conn, err := h.DialContext(ctx, "tcp", to)
				if err != nil {
					return
				}
				_, _ = conn.Write(text) // the node may have closed the connection
				if !keep {
					_ = conn.SetReadDeadline(time.Now().Add(time.Second))
					_, _ = conn.Read(make([]byte, 1<<12))
					_ = conn.Close()
				}
			}()
		}
	}()
}

func randomNoise(rng *rand.Rand, most int) []byte {
	b := make([]byte, rng.IntN(most))
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

// hostileString returns a random malformed or abusive payload to send on a new connection. A node must survive all of
// them.
func hostileString(rng *rand.Rand) []byte {
	post := func(length int, body []byte) []byte {
		return fmt.Appendf(nil, "POST /v1/transactions HTTP/1.1\r\nHost: 10.0.0.1:7002\r\nContent-Length: %d\r\n\r\n%s",
			length, body)
	}
	switch rng.IntN(10) {
	case 0:
		return post(1<<40, nil)
	case 1: // announces a large body and sends none
		return post(1<<20, []byte("{"))
	case 2: // too large
		return post(2<<20, bytes.Repeat([]byte(" "), 2<<20))
	case 3: // deeply nested
		body := bytes.Repeat([]byte("["), 1<<18)
		return post(len(body), body)
	case 4:
		body := []byte(`{"payload":"{\"chain_id\":\"sim\",\"nonce\":0,\"messages\":[]}","signature":"00"}`)
		return post(len(body), body)
	case 5: // an event stream that nobody reads
		return []byte("GET /v1/events HTTP/1.1\r\nHost: 10.0.0.1:7002\r\n\r\n")
	case 6: // many responses that nobody reads
		return bytes.Repeat([]byte("GET /v1/blocks?from=0&limit=1000 HTTP/1.1\r\nHost: 10.0.0.1:7002\r\n\r\n"), 100)
	case 7: // the start of a TLS connection
		return append([]byte{22, 3, 1, 255, 255, 1}, randomNoise(rng, 1000)...)
	case 8: // a frame header that declares the maximum length
		return append([]byte{255, 255, 255, 255}, randomNoise(rng, 1000)...)
	}
	return randomNoise(rng, 1<<14)
}
