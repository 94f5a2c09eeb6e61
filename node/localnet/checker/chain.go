package checker

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/load"
)

// Source is a node whose chain is checked.
type Source struct {
	ID     string
	Client Reader
}

// Reader is the part of [client.Client] that the checks use.
type Reader interface {
	Blocks(ctx context.Context, from block.Height, limit int) ([]*client.Block, error)
	Account(ctx context.Context, key ed25519.PublicKey) (client.Account, error)
	Receipt(ctx context.Context, hash block.Hash) (client.Receipt, error)
}

// Summary describes the chain of one node.
type Summary struct {
	ID        string       `json:"id"`
	Height    block.Height `json:"height"`
	TipHash   block.Hash   `json:"tip_hash"`
	StateRoot block.Hash   `json:"state_root"`
	// Transactions is the number of transactions, excluding those that concern upgrades, key rotation or a bridge.
	Transactions int `json:"transactions"`
	// Signatures is the number of blocks with a valid processor signature.
	Signatures int `json:"signatures_verified"`
}

// Counts tallies the payments that violate a guarantee, by kind of violation.
type Counts struct {
	Lost       int `json:"lost"`       // acknowledged, but missing on a node
	Duplicated int `json:"duplicated"` // in the chain twice
	Misplaced  int `json:"misplaced"`  // not at the position stated in its receipt
	Unexpected int `json:"unexpected"` // in the chain, but not sent by any client
	Refused    int `json:"refused"`    // rejected, but in the chain
}

// position is the place of a transaction in the chain.
type position struct {
	height block.Height
	index  uint32
}

// Chain is the chain of final blocks as reported by the first node. It is the reference that the checks compare
// against.
type Chain struct {
	hashes []block.Hash // by height
	times  []int64      // block times in Unix milliseconds, by height
	txs    map[block.Hash]position
	others map[block.Hash]bool // non-payment transactions: upgrades, key rotations, bridge
	order  []entry             // all payments, in chain order
	Height block.Height
	Txs    int
	Nodes  []*Summary
	// Signers is the history of processor keys, as derived by re-executing the chain.
	Signers block.Signers

	// The following fields are set by the checks. See the checks' verdicts for details.
	Counts
	ForkAt                   block.Height // first height at which the nodes differ, 0 for none
	WrongBalance, WrongNonce bool
}

// Has reports whether a transaction is in the chain.
func (c *Chain) Has(tx block.Hash) bool {
	_, found := c.txs[tx]
	return found
}

func (c *Chain) recordFork(at block.Height) { c.ForkAt = min(cmp.Or(c.ForkAt, at), at) }

// summarize adds a block to the summary of a node.
func (c *Chain) summarize(s *Summary, b *client.Block) {
	s.Height = b.Height
	s.TipHash = b.Hash
	s.StateRoot = b.StateRoot
	for _, tx := range b.Transactions {
		if !c.others[tx.Hash] {
			s.Transactions++
		}
	}
}

// entry is one payment in the chain.
type entry struct {
	at        position
	hash      block.Hash
	from      string
	nonce     uint64
	transfers []transfer
}

// transfer is one message of a payment.
type transfer struct {
	to     string
	amount int64
}

// CheckChains fetches all blocks from all nodes and returns two verdicts. The first says whether all nodes have the
// same chain, with each block signed by the key that was valid at its height. The second says whether re-executing the
// chain reproduces the state roots.
//
// apps are the application versions that the chain has used; the default is [chain.Ledger]. CheckChains returns an
// error if a node does not respond.
func CheckChains(ctx context.Context, g *chain.Genesis, nodes []Source, apps ...chain.App) (*Chain, []*Verdict, error) {
	oneChain := NewVerdict("all nodes have the same chain, with a valid signature on each block", "I8 I10")
	roots := NewVerdict("executing the chain again gives the same state roots", "I17")
	c := &Chain{txs: map[block.Hash]position{}, others: map[block.Hash]bool{}}
	signed := 0
	for i, n := range nodes {
		replayed, err := newReplay(g, apps...)
		if err != nil {
			return nil, nil, err
		}
		s := &Summary{ID: n.ID}
		c.Nodes = append(c.Nodes, s)
		err = forEachBlock(ctx, n, func(b *client.Block) {
			if i == 0 {
				c.add(oneChain, b)
				replayed.apply(roots, b)
				if replayed.st != nil {
					c.Signers = replayed.st.Signers()
				}
			}
			if int(b.Height) >= len(c.hashes) {
				oneChain.Fail("I8: %s has block %d, %s does not", n.ID, b.Height, nodes[0].ID)
			} else if c.hashes[b.Height] != b.Hash {
				c.recordFork(b.Height)
				oneChain.Fail("I8: block %d is %s on %s and %s on %s", b.Height, c.hashes[b.Height], nodes[0].ID,
					b.Hash, n.ID)
			}
			if b.Height > 0 {
				if err := b.Verify(replayed.genesis.Hash(), c.Signers); err != nil {
					oneChain.Fail("I10: %s: %v", n.ID, err)
				} else {
					s.Signatures++
				}
			} else if hash, err := b.Recompute(); err != nil || hash != replayed.genesis.Hash() {
				oneChain.Fail("I8: block 0 of %s is not that of the genesis file", n.ID)
			}
			c.summarize(s, b)
		})
		if err != nil {
			return nil, nil, err
		}
		signed += s.Signatures
		if s.Height != c.Height {
			c.recordFork(min(s.Height, c.Height) + 1)
			oneChain.Fail("I8: %s ends at height %d, %s at %d", nodes[0].ID, c.Height, n.ID, s.Height)
		}
	}
	oneChain.Describe("%d blocks with %d transactions on %d nodes, %d signatures verified", c.Height, c.Txs, len(nodes),
		signed)
	roots.Describe("executed %d blocks", c.Height)
	return c, []*Verdict{oneChain, roots}, nil
}

// RetainFrom returns the lowest height that a node with the given retention period must keep.
func (c *Chain) RetainFrom(period time.Duration) block.Height {
	h, _ := slices.BinarySearch(c.times, c.times[c.Height]-period.Milliseconds())
	return block.Height(max(h, 1))
}

// fetchLimit is the maximum number of blocks fetched per request.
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

// payload is the JSON payload of a transaction sent by package load.
type payload struct {
	PublicKey string `json:"public_key"`
	Nonce     uint64 `json:"nonce"`
	Messages  []struct {
		Type   string `json:"type"`
		To     string `json:"to"`
		Amount string `json:"amount"`
	} `json:"messages"`
}

// add appends a block fetched from the first node, and reports any violations in it to v.
func (c *Chain) add(v *Verdict, b *client.Block) {
	if b.Height > 0 && b.ParentHash != c.hashes[b.Height-1] {
		v.Fail("I8: block %d has the parent %s, but the block before it is %s", b.Height, b.ParentHash,
			c.hashes[b.Height-1])
	}
	c.hashes = append(c.hashes, b.Hash)
	c.times = append(c.times, b.Time)
	c.Height = b.Height
	for i, tx := range b.Transactions {
		at := position{b.Height, uint32(i)}
		if old, twice := c.txs[tx.Hash]; twice {
			c.Duplicated++
			v.Fail("I16: transaction %s is in blocks %d and %d", tx.Hash, old.height, b.Height)
		}
		c.txs[tx.Hash] = at
		c.Txs++
		e, err := parsePayment([]byte(tx.Payload))
		if errors.Is(err, errOther) {
			c.others[tx.Hash] = true
			continue
		}
		if err != nil {
			c.Unexpected++
			v.Fail("I16: block %d has a transaction that no client sent: %v: %.100s", b.Height, err, tx.Payload)
			continue
		}
		e.at = at
		e.hash = tx.Hash
		c.order = append(c.order, e)
	}
}

// parsePayment parses a transaction sent by package load.
func parsePayment(text []byte) (entry, error) {
	var p payload
	if err := json.Unmarshal(text, &p); err != nil {
		return entry{}, fmt.Errorf("parse a payment: %w", err)
	}
	if len(p.Messages) == 0 {
		return entry{}, errNoPayment
	}
	switch t := p.Messages[0].Type; {
	case strings.HasSuffix(t, "_upgrade"), t == statemachine.RotateProcessor, t == "attest", t == "approve",
		t == "withdraw", t == statemachine.OracleResponses, t == chain.Noop, t == "mark":
		return entry{}, errOther
	}
	e := entry{from: p.PublicKey, nonce: p.Nonce}
	for _, m := range p.Messages {
		if m.Type == load.NoteType {
			continue
		}
		amount, err := strconv.ParseUint(m.Amount, 10, 63)
		if err != nil {
			return entry{}, errNoPayment
		}
		e.transfers = append(e.transfers, transfer{m.To, int64(amount)})
	}
	return e, nil
}

var (
	errNoPayment = errors.New("not a payment")
	errOther     = errors.New("a message about the chain version, its keys or a module, a no-op, or an operator's mark")
)

// replay re-executes the chain from genesis, independently of the nodes.
type replay struct {
	ex      *statemachine.Executor
	st      *statemachine.State
	genesis *block.Block
}

func newReplay(g *chain.Genesis, apps ...chain.App) (*replay, error) {
	if len(apps) == 0 {
		apps = []chain.App{chain.Ledger()}
	}
	ex, err := statemachine.New(g, apps...)
	if err != nil {
		return nil, fmt.Errorf("execute again: %w", err)
	}
	genesis, st, err := ex.Genesis(emptyStore{})
	if err != nil {
		return nil, fmt.Errorf("execute genesis again: %w", err)
	}
	return &replay{ex, st, genesis}, nil
}

// GenesisBlock returns block 0 of a chain. apps are as in [CheckChains].
func GenesisBlock(g *chain.Genesis, apps ...chain.App) (*block.Block, error) {
	r, err := newReplay(g, apps...)
	if err != nil {
		return nil, err
	}
	return r.genesis, nil
}

func (r *replay) apply(v *Verdict, w *client.Block) {
	if w.Height == 0 || r.st == nil {
		return
	}
	st, err := r.ex.Apply(r.st, w.Raw())
	if err != nil {
		v.Fail("I17: block %d: %v", w.Height, err)
	}
	r.st = st
}

// ledger is a simple reference implementation of accounts, using plain integers.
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
	for _, t := range e.transfers {
		l.balance[e.from] -= t.amount
		l.balance[t.to] += t.amount
	}
	if l.balance[e.from] < 0 {
		v.Fail("I16: block %d: %.8s has the balance %d", e.at.height, e.from, l.balance[e.from])
	}
}

// sampledAccounts is how many of the accounts that payments have created are read from each node. Reading all accounts
// of a large state would take hours, and the state roots already show that the nodes agree on them.
const sampledAccounts = 1000

// accountsToCompare returns all funded accounts and a sample of the others.
func (l *ledger) accountsToCompare(fund map[string]uint64) []string {
	var created []string
	for key := range l.balance {
		if _, funded := fund[key]; !funded {
			created = append(created, key)
		}
	}
	slices.Sort(created)
	keys := slices.Sorted(maps.Keys(fund))
	n := min(len(created), sampledAccounts)
	for i := range n {
		keys = append(keys, created[i*len(created)/n])
	}
	return keys
}

// CheckBalances applies all payments in the chain to a simple reference ledger, and compares the resulting balances
// and nonces with those on every node. It compares every account in fund, and up to 1,000 other accounts.
func (c *Chain) CheckBalances(ctx context.Context, fund map[string]uint64, nodes []Source) (*Verdict, error) {
	v := NewVerdict(
		"payments do not change the total amount of money, and all nodes have the right balances and nonces", "I16 I17")
	l := newLedger(fund)
	for _, e := range c.order {
		l.apply(v, e)
	}
	var have, want int64
	for _, amount := range fund {
		want += int64(amount)
	}
	for _, balance := range l.balance {
		have += balance
	}
	if have != want {
		c.WrongBalance = true
		v.Fail("I16: the accounts have %d together, genesis gave them %d", have, want)
	}
	keys := l.accountsToCompare(fund)
	for _, n := range nodes {
		for _, key := range keys {
			pub, err := chain.ParsePublicKey(key)
			if err != nil {
				return nil, err
			}
			acc, err := n.Client.Account(ctx, pub[:])
			if err != nil {
				return nil, fmt.Errorf("account %.8s of %s: %w", key, n.ID, err)
			}
			wrongNonce := acc.Nonce != l.nonce[key]
			wrongBalance := acc.Balances[client.NativeAsset] != strconv.FormatInt(l.balance[key], 10)
			if wrongNonce || wrongBalance {
				c.WrongNonce = c.WrongNonce || wrongNonce
				c.WrongBalance = c.WrongBalance || wrongBalance
				v.Fail("I17: on %s, %.8s has the balance %s and the nonce %d; the chain gives %d and %d",
					n.ID, key, acc.Balances[client.NativeAsset], acc.Nonce, l.balance[key], l.nonce[key])
			}
		}
	}
	return v.Describe("%d payments executed with plain integers, %d of %d accounts compared on %d nodes", len(c.order),
		len(keys), len(l.balance), len(nodes)), nil
}

// compare returns a negative number if p is before o, 0 if both are equal, and a positive number otherwise.
func (p position) compare(o position) int {
	return cmp.Or(cmp.Compare(p.height, o.height), cmp.Compare(p.index, o.index))
}

// emptyStore is a state store that contains nothing. It is sufficient for a replay, which keeps all state in memory.
type emptyStore struct{}

func (emptyStore) Node(id merkle.NodeID) ([]byte, error) {
	return nil, fmt.Errorf("state node %d was never written", id)
}
