package evmtest

import (
	"slices"
	"testing"

	"github.com/ethereum/go-ethereum/core/types"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/devchain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// deployHeir deploys a successor of the lab's contract.
func (l *lab) deployHeir(sets *ledger.Sets) *types.Receipt {
	l.Helper()
	data := contract.DeployFrom(batonChain, contract.Origin{Predecessor: l.domain.Contract, Code: l.code}, sets)
	return l.send(gas, nil, 0, 10_000_000, data)
}

// A move needs two groups. Then the successor has all assets and the same history, and only it pays.
func attackMove(l *lab) {
	sets := l.sets()
	l.domain.Contract = l.deploy(batonChain, &sets)
	old := l.domain
	l.deposit(ether, 104)
	l.deposit(devchain.Token, 70)
	l.pay(9, ether, fresh, 4)
	origin := contract.Origin{Predecessor: old.Contract}
	deployed := l.deployHeir(&sets)
	heir := ethsig.Address(deployed.ContractAddress)
	_, err := l.client(nil).At(heir).CheckDeployment(l.Context(), deployed.TxHash, origin, sets)
	if (err == nil) != (l.code == nil) {
		l.Errorf("the check of the deployment: %v", err)
	}
	move := func(to ethsig.Address, keys ...*ethsig.PrivateKey) []byte {
		signatures := sign(old.Move(2, sets.Hash(), heir), sorted(keys...)...)
		return contract.Configure(&ledger.SignedConfigureCall{Sets: sets, Successor: to, Signatures: signatures})
	}
	deposit := contract.Deposit(account, ether, chain.NewAmount(1))
	l.refuses("one group", "BadSignatures", 0, move(heir, approvers...))
	l.refuses("another successor", "BadSignatures", 0, move(fresh, processor, approvers[0], approvers[1]))
	l.domain.Contract = heir
	l.refuses("a deposit before the move", "Closed", 1, deposit)
	l.domain = old
	early := l.good(1, ether, fresh, 5)

	r := l.send(gas, &old.Contract, 0, 5_000_000, move(heir, processor, approvers[0], approvers[1]))
	l.Logf("a move with %d assets uses %d gas", len(sets.Tokens), r.GasUsed)
	before, err1 := l.client(nil).Holdings(l.Context(), nil)
	after, err2 := l.client(nil).At(heir).Holdings(l.Context(), []ethsig.Address{ether, devchain.Token})
	if r.Status != 1 || err1 != nil || err2 != nil || before.Successor != heir || before.Events != after.Events ||
		before.History != after.History || after.Amounts[ether].String() != "100" ||
		after.Amounts[devchain.Token].String() != "70" {
		l.Fatalf("status %d: %+v, %v; %+v, %v", r.Status, before, err1, after, err2)
	}
	l.refuses("a deposit after the move", "Closed", 1, deposit)
	l.refuses("a payment after the move", "Closed", 0, early)
	l.domain.Contract = heir
	l.refuses("a signed call for the old contract", "BadSignatures", 0, early)
	l.refuses("a withdrawal that the old contract has paid", "AlreadyDone", 0, l.good(9, ether, fresh, 4))
	if !l.pay(1, ether, fresh, 5) {
		l.Error("the successor does not pay")
	}

	// A token that has stayed behind follows.
	l.send(user, &devchain.Token, 0, 200_000, slices.Concat(contract.Selector("transfer(address,uint256)"),
		contract.Address(old.Contract), contract.Uint(3)))
	l.send(gas, &old.Contract, 0, 2_000_000,
		slices.Concat(contract.Selector("handOver(address)"), contract.Address(devchain.Token)))
	if got := l.balance(devchain.Token, heir); got != "73" {
		l.Errorf("the successor has %s of the token", got)
	}
}

// Only the predecessor opens a successor, and a move waits for the delay.
func attackDelayedMove(l *lab) {
	sets := l.sets()
	sets.Delay = 3600
	first := l.sets()
	other := l.domain
	other.Contract = l.deploy(batonChain, &first)
	l.domain.Contract = l.deploy(batonChain, &sets)
	heir := ethsig.Address(l.deployHeir(&sets).ContractAddress)
	move := func() []byte {
		signatures := sign(l.domain.Move(2, sets.Hash(), heir), sorted(processor, approvers[0], approvers[1])...)
		return contract.Configure(&ledger.SignedConfigureCall{Sets: sets, Successor: heir, Signatures: signatures})
	}
	l.send(gas, &l.domain.Contract, 0, 5_000_000, move())
	l.refuses("during the delay", "TooEarly", 0, move())
	l.domain = other
	l.refuses("from another contract", "Closed", 0, move())
}

// A bridge moves to a corrected contract. A voter needs its code, and the roles do not.
func TestMoveToOtherCode(t *testing.T) {
	needNPM(t)
	artifact := compileVariants(t, [2]string{"uint64(delay) + 1 days", "uint64(delay) + 2 days"})[0]
	code, err := contract.ParseArtifact(artifact)
	if err != nil {
		t.Fatal(err)
	}
	l := newLab(t, Current, nil)
	sets := l.sets()
	l.deposit(ether, 100)
	origin := contract.Origin{Predecessor: l.domain.Contract}
	l.code = code
	deployed := l.deployHeir(&sets)
	heir := ethsig.Address(deployed.ContractAddress)
	c := l.client(nil).At(heir)
	if _, err := c.CheckDeployment(t.Context(), deployed.TxHash, origin, sets); err == nil {
		t.Error("a voter without the code accepts it")
	}
	origin.Code = code
	if _, err := c.CheckDeployment(t.Context(), deployed.TxHash, origin, sets); err != nil {
		t.Error(err)
	}
	signatures := sign(l.domain.Move(2, sets.Hash(), heir), sorted(processor, approvers[0], approvers[1])...)
	l.send(gas, &l.domain.Contract, 0, 5_000_000,
		contract.Configure(&ledger.SignedConfigureCall{Sets: sets, Successor: heir, Signatures: signatures}))
	if err := c.Check(t.Context(), &ledger.Bridge{Version: 2}, sets); err != nil {
		t.Error(err)
	}
	l.domain.Contract = heir
	if !l.pay(1, ether, fresh, 100) {
		t.Error("the successor does not pay")
	}
	l.accepts("pause", l.guard(ledger.EmergencyPause, processor))
	if g := l.guardState(); g.PausedUntil-g.Now != 2*24*60*60 {
		t.Errorf("the correction has no effect: %+v", g)
	}
}
