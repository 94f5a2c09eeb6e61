package judge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/simtest/load"
)

// Source is a node whose chain is checked.
type Source struct {
	ID     string
	Client *client.Client
}

// position is the place of a transaction in the chain.
type position struct {
	height block.Height
	index  uint32
}

// Chain is the final chain of the first node.
type Chain struct {
	hashes []block.Hash // by height
	txs    map[block.Hash]position
	order  []entry // all payments in the order of the chain
	Height block.Height
	Txs    int
}

// entry is one payment in the chain.
type entry struct {
	at       position
	hash     block.Hash
	from, to string
	amount   uint64
	nonce    uint64
}

// CheckChains fetches all blocks of all nodes. The first verdict covers whether all nodes have the same chain and
// whether the genesis's processor signed each block. The second verdict covers whether executing the chain again gives
// the same state roots. apps are the versions of the application that the chain has used; none stands for the ledger.
// CheckChains returns an error if a node does not answer.
func CheckChains(ctx context.Context, g *chain.Genesis, nodes []Source, apps ...chain.App) (*Chain, []*Verdict, error) {
	oneChain := NewVerdict("all nodes have the same chain, with a valid signature on each block", "I8 I10")
	roots := NewVerdict("executing the chain again gives the same state roots", "I17")
	c := &Chain{txs: map[block.Hash]position{}}
	signed := 0
	for i, n := range nodes {
		replayed, err := newReplay(g, apps...)
		if err != nil {
			return nil, nil, err
		}
		count := block.Height(0)
		err = forEachBlock(ctx, n, func(b *client.Block) {
			if i == 0 {
				c.add(oneChain, b)
				replayed.apply(roots, b)
			}
			if int(b.Height) >= len(c.hashes) {
				oneChain.Fail("I8: %s has block %d, %s does not", n.ID, b.Height, nodes[0].ID)
			} else if c.hashes[b.Height] != b.Hash {
				oneChain.Fail("I8: block %d is %s on %s and %s on %s", b.Height, c.hashes[b.Height], nodes[0].ID,
					b.Hash, n.ID)
			}
			if b.Height > 0 {
				if err := client.VerifyBlock(b, replayed.genesis.Hash(), g.Processor.PublicKey[:]); err != nil {
					oneChain.Fail("I10: %s: %v", n.ID, err)
				}
				signed++
			}
			count = b.Height
		})
		if err != nil {
			return nil, nil, err
		}
		if count != c.Height {
			oneChain.Fail("I8: %s ends at height %d, %s at %d", nodes[0].ID, c.Height, n.ID, count)
		}
	}
	oneChain.Describe("%d blocks with %d transactions on %d nodes, %d signatures verified", c.Height, c.Txs, len(nodes),
		signed)
	roots.Describe("executed %d blocks", c.Height)
	return c, []*Verdict{oneChain, roots}, nil
}

// fetchLimit is the number of blocks in one request.
const fetchLimit = 500

func forEachBlock(ctx context.Context, n Source, f func(*client.Block)) error {
	next := block.Height(0)
	for {
		blocks, err := n.Client.Blocks(ctx, next, fetchLimit)
		if err != nil {
			return fmt.Errorf("blocks of %s from %d on: %w", n.ID, next, err)
		}
		if len(blocks) == 0 {
			return nil
		}
		for _, b := range blocks {
			if b.Height != next {
				return fmt.Errorf("%s: requested block %d, received block %d", n.ID, next, b.Height)
			}
			f(b)
			next++
		}
	}
}

// payload is the payload of a transaction of the load.
type payload struct {
	PublicKey string `json:"public_key"`
	Nonce     uint64 `json:"nonce"`
	Messages  []struct {
		Type   string `json:"type"`
		To     string `json:"to"`
		Amount string `json:"amount"`
	} `json:"messages"`
}

// add appends a block of the first node.
func (c *Chain) add(v *Verdict, b *client.Block) {
	if b.Height > 0 && b.ParentHash != c.hashes[b.Height-1] {
		v.Fail("I8: block %d has the parent %s, but the block before it is %s", b.Height, b.ParentHash,
			c.hashes[b.Height-1])
	}
	c.hashes = append(c.hashes, b.Hash)
	c.Height = b.Height
	for i, tx := range b.Transactions {
		at := position{b.Height, uint32(i)}
		if old, twice := c.txs[tx.Hash]; twice {
			v.Fail("I16: transaction %s is in blocks %d and %d", tx.Hash, old.height, b.Height)
		}
		c.txs[tx.Hash] = at
		c.Txs++
		e, err := parsePayment([]byte(tx.Payload))
		if errors.Is(err, errOther) {
			continue
		}
		if err != nil {
			v.Fail("I16: block %d has a transaction that no client sent: %v: %.100s", b.Height, err, tx.Payload)
			continue
		}
		e.at, e.hash = at, tx.Hash
		c.order = append(c.order, e)
	}
}

// parsePayment reads a transaction of the load. All its payments are to the same account.
func parsePayment(text []byte) (entry, error) {
	var p payload
	if err := json.Unmarshal(text, &p); err != nil {
		return entry{}, fmt.Errorf("parse a payment: %w", err)
	}
	if len(p.Messages) == 0 {
		return entry{}, errNoPayment
	}
	switch t := p.Messages[0].Type; {
	case strings.HasSuffix(t, "_upgrade"), t == "attest", t == "approve", t == "withdraw":
		return entry{}, errOther
	}
	e := entry{from: p.PublicKey, to: p.Messages[0].To, nonce: p.Nonce}
	for _, m := range p.Messages {
		if m.Type == load.NoteType {
			continue
		}
		amount, err := strconv.ParseUint(m.Amount, 10, 64)
		if err != nil || m.To != e.to {
			return entry{}, errNoPayment
		}
		e.amount += amount
	}
	return e, nil
}

var (
	errNoPayment = errors.New("not a payment to one account")
	errOther     = errors.New("a message about the chain version or a bridge")
)

// replay executes the chain again from genesis, with an executor of its own.
type replay struct {
	ex      *chain.Executor
	st      *chain.State
	genesis *block.Block
}

func newReplay(g *chain.Genesis, apps ...chain.App) (*replay, error) {
	if len(apps) == 0 {
		apps = []chain.App{chain.Ledger{}}
	}
	ex, err := chain.New(g, apps...)
	if err != nil {
		return nil, fmt.Errorf("execute again: %w", err)
	}
	genesis, st, err := ex.Genesis(emptyStore{})
	if err != nil {
		return nil, fmt.Errorf("execute genesis again: %w", err)
	}
	return &replay{ex, st, genesis}, nil
}

func (r *replay) apply(v *Verdict, w *client.Block) {
	if w.Height == 0 || r.st == nil {
		return
	}
	txs := make([]*block.Tx, len(w.Transactions))
	for i, tx := range w.Transactions {
		txs[i] = &block.Tx{Payload: []byte(tx.Payload), Signature: tx.Signature}
	}
	b := block.New(block.Header{
		ChainID: w.ChainID, Height: w.Height, Parent: w.ParentHash, TimeMs: w.Time, ChainVersion: w.ChainVersion,
		StateRoot: w.StateRoot, Proposer: w.Proposer, Term: w.Term, Genesis: w.Genesis,
	}, txs)
	st, err := r.ex.Apply(r.st, b)
	if err != nil {
		v.Fail("I17: block %d: %v", w.Height, err)
	}
	r.st = st
}

// ledger is a second, simple implementation of accounts. It uses plain integers.
type ledger struct {
	balance map[string]int64
	nonce   map[string]uint64
}

func newLedger(fund map[string]uint64) *ledger {
	l := &ledger{balance: map[string]int64{}, nonce: map[string]uint64{}}
	for key, amount := range fund {
		l.balance[key] = int64(amount)
	}
	return l
}

func (l *ledger) apply(v *Verdict, e entry) {
	if l.nonce[e.from] != e.nonce {
		v.Fail("I16: block %d: nonce %d of %.8s, expected %d", e.at.height, e.nonce, e.from, l.nonce[e.from])
	}
	l.nonce[e.from]++
	l.balance[e.from] -= int64(e.amount)
	l.balance[e.to] += int64(e.amount)
	if l.balance[e.from] < 0 {
		v.Fail("I16: block %d: %.8s has the balance %d", e.at.height, e.from, l.balance[e.from])
	}
}

// CheckBalances applies all payments of the chain to a ledger of plain integers. It compares the resulting balances and
// nonces with every account on every node.
func (c *Chain) CheckBalances(ctx context.Context, fund map[string]uint64, nodes []Source) (*Verdict, error) {
	v := NewVerdict(
		"payments do not change the total amount of money, and all nodes have the right balances and nonces", "I16 I17")
	l := newLedger(fund)
	for _, e := range c.order {
		l.apply(v, e)
	}
	var have, want int64
	for key, amount := range fund {
		want += int64(amount)
		have += l.balance[key]
	}
	if have != want {
		v.Fail("I16: the accounts have %d together, genesis gave them %d", have, want)
	}
	for _, n := range nodes {
		for key := range fund {
			pub, err := chain.ParsePublicKey(key)
			if err != nil {
				return nil, err
			}
			acc, err := n.Client.Account(ctx, pub[:])
			if err != nil {
				return nil, fmt.Errorf("account %.8s of %s: %w", key, n.ID, err)
			}
			if acc.Nonce != l.nonce[key] || acc.Balances[client.NativeAsset] != strconv.FormatInt(l.balance[key], 10) {
				v.Fail("I17: on %s, %.8s has the balance %s and the nonce %d; the chain gives %d and %d",
					n.ID, key, acc.Balances[client.NativeAsset], acc.Nonce, l.balance[key], l.nonce[key])
			}
		}
	}
	return v.Describe("%d payments executed with plain integers, %d accounts compared on %d nodes", len(c.order),
		len(fund), len(nodes)), nil
}

// compare returns a negative number if p is before o, 0 if both are equal, and a positive number otherwise.
func (p position) compare(o position) int {
	if p.height != o.height {
		return int(min(max(int64(p.height)-int64(o.height), -1), 1))
	}
	return int(int64(p.index) - int64(o.index))
}

func sortBy[T any](s []T, cmp func(a, b T) int) { slices.SortStableFunc(s, cmp) }

// emptyStore is a store without state nodes. The replay keeps all state in memory.
type emptyStore struct{}

func (emptyStore) Node(id merkle.NodeID) ([]byte, error) {
	return nil, fmt.Errorf("state node %d was never written", id)
}
