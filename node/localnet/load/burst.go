package load

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/client"
)

// maxWaiting is the number of transactions per account that a node will hold while it waits for earlier nonces.
const maxWaiting = 64

// NoteType is the type of a message that carries text and transfers nothing. Only test applications support it.
const NoteType = "note"

// Burst sends the given number of payments concurrently from a dedicated account, each through a random node, and
// retries them until they are final. Each payment includes a note of noteBytes bytes, unless noteBytes is 0.
//
// Burst returns immediately, and Finish waits for the responses. It does nothing if all of the Config.Bursts accounts
// are busy. It must be called between Start and Finish.
func (l *Load) Burst(payments, noteBytes int) {
	if b := l.takeIdle(); b != nil {
		l.writers.Go(func() {
			defer b.release()
			b.send(payments, noteBytes)
		})
	}
}

// takeIdle reserves an idle burst account. It returns nil if all are busy.
func (l *Load) takeIdle() *burstAccount {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.idle) == 0 {
		return nil
	}
	b := l.idle[0]
	l.idle = l.idle[1:]
	return b
}

func (b *burstAccount) release() {
	b.l.mu.Lock()
	defer b.l.mu.Unlock()
	b.l.idle = append(b.l.idle, b)
}

// burstAccount is one of the Config.Bursts accounts, which are reserved for Burst, SendBatch and PayLate.
type burstAccount struct {
	l       *Load
	ctx     context.Context
	account int
	nonce   uint64
}

// chain returns the chain to sign for. It asks a node only if no other client of the load has done so.
func (b *burstAccount) chain() (client.Chain, error) {
	if known := b.l.chain.Load(); known != nil {
		return *known, nil
	}
	cl, err := b.l.client(b.account)
	if err != nil {
		return client.Chain{}, err
	}
	return cl.Chain(b.ctx)
}

func (b *burstAccount) send(payments, noteBytes int) {
	chain, err := b.chain()
	if err != nil {
		if b.ctx.Err() == nil {
			b.l.reportViolation("get the chain ID: %v", err)
		}
		return
	}
	rng := rand.New(rand.NewPCG(b.l.cfg.Seed, uint64(b.account)<<32|b.nonce))
	free := make(chan struct{}, maxWaiting)
	var open sync.WaitGroup
	for range payments {
		free <- struct{}{}
		op := Op{
			Client: b.account, Group: b.l.cfg.Groups, Kind: Transfer, Account: b.account, To: b.l.burstPayee(b.account),
			Amount: 1, Nonce: b.nonce, Call: b.l.now(),
		}
		b.nonce++
		node := rng.IntN(len(b.l.urls))
		open.Go(func() {
			b.pay(chain, &op, node, noteBytes)
			<-free
		})
	}
	open.Wait()
}

// pay resends a payment until it is final. A node may reject the payment for as long as an earlier nonce is missing.
func (b *burstAccount) pay(chain client.Chain, op *Op, node, noteBytes int) {
	l := b.l
	defer func() {
		op.Return = l.now()
		l.record(*op)
	}()
	messages := []json.RawMessage{fmt.Appendf(nil, `{"type":"transfer","to":"%s","asset":"native","amount":"1"}`,
		l.Accounts[op.To].Pub)}
	if noteBytes > 0 {
		messages = append(messages, fmt.Appendf(nil, `{"type":"%s","text":"%s"}`, NoteType,
			strings.Repeat("n", noteBytes)))
	}
	tx, err := client.Build(chain, l.Accounts[op.Account].Key, op.Nonce, 0, messages...)
	if err != nil {
		l.reportViolation("build a payment: %v", err)
		return
	}
	op.Hash = tx.Hash()
	cl, err := l.client(node)
	if err != nil {
		l.reportViolation("client of a burst: %v", err)
		return
	}
	for b.ctx.Err() == nil {
		op.Tries++
		try, cancel := context.WithTimeout(b.ctx, retryInterval)
		op.Receipt, err = cl.Submit(try, tx)
		cancel()
		if err == nil {
			op.Outcome = Done
			return
		}
		if l.expired(err) {
			return
		}
		// A timeout error also wraps the last response, such as no_leader, which must not be mistaken for a rejection.
		if _, ok := errors.AsType[*client.APIError](err); ok && !isTimeout(err) && !isNonceTooHigh(err, op.Nonce) {
			l.reportViolation("I16: payment %s of a burst is rejected: %v", op.Hash, err)
			return
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-b.ctx.Done():
		}
	}
}

// burstPayee returns the recipient of a burst account's payments, which is the next burst account.
func (l *Load) burstPayee(account int) int {
	first := l.cfg.Groups * l.cfg.Members
	return first + (account-first+1)%l.cfg.Bursts
}
