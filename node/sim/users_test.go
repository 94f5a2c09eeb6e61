package sim

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/sim/simulated"
)

// payers is the number of funded accounts, and so the most payments that can be open at a time.
const payers = 256

// shop is a lab of five processors and two replicas. Its users are on another machine, and pay one account through the
// Go client with its default options.
type shop struct {
	*lab
	host     *simulated.Host
	payers   chan *account // those without an open payment
	receiver ed25519.PublicKey

	open     sync.WaitGroup // the calls of serve
	paid     atomic.Int64   // payments with a receipt
	calls    atomic.Int64
	requests atomic.Int64 // each transaction of a list counts
}

const usersHost = "users"

// inShop runs a test, and then checks that each acknowledged payment was made exactly once.
func inShop(t *testing.T, seed uint64, roundTrip time.Duration, tune func(*node.Config), test func(*shop)) {
	t.Helper()
	fund := map[string]uint64{}
	for i := range uint64(payers) {
		fund[hex.EncodeToString(publicKey(newKey(i, 8, 0)))] = 1 << 40
	}
	o := Options{Seed: seed, Plan: &Plan{Nodes: 5, Replicas: 2}, Tune: tune}
	inLabWith(t, o, fund, roundTrip, func(l *lab) {
		s := &shop{
			lab: l, host: l.net.NewHost(usersHost, netip.MustParseAddr("10.0.1.2")),
			payers: make(chan *account, payers), receiver: publicKey(newKey(0, 9, 0)),
		}
		for i := range uint64(payers) {
			s.payers <- &account{key: newKey(i, 8, 0)}
		}
		for _, m := range l.all() {
			s.connect(usersHost, m.id, func(r *simulated.Route) { r.Delay = roundTrip / 2 })
		}
		test(s)
		last := s.newUser(l.machines, 0)
		defer last.Close()
		if got := s.balance(last); got != s.paid.Load() {
			l.t.Errorf("the receiver has %d after %d acknowledged payments", got, s.paid.Load())
		}
	})
}

// connect changes both routes between two hosts.
func (s *shop) connect(a, b string, change func(*simulated.Route)) {
	s.net.Change(a, b, change)
	s.net.Change(b, a, change)
}

// user is one program with a client.
type user struct {
	*client.Client
	first *machine // the node that it asks first

	mu      sync.Mutex
	longest time.Duration // of its calls
}

// newUsers returns one user for each machine, who asks that machine first. The users of a processor know all
// processors, and those of a replica know only that replica.
func (s *shop) newUsers() []*user {
	var users []*user
	for i := range s.machines {
		users = append(users, s.newUser(s.machines, i))
	}
	for i := range s.replicas {
		users = append(users, s.newUser(s.replicas[i:i+1], 0))
	}
	return users
}

func (s *shop) newUser(known []*machine, first int) *user {
	h := client.NewHTTP(s.host.DialContext)
	h.Transport = countingTransport{h.Transport.(*http.Transport), &s.requests}
	c, err := client.New(urls(slices.Concat(known[first:], known[:first])), client.Options{HTTP: h})
	if err != nil {
		s.t.Fatal(err)
	}
	return &user{Client: c, first: known[first]}
}

type countingTransport struct {
	*http.Transport
	requests *atomic.Int64
}

func (c countingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := r.GetBody()
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}
	c.requests.Add(int64(max(1, bytes.Count(text, []byte(`"payload"`)))))
	return c.Transport.RoundTrip(r)
}

// callLimit ends a call that would never be answered.
const callLimit = 20 * time.Second

// pay makes one payment.
func (s *shop) pay(u *user) {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	a := <-s.payers
	transfer := `{"type":"transfer","to":"` + hex.EncodeToString(s.receiver) + `","asset":"native","amount":"1"}`
	tx, err := client.Build(client.Chain{ID: chainID}, a.key, a.nonce, 0,
		json.RawMessage(transfer), json.RawMessage(`{"type":"work","padding":""}`))
	if err == nil {
		_, err = u.Submit(ctx, tx)
	}
	if err != nil {
		s.t.Errorf("%v: the user of %s: %v", s.now(), u.first.id, err)
		return
	}
	a.nonce++
	s.paid.Add(1)
	s.payers <- a
}

// balance reads the balance of the receiver. It must include all payments that were acknowledged before.
func (s *shop) balance(u *user) int64 {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	before := s.paid.Load()
	a, err := u.Account(ctx, s.receiver)
	got, _ := strconv.ParseInt(a.Balances[chain.NativeAsset], 10, 64) // 0 without a balance
	if err != nil || got < before {
		s.t.Errorf("%v: the user of %s reads %d after %d payments: %v", s.now(), u.first.id, got, before, err)
	}
	return got
}

// call makes one payment or one read, and records its time.
func (s *shop) call(u *user, writes bool) {
	began := time.Now()
	s.calls.Add(1)
	if writes {
		s.pay(u)
	} else {
		s.balance(u)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.longest = max(u.longest, time.Since(began))
}

// serve has the users make 100 calls a second together, half of them payments. The calls come at random
// moments, and do not wait for each other. Some may still be open when serve returns, so that a fault can hit them.
func (s *shop) serve(users []*user, length time.Duration) {
	const mean = 10 * ms
	for end := time.Now().Add(length); time.Now().Before(end); {
		<-time.After(time.Duration(s.rng.ExpFloat64() * float64(mean)))
		u := users[s.rng.IntN(len(users))]
		writes := s.rng.IntN(2) == 0
		s.open.Go(func() { s.call(u, writes) })
	}
}

func closeAll(users []*user) {
	for _, u := range users {
		u.Close()
	}
}
