package bridge

import (
	"context"
	"errors"
	"sync"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Payments returns the signed calls of the contract for approved withdrawals, by id. The withdrawals are sorted by id,
// and all of one bridge.
type Payments interface {
	Calls(ctx context.Context, st *ledger.State, b *ledger.Bridge, approved []ledger.Withdrawal) (map[uint64][]byte,
		error)
}

// Calls implements Payments.
func (s *paymentSigner) Calls(
	_ context.Context, st *ledger.State, b *ledger.Bridge, approved []ledger.Withdrawal,
) (map[uint64][]byte, error) {
	if s.PrivateKey == nil {
		return nil, errors.New("this processor has no key for bridges")
	}
	calls := make(map[uint64][]byte, len(approved))
	for i := range approved {
		order, ok := st.PaymentCall(b, &approved[i], s)
		if !ok {
			return nil, errors.New("the chain has replaced this processor's key for bridges")
		}
		calls[order.ID] = contract.Withdraw(order)
	}
	return calls, nil
}

// rememberedSignatures bounds the memory of a paymentSigner to about 2 MB.
const rememberedSignatures = 1 << 14

// paymentSigner is the Payments of a processor. Its key may be nil. The result is a pure function of the state, so all
// processors return the same bytes (PROTOCOL B7). It signs each payment once: clients and submitters read the same
// calls again and again, and a signature takes long.
type paymentSigner struct {
	*ethsig.PrivateKey

	mu     sync.Mutex
	signed map[[32]byte][ethsig.SignatureBytes]byte // by digest
}

// Sign implements [ledger.PaymentSigner].
func (s *paymentSigner) Sign(digest [32]byte) [ethsig.SignatureBytes]byte {
	s.mu.Lock()
	signature, ok := s.signed[digest]
	s.mu.Unlock()
	if ok {
		return signature
	}
	signature = s.PrivateKey.Sign(digest)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.signed == nil || len(s.signed) == rememberedSignatures {
		s.signed = make(map[[32]byte][ethsig.SignatureBytes]byte)
	}
	s.signed[digest] = signature
	return signature
}

// callsAtOnce is how many signed payments a replica asks for at a time.
const callsAtOnce = 1000

// askProcessors is the Payments of a replica. It does not verify the calls: the contract does.
type askProcessors struct{ *client.Client }

// Calls implements Payments.
func (p askProcessors) Calls(ctx context.Context, _ *ledger.State, b *ledger.Bridge,
	approved []ledger.Withdrawal,
) (map[uint64][]byte, error) {
	calls := make(map[uint64][]byte, len(approved))
	after, last := approved[0].ID-1, approved[len(approved)-1].ID
	for after < last {
		page, err := p.Withdrawals(ctx, b.Name, api.WithdrawalQuery{After: after, Limit: callsAtOnce})
		if err != nil {
			return nil, err
		}
		for i := range page.Withdrawals {
			if w := &page.Withdrawals[i]; w.Order != nil {
				calls[w.ID] = w.Order.Data
			}
		}
		if len(page.Withdrawals) < callsAtOnce {
			break
		}
		after = page.Withdrawals[callsAtOnce-1].ID
	}
	return calls, nil
}
