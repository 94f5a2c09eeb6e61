package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
	"github.com/baton-ha/baton/node/test/internal/aged"
)

// sampledRecipients is the number of recipients whose balances are checked. Reading a million would take too long.
const sampledRecipients = 500

// createRecipients creates accounts in a new baton cluster. It sends transactions, because a million accounts exceed
// the size limit of a genesis file, and because a state that was written all at once is unrealistically cheap to read.
func (s *system) createRecipients(ctx context.Context, accounts int) error {
	startedAt := time.Now()
	s.nonces = make([]uint64, load.FillSenders)
	if err := load.Fill(ctx, s.chainID, s.addrs(), s.nonces, 0, accounts); err != nil {
		return err
	}
	if err := s.check(ctx, s.nonces); err != nil {
		return err
	}
	var spent int64
	for i := range load.FillSenders {
		left, err := balance(ctx, s.Nodes[0], fundedAccount(i))
		if err != nil {
			return err
		}
		s.balanceChanges[i] = left - startBalance
		spent += startBalance - left
	}
	if spent != int64(accounts) {
		return fmt.Errorf("%s: creating %d accounts cost %d, want 1 for each", s.name, accounts, spent)
	}
	fmt.Fprintf(os.Stderr, "%s created %d accounts in %.0f s\n", s.name, accounts, time.Since(startedAt).Seconds())
	return nil
}

// useRecipients makes the clients pay the first accounts of package aged at random. It verifies that a sample of the
// accounts already exists, and records their balances for [system.checkBalances].
func (s *system) useRecipients(ctx context.Context, accounts int) error {
	s.workload.AgedAccounts = accounts
	s.recipients = map[int]int64{}
	for i := accounts - 1; i >= 0; i -= max(accounts/sampledRecipients, 1) {
		held, err := balance(ctx, s.Nodes[0], aged.Account(i))
		if err != nil {
			return err
		}
		if held == 0 {
			return fmt.Errorf("%s does not contain %d accounts: check --accounts", s.name, accounts)
		}
		s.recipients[i] = held
	}
	return nil
}

func fundedAccount(i int) chain.PublicKey { return chain.PublicKey(config.PublicKey(load.Key(i))) }

// balance returns an account's native balance in the local state of n.
func balance(ctx context.Context, n *localnet.Node, id chain.PublicKey) (int64, error) {
	var acc api.Account
	err := n.GetJSON(ctx, requestTimeout, "/v1/accounts/"+id.String()+"?consistency=local", &acc)
	if err != nil || acc.Balances[chain.NativeAsset] == "" {
		return 0, err
	}
	return strconv.ParseInt(acc.Balances[chain.NativeAsset], 10, 64)
}
