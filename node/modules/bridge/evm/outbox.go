package evm

import (
	"context"
	"errors"
	"maps"
	"math/big"
	"slices"
	"sync"
	"time"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

var (
	// ErrEarlierRun is returned while the key has pending transactions that this client did not send, usually from
	// before a restart. They may include the same payment, and sending it twice would waste gas, so the caller should
	// retry later.
	ErrEarlierRun = errors.New("waiting for pending transactions from an earlier run to be mined")
	// ErrNonceUsed is returned when a transaction's nonce has been mined since the client last fetched its nonces. The
	// caller should retry.
	ErrNonceUsed = errors.New("nonce already used by a mined transaction")
	// ErrFeeTooHigh is returned when a transaction needs a higher fee than [Config.MaxFeeGwei].
	ErrFeeTooHigh = errors.New("the fee on the external chain is above max_fee_gwei")
)

const (
	gwei   = 1_000_000_000
	maxGas = 1 << 24 // gas limit per transaction (EIP-7825)
	// maxDeployGas applies to a deployment whose estimate exceeds maxGas. Since the Amsterdam fork, storing the
	// contract's code costs more than maxGas, and that cost does not count toward the limit (EIP-8037).
	maxDeployGas = 3 * maxGas

	// refreshInterval is how long the client caches nonces and fees.
	refreshInterval = 500 * time.Millisecond
)

var errNoKey = errors.New("cannot send transactions: no key configured")

// txPurpose identifies the purpose of a transaction, so that a repeated call does not send it twice.
type txPurpose struct {
	payout ledger.PayoutID // for a payment
	call   uint64          // for any other transaction, counted from 1
}

// transaction is an outgoing transaction that, as far as the client knows, has not been mined yet.
type transaction struct {
	task     txPurpose
	tx       ethwire.Tx
	hashes   []ethwire.Hash // of each version that has been sent, because each fee increase changes the hash
	exposed  bool           // a provider may have a version, so the transaction may be mined
	accepted bool           // a provider has accepted a version
	sent     time.Time      // when it was last sent
}

// outbox tracks the transactions in flight by nonce. A nonce stays assigned to its transaction until it is mined,
// because a gap in the nonces would block all later transactions.
type outbox struct {
	refreshMu chan struct{} // semaphore held while fetching nonces and fees

	mu        sync.Mutex
	inFlight  map[uint64]*transaction
	refreshed time.Time
	surprises int       // how often a seemingly free nonce turned out to be used
	mined     uint64    // next nonce, counting mined transactions only
	pending   uint64    // next nonce, also counting the provider's pending transactions
	unknown   time.Time // since when an unknown transaction has held the next nonce, or zero
	tip, fee  uint64    // for new transactions, in wei
}

// sendOrResend sends a new transaction for task t or, if one is already in flight, resends it when necessary. It does
// not wait for the transaction to be mined. It returns the task's transaction, if there is one, even with an error.
func (c *Client) sendOrResend(
	ctx context.Context, t txPurpose, to *ethsig.Address, value *big.Int, data []byte,
) (*transaction, error) {
	if c.config.Key == nil {
		return nil, errNoKey
	}
	if sent, err := c.resendStalled(ctx, t); sent != nil || err != nil {
		return sent, err
	}
	gas, err := c.estimateGas(ctx, to, value, data)
	if err != nil {
		return nil, err
	}
	sent, err := c.outbox.add(t, ethwire.Tx{ChainID: c.config.ChainID, Gas: gas, To: to, Value: value, Data: data},
		c.config.ResendAfter)
	if err != nil {
		return nil, err
	}
	return sent, c.send(ctx, sent)
}

// state returns a copy of t.
func (o *outbox) state(t *transaction) transaction {
	o.mu.Lock()
	defer o.mu.Unlock()
	return *t
}

// withdraw removes a transaction that no provider has, and reports whether that was possible. It is not if a later
// transaction needs the nonce to be used.
func (o *outbox) withdraw(t *transaction) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if t.exposed || o.inFlight[t.tx.Nonce+1] != nil {
		return false
	}
	if o.inFlight[t.tx.Nonce] == t {
		delete(o.inFlight, t.tx.Nonce)
	}
	return true
}

// add registers tx under the lowest free nonce. If a concurrent call has already added a transaction for this task,
// add returns that transaction instead.
func (o *outbox) add(t txPurpose, tx ethwire.Tx, resendAfter time.Duration) (*transaction, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if sent := o.find(t); sent != nil {
		return sent, nil
	}
	nonce := o.mined
	for o.inFlight[nonce] != nil {
		nonce++
	}
	now := time.Now()
	if nonce >= o.pending {
		o.unknown = time.Time{}
	} else if o.unknown.IsZero() {
		o.unknown = now
	}
	if !o.unknown.IsZero() && now.Sub(o.unknown) < resendAfter {
		return nil, ErrEarlierRun
	}
	tx.Nonce = nonce
	tx.Tip = o.tip
	tx.MaxFee = o.fee
	o.inFlight[nonce] = &transaction{task: t, tx: tx}
	return o.inFlight[nonce], nil
}

func (o *outbox) find(t txPurpose) *transaction {
	for _, sent := range o.inFlight {
		if sent.task == t {
			return sent
		}
	}
	return nil
}

// refreshNoncesAndFees fetches the current nonces and fees, unless the cached values are younger than refreshInterval.
func (c *Client) refreshNoncesAndFees(ctx context.Context) error {
	o := &c.outbox
	select {
	case o.refreshMu <- struct{}{}:
		defer func() { <-o.refreshMu }()
	case <-ctx.Done():
		return ctx.Err()
	}
	o.mu.Lock()
	known, surprises := time.Since(o.refreshed) < refreshInterval, o.surprises
	o.mu.Unlock()
	if known {
		return nil
	}
	return c.tryProviders(ctx, func(p *provider) error {
		var mined, pending, tip ethwire.Quantity
		sender := c.config.Key.Address()
		if err := p.call(ctx, &mined, "eth_getTransactionCount", sender, latest); err != nil {
			return err
		}
		if err := p.call(ctx, &pending, "eth_getTransactionCount", sender, "pending"); err != nil {
			return err
		}
		if err := p.call(ctx, &tip, "eth_maxPriorityFeePerGas"); err != nil {
			return err
		}
		b, err := p.block(ctx, latest)
		if err != nil {
			return err
		}
		highest := c.config.MaxFeeGwei * gwei
		if uint64(tip) > highest || uint64(b.BaseFee) > highest-uint64(tip) {
			return ErrFeeTooHigh
		}
		o.mu.Lock()
		defer o.mu.Unlock()
		o.mined, o.pending = uint64(mined), uint64(pending)
		// Cache the result only if no nonce conflict occurred during the request. Otherwise it may already be stale.
		if o.surprises == surprises {
			o.refreshed = time.Now()
		}
		o.tip = uint64(tip)
		o.fee = min(2*uint64(b.BaseFee)+o.tip, highest) // the base fee can double within 6 blocks
		maps.DeleteFunc(o.inFlight, func(nonce uint64, _ *transaction) bool { return nonce < o.mined })
		return nil
	})
}

// resendStalled refreshes the nonces and fees, and resends two transactions if necessary: the oldest one in flight,
// which blocks all the others, and the one for task t. It returns the task's transaction, or nil if it has none.
func (c *Client) resendStalled(ctx context.Context, t txPurpose) (*transaction, error) {
	if err := c.refreshNoncesAndFees(ctx); err != nil {
		return nil, err
	}
	o := &c.outbox
	o.mu.Lock()
	oldest, local := o.inFlight[o.mined], o.find(t)
	o.mu.Unlock()
	if oldest != nil && oldest != local {
		_ = c.resend(ctx, oldest) // the callers for that task will see the error
	}
	if local == nil {
		return nil, nil
	}
	return local, c.resend(ctx, local)
}

// isDue reports whether the transaction was sent too long ago to expect that it will be mined unchanged.
func (t *transaction) isDue(resendAfter time.Duration) bool {
	if !t.accepted {
		resendAfter = refreshInterval
	}
	return time.Since(t.sent) >= resendAfter
}

// resend resends t if it is due, with a higher fee if a provider had already accepted it.
func (c *Client) resend(ctx context.Context, t *transaction) error {
	o := &c.outbox
	o.mu.Lock()
	if !t.isDue(c.config.ResendAfter) || o.inFlight[t.tx.Nonce] != t {
		o.mu.Unlock()
		return nil
	}
	// A gap means that a provider reported a wrong nonce. Drop the transaction, so that the next call assigns a new
	// nonce.
	if o.hasNonceGap(t.tx.Nonce) {
		delete(o.inFlight, t.tx.Nonce)
		o.mu.Unlock()
		return nil
	}
	t.sent = time.Now() // keeps concurrent calls from resending it too
	t.tx.Tip, t.tx.MaxFee = max(t.tx.Tip, o.tip), max(t.tx.MaxFee, o.fee)
	if t.accepted {
		c.preferProvider(int(c.first.Load()) + 1) // switch providers, in case this one reports wrong fees
		// If the fee is already at the cap, resend the transaction unchanged, because the providers may have dropped
		// it.
		_ = t.raiseFee(c.config.MaxFeeGwei * gwei)
	}
	o.mu.Unlock()
	return c.send(ctx, t)
}

// hasNonceGap reports whether some lower nonce has no transaction, either in the outbox or at the providers.
func (o *outbox) hasNonceGap(nonce uint64) bool {
	for n := max(o.mined, o.pending); n < nonce; n++ {
		if o.inFlight[n] == nil {
			return true
		}
	}
	return false
}

// raiseFee raises the fee by 12.5%, because Ethereum nodes replace a pending transaction only if the new one pays at
// least 10% more. It returns [ErrFeeTooHigh] if the result would exceed highest.
func (t *transaction) raiseFee(highest uint64) error {
	fee := t.tx.MaxFee + t.tx.MaxFee/8 + 1
	if fee > highest {
		return ErrFeeTooHigh
	}
	t.tx.MaxFee, t.tx.Tip = fee, min(fee, t.tx.Tip+t.tx.Tip/8+1)
	return nil
}

// send signs the transaction and submits it to the providers. An unknown pending transaction may hold the same nonce,
// so send raises the fee until a provider accepts the replacement or the fee cap is reached.
func (c *Client) send(ctx context.Context, t *transaction) error {
	o := &c.outbox
	for {
		o.mu.Lock()
		tx, again := t.tx, t.accepted
		t.sent = time.Now()
		o.mu.Unlock()

		raw, hash := tx.Sign(c.config.Key)
		exposed, err := c.sendRaw(ctx, raw, again)

		o.mu.Lock()
		// A version that every provider has rejected has no receipt, unless it has used the nonce itself.
		if (exposed || errors.Is(err, ErrNonceUsed)) && !slices.Contains(t.hashes, hash) {
			t.hashes = append(t.hashes, hash)
		}
		t.exposed = t.exposed || exposed
		switch {
		case err == nil:
			t.accepted = true
		case errors.Is(err, ErrNonceUsed):
			delete(o.inFlight, tx.Nonce)
			o.refreshed = time.Time{}
			o.surprises++
		case errors.Is(err, errUnderpriced):
			if err = t.raiseFee(c.config.MaxFeeGwei * gwei); err == nil {
				o.mu.Unlock()
				continue
			}
		}
		o.mu.Unlock()
		return err
	}
}

// sendRaw submits a signed transaction to one provider or, if again is set, to all of them, because the first provider
// may not have propagated it. It reports whether any provider may have the transaction now.
func (c *Client) sendRaw(ctx context.Context, raw []byte, again bool) (exposed bool, err error) {
	send := func(p *provider) error {
		var hash ethwire.Hash
		err := p.callOnce(ctx, &hash, "eth_sendRawTransaction", ethwire.Data(raw))
		if errors.Is(err, errAlreadyKnown) {
			err = nil
		}
		exposed = exposed || err == nil || mayHaveExecuted(err)
		return err
	}
	if !again {
		err = c.tryProviders(ctx, send)
		return exposed, err
	}
	var problems []error
	for _, p := range c.providers {
		if err := send(p); err != nil {
			problems = append(problems, err)
		}
	}
	if len(problems) < len(c.providers) {
		return exposed, nil
	}
	return exposed, errors.Join(problems...)
}

// estimateGas returns a gas limit for a transaction, with a 10% margin. It returns a [RevertError] if the transaction
// would revert.
func (c *Client) estimateGas(ctx context.Context, to *ethsig.Address, value *big.Int, data []byte) (uint64, error) {
	call := map[string]any{"from": c.config.Key.Address(), "data": ethwire.Data(data)}
	if to != nil {
		call["to"] = to
	}
	if value != nil {
		call["value"] = "0x" + value.Text(16)
	}
	var gas ethwire.Quantity
	err := c.tryProviders(ctx, func(p *provider) error { return p.call(ctx, &gas, "eth_estimateGas", call) })
	limit := uint64(maxGas)
	if to == nil && gas > maxGas {
		limit = maxDeployGas
	}
	return min(uint64(gas)+uint64(gas)/10, limit), err
}
