package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// A writer sends one account's writes, using the client library of the system under test.
type writer interface {
	// write makes one attempt to send the write with the given nonce. Nonces start at 0.
	write(ctx context.Context, nonce uint64) error
	// home points the writer back at its initial node, if the library sticks to one node at a time.
	home()
	close()
}

// batonWriter sends payments through baton's Go client, with the default options.
type batonWriter struct {
	client  *client.Client
	chain   client.Chain
	account int
}

func (w batonWriter) write(ctx context.Context, nonce uint64) error {
	to := config.PublicKey(load.Key(w.account + 1))
	tx, err := client.BuildTransfer(w.chain, load.Key(w.account), nonce, client.Transfer{To: to, Amount: "1"})
	if err == nil {
		_, err = w.client.Submit(ctx, tx)
	}
	return err
}

func (w batonWriter) home() {
	urls := w.client.URLs()
	w.client.Prefer(urls[w.account%len(urls)])
}

func (w batonWriter) close() { w.client.Close() }

// etcdWriter stores the account's nonce through etcd's client, which sends requests to all nodes in turn.
type etcdWriter struct {
	client *clientv3.Client
	key    string
}

func (w etcdWriter) write(ctx context.Context, nonce uint64) error {
	_, err := w.client.Put(ctx, w.key, string(binary.BigEndian.AppendUint64(nil, nonce+1)))
	return err
}

func (etcdWriter) home() {}

func (w etcdWriter) close() { _ = w.client.Close() }

// clients is the set of clients of one cluster. Each client uses its own account and connections, and sends one write
// at a time.
type clients struct {
	writers []writer
	nonces  []uint64 // number of acknowledged writes, by account
	// deadline limits a single attempt, and timeout limits all attempts of one write together. baton's client needs no
	// deadline. etcd's client has no timeout of its own, so without a deadline it would wait until a dead node returns.
	deadline, timeout time.Duration
}

// errStalled is returned when a write has not been acknowledged within clients.timeout.
var errStalled = errors.New("a write has stalled")

// newClients creates one client per account in s.nonces. Every client knows the addresses of all nodes.
func newClients(s *system) (*clients, error) {
	c := &clients{nonces: s.nonces, timeout: startTimeout}
	if s.name == peerEtcd {
		c.deadline = time.Second // long enough for any write without a fault
	}
	for account := range s.nonces {
		w, err := newWriter(s, account)
		if err != nil {
			c.close()
			return nil, err
		}
		c.writers = append(c.writers, w)
	}
	return c, nil
}

func newWriter(s *system, account int) (writer, error) {
	if s.name != peerEtcd {
		identity, err := load.Identify(chainID, s.addrs()[0])
		if err != nil {
			return nil, err
		}
		cl, err := client.New(s.URLs(), client.Options{})
		return batonWriter{cl, client.Chain(identity), account}, err
	}
	var endpoints []string
	for _, m := range s.members {
		endpoints = append(endpoints, m.Forward)
	}
	cl, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	return etcdWriter{cl, publicHex(account)}, err
}

func (c *clients) close() {
	for _, w := range c.writers {
		w.close()
	}
}

// call records an acknowledged write, from its first attempt to its acknowledgement.
type call struct {
	startedAt, ended time.Time
	errors           int // number of failed attempts
}

// spread distributes the clients evenly over the nodes again. After a fault, they would otherwise stay with whichever
// node responded.
func (c *clients) spread() {
	for _, w := range c.writers {
		w.home()
	}
}

// run sends writes from all clients until during returns, and then waits for the writes in flight. rate is the total
// number of writes per second, or 0 for no limit.
func (c *clients) run(ctx context.Context, rate float64, during func() error) ([]call, error) {
	var interval time.Duration
	if rate > 0 {
		interval = time.Duration(float64(len(c.writers)) / rate * float64(time.Second))
	}
	writing, stop := context.WithCancel(ctx)
	defer stop()
	var (
		running sync.WaitGroup
		mu      sync.Mutex
		calls   []call
		failure error
	)
	for i := range c.writers {
		running.Go(func() {
			next := time.Now().Add(rand.N(interval + 1))
			for localnet.Sleep(writing, time.Until(next)) == nil && writing.Err() == nil {
				done, err := c.writeOnce(ctx, i)
				mu.Lock()
				calls = append(calls, done)
				failure = errors.Join(failure, err)
				mu.Unlock()
				if err != nil {
					return
				}
				// A client that was delayed does not try to catch up, so the load stays steady.
				if next = next.Add(interval); next.Before(done.ended) {
					next = done.ended
				}
			}
		})
	}
	err := during()
	stop()
	running.Wait()
	return calls, errors.Join(err, failure)
}

// writeOnce sends an account's next write, and retries until it is acknowledged.
func (c *clients) writeOnce(ctx context.Context, account int) (call, error) {
	done := call{startedAt: time.Now()}
	for {
		err := c.attempt(ctx, account)
		if err == nil {
			c.nonces[account]++
			done.ended = time.Now()
			return done, nil
		}
		done.errors++
		if time.Since(done.startedAt) >= c.timeout {
			return done, fmt.Errorf("%w: account %d: %w", errStalled, account, err)
		}
		if localnet.Sleep(ctx, time.Millisecond) != nil {
			return done, fmt.Errorf("account %d: %w", account, err)
		}
	}
}

func (c *clients) attempt(ctx context.Context, account int) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.deadline, c.timeout))
	defer cancel()
	return c.writers[account].write(ctx, c.nonces[account])
}
