package roles

import (
	"context"
	"errors"
	"sync"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// paymentSource provides the signed contract calls that pay approved withdrawals, keyed by withdrawal id. The
// withdrawals passed to Calls must belong to one bridge and be sorted by id.
type paymentSource interface {
	Calls(ctx context.Context, st *ledger.State, b *ledger.Bridge, approved []ledger.Withdrawal) (map[uint64][]byte,
		error)
}

// Calls implements payments.
func (s *paymentSigner) Calls(
	_ context.Context, st *ledger.State, b *ledger.Bridge, approved []ledger.Withdrawal,
) (map[uint64][]byte, error) {
	if s.PrivateKey == nil {
		return nil, errors.New("this processor has no bridge key")
	}
	calls := make(map[uint64][]byte, len(approved))
	for i := range approved {
		order, ok := st.PaymentCall(b, &approved[i], s)
		if !ok {
			return nil, errors.New("this processor's bridge key has been rotated out; install the new key file")
		}
		calls[order.ID] = contract.EncodeWithdraw(order)
	}
	return calls, nil
}

// signatureCacheSize is the maximum number of signatures that a paymentSigner caches, which takes about 2 MB.
const signatureCacheSize = 1 << 14

// paymentSigner implements payments on a processor. Its key may be nil. The signed calls are a pure function of the
// state, so all processors return the same bytes (PROTOCOL B7). Signatures are cached, because signing is slow and
// clients and submitters request the same calls repeatedly.
type paymentSigner struct {
	*ethkey.PrivateKey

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
	if s.signed == nil || len(s.signed) == signatureCacheSize {
		s.signed = make(map[[32]byte][ethsig.SignatureBytes]byte)
	}
	s.signed[digest] = signature
	return signature
}

// callsPageSize is the page size that a replica uses to fetch signed payments from the processors.
const callsPageSize = 1000

// upstreamPayments implements payments on a replica by fetching the signed calls from the processors. It leaves their
// verification to the contract.
type upstreamPayments struct{ *client.Client }

// Calls implements payments.
func (p upstreamPayments) Calls(ctx context.Context, _ *ledger.State, b *ledger.Bridge,
	approved []ledger.Withdrawal,
) (map[uint64][]byte, error) {
	calls := make(map[uint64][]byte, len(approved))
	after, last := approved[0].ID-1, approved[len(approved)-1].ID
	for after < last {
		page, err := p.Withdrawals(ctx, b.Name, api.WithdrawalQuery{After: after, Limit: callsPageSize})
		if err != nil {
			return nil, err
		}
		for i := range page.Withdrawals {
			if w := &page.Withdrawals[i]; w.Order != nil {
				calls[w.ID] = w.Order.Data
			}
		}
		if len(page.Withdrawals) < callsPageSize {
			break
		}
		after = page.Withdrawals[callsPageSize-1].ID
	}
	return calls, nil
}
