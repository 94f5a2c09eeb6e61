// Package bridgeload simulates users who deposit and withdraw through a bridge, for tests and simulations.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package bridgeload

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// Config configures a [User].
type Config struct {
	API *client.Client
	// Contract is the contract client whose account funds all deposits. Several users may share it.
	Contract *evm.Client
	// Bridge is the name of the bridge, and Asset is its name for the external chain's Ether.
	Bridge, Asset string
	// Limit is how long to wait for each deposit or payment to arrive.
	Limit time.Duration
	// Poll is the interval between checks for an expected deposit or payment.
	Poll time.Duration
}

// User simulates the owner of an external wallet, who repeatedly deposits an amount and withdraws part of it to a new
// address.
type User struct {
	cfg    Config
	wallet *ethkey.PrivateKey
	sender *client.Sender

	balance   uint64 // expected balance on the baton chain
	receivers []receiver
	// Deposits and Withdrawals count the deposits and withdrawals that the user has sent.
	Deposits, Withdrawals int
}

// receiver is an external address that should have been paid amount exactly once.
type receiver struct {
	address ethsig.Address
	amount  uint64
}

// NewUser returns a user with a new wallet.
func NewUser(cfg Config) (*User, error) {
	wallet, err := ethkey.GenerateKey()
	if err != nil {
		return nil, fmt.Errorf("generate a wallet: %w", err)
	}
	return &User{cfg: cfg, wallet: wallet, sender: cfg.API.NewSender(wallet)}, nil
}

func (u *User) account() chain.PublicKey { return chain.EVMAccount(u.wallet.Address()) }

// Run deposits and withdraws until stop is closed. When it returns nil, the last withdrawal has been paid.
func (u *User) Run(ctx context.Context, stop <-chan struct{}) error {
	for round := uint64(1); ; round++ {
		select {
		case <-stop:
			return nil
		default:
		}
		amount := 1000 + round
		if err := u.deposit(ctx, amount); err != nil {
			return err
		}
		if err := u.withdraw(ctx, amount/2); err != nil {
			return err
		}
	}
}

func (u *User) deposit(ctx context.Context, amount uint64) error {
	if _, err := u.cfg.Contract.Deposit(ctx, u.account(), ethsig.Address{}, chain.NewAmount(amount)); err != nil {
		return fmt.Errorf("deposit: %w", err)
	}
	u.balance += amount
	u.Deposits++
	return u.await(ctx, "the credit of a deposit", func(ctx context.Context) (bool, error) {
		account := u.account()
		a, err := u.cfg.API.Account(ctx, account[:])
		return a.Balances[u.cfg.Asset] == fmt.Sprint(u.balance), err
	})
}

func (u *User) withdraw(ctx context.Context, amount uint64) error {
	key, err := ethkey.GenerateKey()
	if err != nil {
		return fmt.Errorf("generate a receiver: %w", err)
	}
	to := receiver{key.Address(), amount}
	text, err := json.Marshal(ledger.WithdrawMessage{
		Bridge: u.cfg.Bridge, To: to.address, Asset: u.cfg.Asset,
		Amount: chain.NewAmount(amount),
	})
	if err != nil {
		return fmt.Errorf("encode a withdrawal: %w", err)
	}
	if err := u.send(ctx, fmt.Sprint("withdrawal-", u.Withdrawals), text); err != nil {
		return fmt.Errorf("withdraw: %w", err)
	}
	u.balance -= amount
	u.receivers = append(u.receivers, to)
	u.Withdrawals++
	return u.await(ctx, "the payment of a withdrawal", func(ctx context.Context) (bool, error) {
		held, err := u.cfg.Contract.Balance(ctx, ethsig.Address{}, to.address)
		return !held.IsZero(), err
	})
}

// send sends a message with an idempotency key, and repeats the call until its outcome is known.
func (u *User) send(ctx context.Context, key string, message json.RawMessage) error {
	for {
		settlement, err := u.sender.SendOnce(ctx, key, message)
		if settlement.Canceled {
			return errors.Join(fmt.Errorf("key %s was canceled", key), settlement.Reason)
		}
		retry := errors.Is(err, client.ErrUnknownOutcome) && !errors.Is(err, client.ErrMalformed)
		if !retry || !wait.Sleep(ctx, u.cfg.Poll) {
			return err
		}
	}
}

// await polls until ready returns true or Config.Limit expires. It retries after errors, because tests kill nodes at
// any time.
func (u *User) await(parent context.Context, what string, ready func(ctx context.Context) (bool, error)) error {
	ctx, cancel := context.WithTimeout(parent, u.cfg.Limit)
	defer cancel()
	for {
		ok, err := ready(ctx)
		if ok && err == nil {
			return nil
		}
		if !wait.Sleep(ctx, u.cfg.Poll) {
			return fmt.Errorf("wait for %s of %s: %w", what, u.account(), errors.Join(context.Cause(ctx), err))
		}
	}
}

// Check compares the balances on both chains with the balances expected from the user's transactions, and describes
// each mismatch.
func (u *User) Check(ctx context.Context) (problems []string, err error) {
	account := u.account()
	a, err := u.cfg.API.Account(ctx, account[:])
	if err != nil {
		return nil, fmt.Errorf("read account %s: %w", account, err)
	}
	if got := a.Balances[u.cfg.Asset]; got != fmt.Sprint(u.balance) && (u.balance > 0 || got != "") {
		problems = append(problems, fmt.Sprintf("account %s has %s, expected %d", account, got, u.balance))
	}
	for _, to := range u.receivers {
		held, err := u.cfg.Contract.Balance(ctx, ethsig.Address{}, to.address)
		if err != nil {
			return nil, fmt.Errorf("read the balance of a receiver: %w", err)
		}
		if held != chain.NewAmount(to.amount) {
			problems = append(problems, fmt.Sprintf("receiver %s has %s, expected %d", to.address, held, to.amount))
		}
	}
	return problems, nil
}
