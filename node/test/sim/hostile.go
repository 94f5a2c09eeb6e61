package sim

import (
	"bytes"
	"context"
	"crypto/ed25519"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"math/big"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// attackInterval is the interval between the hostile client's attacks.
const attackInterval = 20 * time.Millisecond

// attack starts a hostile host that sends malformed or abusive requests, frames and exit notices to every port of
// the processors. It leaves some connections open and never reads some responses.
func (c *cluster) attack(f *Fault, _, _ *machine) {
	h := c.net.NewHost("hostile", netip.MustParseAddr("10.0.2.1"))
	rng := rand.New(rand.NewPCG(uint64(f.ID), uint64(f.For)))
	ctx, cancel := context.WithCancel(context.Background())
	c.after(f.For, func() {
		cancel()
		h.Kill(false)
	})
	go func() {
		for ; ctx.Err() == nil; <-time.After(attackInterval) {
			m := c.machines[rng.IntN(len(c.machines))]
			peerAddr := netip.AddrPortFrom(m.addr, 7000).String()
			if rng.IntN(4) == 0 {
				victim, own := oneOf(rng, c.machines...), rand.New(rand.NewPCG(rng.Uint64(), 0))
				go func() {
					if conn, err := h.DialContext(ctx, "tcp", peerAddr); err == nil {
						c.impersonate(ctx, conn, victim.id, own)
					}
				}()
				continue
			}
			text, to := hostileString(rng), oneOf(rng, m.apiAddr(), m.readersAddr(), peerAddr)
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

// impersonate claims to be the node id in one of the election's protocols, without that node's key, and closes raw. It
// ignores write errors, because the node may hang up at any point.
func (c *cluster) impersonate(ctx context.Context, raw net.Conn, id string, rng *rand.Rand) {
	_ = raw.SetDeadline(time.Now().Add(time.Second))
	key, noise := newKey(rng.Uint64(), 0, 0), randomNoise(rng, 1500)
	if rng.IntN(2) == 0 { // Exit notices need no client certificate, so these bytes reach the decoder.
		forged := driver.SignExitNotice(key, core.ExitNotice{ID: core.NodeID(id)})
		_ = driver.SendExitNotice(ctx, raw, oneOf(rng, forged, forged[:rng.IntN(len(forged))], noise))
		return
	}
	protocol := oneOf(rng, "raftify/1", "raftify-gossip/1", "raftify-probe/1")
	conn := tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{protocol}, CurvePreferences: []tls.CurveID{tls.X25519},
		InsecureSkipVerify: true, Certificates: oneOf(rng, nil, []tls.Certificate{selfSigned(id, key)}),
	})
	_, _ = conn.Write(noise)
	if n, _ := conn.Read(make([]byte, 1)); n > 0 {
		c.reportProblem("R3: %v responds in %s to a stranger who claims to be %s", raw.RemoteAddr(), protocol, id)
	}
	_ = conn.Close()
}

// selfSigned returns a certificate like the one that the node id would present if key were its node key.
func selfSigned(id string, key ed25519.PrivateKey) tls.Certificate {
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: id}}
	der, err := x509.CreateCertificate(cryptorand.Reader, template, template, key.Public(), key)
	if err != nil {
		panic(err) // cannot happen: the template and the key are valid
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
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
