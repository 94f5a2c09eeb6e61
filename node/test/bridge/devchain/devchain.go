package devchain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// ChainID is the Ethereum chain id of every devchain.
const ChainID = 1337

// Keys is the number of funded accounts.
const Keys = 10

var (
	// Token is the address of the ERC-20 token.
	Token = ethsig.Address{0: 0x70, 1: 0xce, 19: 1}
	// Refuser is an address that rejects all Ether transfers.
	Refuser = ethsig.Address{0: 0xee, 19: 1}
)

// Key returns the private key of funded account n, from 0 to [Keys]-1. These keys are publicly known.
func Key(n int) *ethkey.PrivateKey {
	if n < 0 || n >= Keys {
		panic(fmt.Sprintf("devchain has no key %d", n))
	}
	seed := ethsig.Keccak256(fmt.Appendf(nil, "baton devchain %d", n))
	key, err := ethkey.NewPrivateKey(seed[:])
	if err != nil {
		panic(err)
	}
	return key
}

// InitialBalance returns the initial balance of each funded account: 10^24, both in wei and in token units.
func InitialBalance() chain.Amount {
	a, err := chain.ParseAmount("1000000000000000000000000")
	if err != nil {
		panic(err)
	}
	return a
}

// Config configures a [Chain].
type Config struct {
	// Period is the block interval of [Chain.Run]. Default: 200 ms.
	Period time.Duration
	// FinalAfter is the number of confirmations after which a block is final. Default: 2.
	FinalAfter uint64
}

// Chain is an in-memory simulated Ethereum chain. It is safe for concurrent use.
type Chain struct {
	config Config

	mu         sync.Mutex
	number     uint64        // number of the latest block
	now        uint64        // timestamp of the latest block, in Unix seconds
	times      []blockTime   // the blocks at which the timestamp advanced
	ahead      time.Duration // offset from the system clock, see AdvanceTime
	blocks     []block       // non-empty blocks only
	accounting *worldState
	pool       []*signedTx // in the order of arrival
	// past caches the state after the first pastBlocks entries of blocks, or is nil. Listeners query the same final
	// state repeatedly, and computing it requires a replay.
	past       *worldState
	pastBlocks int
}

type block struct {
	number, time uint64
	txs          []*signedTx
}

type blockTime struct{ number, time uint64 }

type signedTx struct {
	*ethwire.Tx
	raw    []byte
	hash   ethwire.Hash
	sender ethsig.Address
}

// New returns an empty chain. Blocks are produced only by [Chain.Run] and [Chain.Mine].
func New(config Config) (*Chain, error) {
	if config.Period < 0 {
		return nil, fmt.Errorf("block period %v must not be negative", config.Period)
	}
	config.Period = cmp.Or(config.Period, 200*time.Millisecond)
	config.FinalAfter = cmp.Or(config.FinalAfter, 2)
	c := &Chain{config: config}
	c.accounting = replay(c.blocks)
	c.times = []blockTime{{c.number, c.now}}
	return c, nil
}

// Run mines a block every [Config.Period] until ctx is canceled.
func (c *Chain) Run(ctx context.Context) {
	t := time.NewTicker(c.config.Period)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
			c.Mine()
		}
	}
}

// Mine produces a block that contains all executable transactions from the pool.
func (c *Chain) Mine() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mine(uint64(time.Now().Add(c.ahead).Unix()))
}

// MineAt is like [Chain.Mine], but gives the block the specified Unix timestamp, or the previous block's timestamp if
// that is later.
func (c *Chain) MineAt(seconds uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mine(seconds)
}

// AdvanceTime advances the timestamps of all future blocks by d.
func (c *Chain) AdvanceTime(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ahead += d
}

func (c *Chain) mine(seconds uint64) {
	if seconds > c.now {
		c.now = seconds
		c.times = append(c.times, blockTime{c.number + 1, seconds})
	}
	c.accounting.now = c.now
	b := block{number: c.number + 1, time: c.now}
	for included := true; included; {
		included = false
		c.pool = slices.DeleteFunc(c.pool, func(t *signedTx) bool {
			next := c.accounting.nonces[t.sender]
			if t.Nonce == next {
				c.accounting.execute(t, b.number)
				b.txs, included = append(b.txs, t), true
			}
			return t.Nonce <= next
		})
	}
	c.number = b.number
	if len(b.txs) > 0 {
		c.blocks = append(c.blocks, b)
	}
}

// Reorg replaces the latest depth blocks with empty ones. Their transactions return to the pool, or are dropped if
// forget is set.
func (c *Chain) Reorg(depth uint64, forget bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	first := c.number + 1 - min(depth, c.number)
	at := slices.IndexFunc(c.blocks, func(b block) bool { return b.number >= first })
	if at < 0 {
		return
	}
	var removed []*signedTx
	for _, b := range c.blocks[at:] {
		removed = append(removed, b.txs...)
	}
	if !forget {
		c.pool = append(removed, c.pool...)
	}
	c.blocks = slices.Clone(c.blocks[:at])
	c.past = nil
	c.accounting = replay(c.blocks)
	c.accounting.now = c.now
}

func replay(blocks []block) *worldState {
	l := newWorldState()
	for _, b := range blocks {
		l.now = b.time
		for _, t := range b.txs {
			l.execute(t, b.number)
		}
	}
	return l
}

// blockTimestamp returns the time of a block.
func (c *Chain) blockTimestamp(number uint64) uint64 {
	for _, b := range slices.Backward(c.times) {
		if b.number <= number {
			return b.time
		}
	}
	return 0
}

// stateAfter returns the state after a block.
func (c *Chain) stateAfter(number uint64) *worldState {
	at := slices.IndexFunc(c.blocks, func(b block) bool { return b.number > number })
	if at < 0 {
		return c.accounting
	}
	if c.past == nil || c.pastBlocks != at {
		c.past = replay(c.blocks[:at])
		c.pastBlocks = at
	}
	return c.past
}

// addToPool adds a raw transaction to the pool, mimicking go-ethereum's admission rules and error messages.
func (c *Chain) addToPool(raw []byte) (ethwire.Hash, error) {
	tx, sender, err := ethwire.DecodeTx(raw)
	if err != nil {
		return ethwire.Hash{}, err
	}
	t := &signedTx{tx, raw, ethsig.Keccak256(raw), sender}
	switch {
	case tx.ChainID != ChainID:
		return t.hash, errors.New("invalid chain id for signer")
	case tx.Nonce < c.accounting.nonces[sender]:
		return t.hash, errors.New("nonce too low")
	}
	if _, ok := c.accounting.balances[balanceKey{owner: sender}].Sub(amountOf(tx.Value)); !ok {
		return t.hash, errInsufficient
	}
	for i, old := range c.pool {
		if old.sender != sender || old.Nonce != tx.Nonce {
			continue
		}
		if old.hash == t.hash {
			return t.hash, errors.New("already known")
		}
		if tx.MaxFee < replacementFee(old.MaxFee) || tx.Tip < replacementFee(old.Tip) {
			return t.hash, errors.New("replacement transaction underpriced")
		}
		c.pool[i] = t
		return t.hash, nil
	}
	c.pool = append(c.pool, t)
	return t.hash, nil
}

// replacementFee returns the minimum fee needed to replace a pooled transaction that offers fee.
func replacementFee(fee uint64) uint64 { return fee + fee/10 }

// pendingNonce returns the sender's next nonce, counting both mined transactions and the pooled ones that follow them
// without a gap.
func (c *Chain) pendingNonce(sender ethsig.Address) uint64 {
	next := c.accounting.nonces[sender]
	for slices.ContainsFunc(c.pool, func(t *signedTx) bool { return t.sender == sender && t.Nonce == next }) {
		next++
	}
	return next
}

func amountOf(v *big.Int) chain.Amount {
	return chain.AmountFromBytes32([32]byte(v.FillBytes(make([]byte, 32))))
}
