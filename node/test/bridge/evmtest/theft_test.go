package evmtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
)

// compromisedChain is an in-process chain whose processors are compromised. An honest user holds 1000 wei on it, and
// the attacker uses the key stranger.
type compromisedChain struct {
	*lab
	ex     *statemachine.Executor
	st     *ledger.State
	latest *block.Block
}

func newCompromisedChain(t *testing.T) *compromisedChain {
	t.Helper()
	h := &compromisedChain{lab: newLab(t, Current, nil)}
	set := func(keys []*ethkey.PrivateKey) chain.SignerSet {
		s := chain.SignerSet{Quorum: 2}
		for _, k := range keys {
			s.PublicKeys = append(s.PublicKeys, chain.EVMAccount(k.Address()))
		}
		return s
	}
	g := &chain.Genesis{
		ChainID: batonChain, ChainVersion: chain.LedgerVersion, Created: time.Unix(1, 0),
		Processor: chain.Processor{PublicKey: chain.PublicKey{5}, Bridge: chain.EVMAccount(processor.Address())},
		Listeners: set(listeners), Approvers: set(approvers),
		Modules: []chain.Module{ledger.Module{{
			Name: "eth", ChainID: devchain.ChainID, PayGas: 300_000, Delay: 3600, FeeAccount: chain.PublicKey{5},
			Assets: []ledger.Asset{{Asset: "ETH", MinWithdraw: chain.NewAmount(1), Limit: chain.NewAmount(100)}},
		}}},
	}
	sets, _ := ledger.GenesisSets(g, "eth")
	h.domain.Contract = h.deploy(&sets)
	ledger.Bridges(g)[0].Contract = h.domain.Contract
	h.deposit(ether, 1000)
	var err error
	h.ex, err = statemachine.New(g, chain.Ledger())
	h.check(err)
	_, first, err := h.ex.Genesis(nil)
	h.setState(first, err)
	events, err := h.client(nil).Events(t.Context(), 0, 0, 10)
	h.check(err)
	h.attest(events...)
	return h
}

// execute builds a block with one message.
func (h *compromisedChain) execute(key *ethkey.PrivateKey, message any) {
	h.Helper()
	text, err := json.Marshal(message)
	h.check(err)
	local, err := h.st.Account(chain.EVMAccount(key.Address()))
	h.check(err)
	raw, err := client.Build(client.Chain{ID: batonChain}, key, local.Nonce, 0, text)
	h.check(err)
	tx, err := h.ex.Parse(raw)
	h.check(err)
	b, next, results, err := h.ex.Build(h.st.State, statemachine.BuildSpec{Proposer: "a", Term: 1},
		[]*statemachine.Tx{tx})
	if err != nil || b == nil {
		h.Fatalf("%s: %+v, %v", text, results, err)
	}
	h.latest = b
	h.setState(next, nil)
}

func (h *compromisedChain) attest(events ...ledger.Event) {
	for _, k := range listeners[:2] {
		h.execute(k, ledger.AttestMessage{Bridge: "eth", Events: events})
	}
}

func (h *compromisedChain) bridge() *ledger.Bridge {
	b, err := h.st.Bridge("eth")
	h.check(err)
	return b
}

// inventBalance does what the compromised processors' binary would do: it gives the attacker a copy of the user's
// account.
func (h *compromisedChain) inventBalance() {
	funds, _, err := h.st.Map().Get(statemachine.AccountKey(account))
	h.check(err)
	forged, err := h.st.Map().Update([]merkle.Change{
		{Key: statemachine.AccountKey(chain.EVMAccount(stranger.Address())), Value: funds},
	})
	h.check(err)
	store, err := blockstore.Open(blockstore.Options{Dir: h.TempDir(), Logger: zerolog.Nop()})
	h.check(err)
	h.Cleanup(func() { h.check(store.Close()) })
	zero := block.New(block.Header{StateRoot: forged.Root()}, nil)
	h.check(store.Write(blockstore.Batch{Append: []*block.Block{zero}}))
	saved, err := store.SaveState(h.Context(), forged.Freeze(), 0, zero.Hash())
	h.check(err)
	h.setState(statemachine.LoadState(store, saved.Root, saved.RootNode, h.st.Height(), h.latest.Hash(), h.st.TimeMs()))
}

func (h *compromisedChain) setState(st *statemachine.State, err error) {
	h.check(err)
	h.st, err = ledger.Open(st)
	h.check(err)
}

// approverNode is a fake node for one approver, and also receives its log. It stops the approver once it has signed or
// refused to sign.
type approverNode struct {
	roles.Chain // nil, for the methods that an approver does not call
	st          *ledger.State
	unexecuted  error
	approvals   chan ledger.ApproveMessage
	end         context.CancelFunc
}

func (n *approverNode) Ready() error                     { return nil }
func (n *approverNode) State() *statemachine.State       { return n.st.State }
func (n *approverNode) CheckExecuted(block.Height) error { return n.unexecuted }

func (*approverNode) IsObserver(*statemachine.State) bool { return false }
func (n *approverNode) PersistChain() error               { return nil }

func (n *approverNode) WaitHeight(ctx context.Context, _ block.Height) (*statemachine.State, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (n *approverNode) Send(_ context.Context, messages ...json.RawMessage) (api.Receipt, error) {
	var m ledger.ApproveMessage
	err := json.Unmarshal(messages[0], &m)
	if len(m.Withdrawals) > 0 && len(n.approvals) == 0 {
		n.approvals <- m
		n.end()
	}
	return api.Receipt{}, err
}

func (n *approverNode) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(`"role":"approver"`)) && bytes.Contains(line, []byte("failed")) {
		n.end()
	}
	return len(line), nil
}

// lyingProvider confirms the compromised chain's event history.
type lyingProvider struct {
	roles.ContractClient
	history [32]byte
}

func (p lyingProvider) History(_ context.Context, id, _ uint64) (evm.History, error) {
	return evm.History{Events: id, Hash: p.history}, nil
}

// approve runs a real approver on the compromised chain's state, and submits any signatures that it produces to the
// chain.
func (h *compromisedChain) approve(key *ethkey.PrivateKey, unexecuted error, deceived bool) {
	ctx, end := context.WithCancel(h.Context())
	defer end()
	n := &approverNode{st: h.st, unexecuted: unexecuted, approvals: make(chan ledger.ApproveMessage, 1), end: end}
	link := roles.Link{Name: "eth", External: h.client(nil), Poll: time.Millisecond}
	if deceived {
		link.External = lyingProvider{link.External, h.bridge().History}
	}
	roles.New(roles.Config{
		Chain: n, Links: []roles.Link{link}, Approver: &roles.Voter{Key: key, Sender: n}, Logger: zerolog.New(n),
	}).Run(ctx)
	if len(n.approvals) > 0 {
		h.execute(key, <-n.approvals)
	}
}

// cash sends the attacker's withdrawals to the contract, with all the signatures that the attacker has.
func (h *compromisedChain) cash() {
	open, err := h.st.Withdrawals("eth", 0, 10)
	h.check(err)
	for i := range open {
		local := processor.Sign(h.st.WithdrawalDigest(h.bridge(), &open[i]))
		order := ledger.SignedPaymentCall{Withdrawal: open[i], Signatures: local[:]}
		for _, a := range open[i].Approvals {
			order.Signatures = slices.Concat(order.Signatures, a.Signature[:])
		}
		h.send(stranger, &h.domain.Contract, 0, 2_000_000, contract.EncodeWithdraw(&order))
	}
}

// In TestTheft, compromised processors and a quorum of malicious listeners fabricate funds, and withdraw 100 and 900
// wei. The cases that disable a rule or deceive a quorum of approvers show that the theft would otherwise succeed, and
// how much the limit lets through.
func TestTheft(t *testing.T) {
	restored := errors.New("the state is from a snapshot")
	for _, test := range []struct {
		name             string
		balance, deposit bool     // what is fabricated
		unexecuted       [3]error // what each approver's node returns from CheckExecuted
		deceived         int      // the number of approvers with a malicious provider
		stop             bool
		stolen           string
	}{
		{name: "restored approvers", balance: true, unexecuted: [3]error{restored, restored, restored}, stolen: "0"},
		{name: "lying listeners", deposit: true, stolen: "0"},
		{
			name: "lying listeners, a deceived approver and a deceived restored one", deposit: true,
			unexecuted: [3]error{1: restored}, deceived: 2, stolen: "0",
		},
		{
			name: "everything, and an approver with a pin from the processors", balance: true, deposit: true,
			unexecuted: [3]error{nil, restored, restored}, deceived: 3, stolen: "0",
		},
		{name: "a deceived quorum, and a stop", deposit: true, deceived: 2, stop: true, stolen: "100"},
		{name: "a deceived quorum, and nobody watches", deposit: true, deceived: 2, stolen: "1000"},
		{name: "restored approvers without B13, and a stop", balance: true, stop: true, stolen: "100"},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := newCompromisedChain(t)
			if test.deposit {
				b := h.bridge()
				h.attest(ledger.Event{
					ID: b.Events + 1, At: b.At, Kind: ledger.KindDeposit,
					Account: chain.EVMAccount(stranger.Address()), Amount: chain.NewAmount(2000),
				})
			}
			honest := h.st
			if test.balance {
				h.inventBalance()
			}
			for i, amount := range []uint64{100, 900} {
				h.execute(stranger,
					ledger.WithdrawMessage{Bridge: "eth", To: fresh, Asset: "ETH", Amount: chain.NewAmount(amount)})
				if _, err := h.ex.Apply(honest.State, h.latest); i == 0 && (err != nil) != test.balance {
					t.Fatalf("an approver that executes the block: %v", err)
				}
			}
			for i, k := range approvers {
				if open, _ := h.st.Withdrawal("eth", 1); len(open.Approvals) < 2 {
					h.approve(k, test.unexecuted[i], i < test.deceived)
				}
			}
			h.cash()
			if test.stop { // directly on the contract
				h.accepts("stop", h.guard(ledger.EmergencyStop, approvers[1:]...))
			}
			h.skip(delay)
			h.cash()
			if stolen := h.balance(ether, fresh); stolen != test.stolen {
				t.Errorf("the thief has %s, want %s", stolen, test.stolen)
			}
		})
	}
}
