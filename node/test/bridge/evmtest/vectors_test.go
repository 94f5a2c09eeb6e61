package evmtest

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"slices"
	"strconv"
	"testing"

	"github.com/ethereum/go-ethereum/core/types"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// TestVectors checks the contract against the test vectors of package ledger, which computes history hashes and
// signatures independently.
func TestVectors(t *testing.T) {
	text, err := os.ReadFile("../../../modules/bridge/ledger/testdata/bridge.json")
	if err != nil {
		t.Fatal(err)
	}

	var v struct {
		Chain    string         `json:"baton_chain"`
		Contract ethsig.Address `json:"contract"`
		Sets     struct {
			Fields ledger.Sets
			Hash   block.Hash
		}
		Events []struct {
			Kind   string
			Token  ethsig.Address
			Amount chain.Amount
			// Deposits only.
			Account chain.PublicKey
			// Payments only.
			Payout block.Hash
			Paid   bool
		}
		History []block.Hash
		Payment struct {
			ID            block.Hash
			Token, To     ethsig.Address
			Amount, Gross chain.Amount
			Digest        block.Hash
			Signatures    hexBytes
		}
		Configure struct {
			Version    uint64
			Sets       ledger.Sets
			Hash       block.Hash
			Digest     block.Hash
			Signatures hexBytes
		}
	}
	if err := json.Unmarshal(text, &v); err != nil {
		t.Fatal(err)
	}
	if len(v.Events) < 5 || len(v.History) != len(v.Events) || slices.Equal(v.History[:1], v.History[1:2]) {
		t.Fatalf("%d events, %d histories", len(v.Events), len(v.History))
	}
	sets := v.Sets.Fields
	l := &lab{TB: t, node: startNode(t, Current, sets.Tokens[1:]...)}
	l.domain = ledger.Domain{ChainID: devchain.ChainID, Contract: v.Contract, ChainHash: contract.ChainHash(v.Chain)}

	// The contract is created by the first transaction from key 1.
	deployer := vectorKey(t, 1)
	to := deployer.Address()
	l.send(gas, &to, 1e18, 21_000, nil)
	r := l.send(deployer, nil, 0, 10_000_000, contract.EncodeDeploy(v.Chain, &sets))
	if got := ethsig.Address(r.ContractAddress); got != v.Contract {
		t.Fatalf("the contract is at %s, want %s", got, v.Contract)
	}
	check := func(i int, r *types.Receipt) {
		t.Helper()
		e := l.event(r)
		if e == nil {
			t.Fatalf("event %d: the contract refused the call", i+1)
		}
		if got, err := l.client(nil).History(t.Context(), e.ID, e.At); err != nil || got.Hash != v.History[i] {
			t.Errorf("event %d: the contract has the history %x, %v, want %s", i+1, got, err, v.History[i])
		}
	}
	check(0, r)
	for i, e := range v.Events[1:] {
		switch {
		case e.Kind == ledger.KindDeposit:
			wei, err := strconv.ParseInt(e.Amount.String(), 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			if e.Token != ether {
				wei = 0
				l.send(user, &e.Token, 0, 200_000, contract.EncodeApprove(v.Contract, e.Amount))
			}
			check(i+1, l.send(user, &v.Contract, wei, 600_000, contract.EncodeDeposit(e.Account, e.Token, e.Amount)))
		case e.Paid:
			if e.Payout != v.Payment.ID {
				t.Fatalf("no payment for payout %s", e.Payout)
			}
			p := v.Payment
			o := &ledger.SignedPaymentCall{
				Withdrawal: ledger.Withdrawal{Payout: p.ID, Token: p.Token, To: p.To, Amount: p.Amount, Gross: p.Gross},
				Signatures: p.Signatures,
			}
			if got := l.domain.WithdrawDigest(&o.Withdrawal); got != p.Digest {
				t.Errorf("digest of the payment: %x, want %s", got, p.Digest)
			}
			check(i+1, l.send(deployer, &v.Contract, 0, 2_000_000, contract.EncodeWithdraw(o)))
		default: // the vectors contain no signed call for this event
			w := ledger.Withdrawal{Payout: e.Payout, To: devchain.Refuser, Amount: e.Amount}
			o := signOrder(&l.domain, w, vectorKey(t, 10), vectorKey(t, 30), vectorKey(t, 31))
			check(i+1, l.send(deployer, &v.Contract, 0, 2_000_000, contract.EncodeWithdraw(o)))
		}
	}
	next := &ledger.SignedConfigureCall{
		Sets:       v.Configure.Sets,
		Signatures: v.Configure.Signatures,
	}
	e := l.event(l.send(gas, &v.Contract, 0, 5_000_000, contract.EncodeConfigure(next)))
	if e == nil || e.Version != v.Configure.Version || e.Sets != v.Configure.Hash ||
		l.domain.ConfigureDigest(e.Version, e.Sets) != v.Configure.Digest {
		t.Errorf("the rotation made the event %+v", e)
	}
}

type hexBytes []byte

func (b hexBytes) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, b), nil }

func (b *hexBytes) UnmarshalText(text []byte) (err error) {
	*b, err = hex.DecodeString(string(text))
	return err
}

// vectorKey returns the same key as newEVMWallet(n) in the tests of package ledger.
func vectorKey(t *testing.T, n byte) *ethkey.PrivateKey {
	t.Helper()
	k, err := ethkey.NewPrivateKey(slices.Repeat([]byte{n}, ethkey.PrivateKeyBytes))
	if err != nil {
		t.Fatal(err)
	}
	return k
}
