package cli

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/client"
)

// txFlags are the common flags of the tx commands.
type txFlags struct {
	api       apiFlags
	key       string
	chainID   string
	genesis   string
	nonce     uint64
	maxHeight uint64
	asJSON    bool
}

func (f *txFlags) add(cmd *cobra.Command, p *program) {
	f.api.add(cmd, p, false, time.Minute)
	addKey(cmd, &f.key)
	cmd.Flags().StringVar(&f.chainID, "chain-id", "", "id of the chain (default: that of the nodes)")
	cmd.Flags().StringVar(&f.genesis, "genesis", "",
		"genesis.json of the chain, or the hash of block 0 in hex; the transaction is valid only "+
			"on that chain (default: the hash that the nodes report)")
	cmd.Flags().Uint64Var(&f.nonce, "nonce", 0,
		"nonce of the transaction (default: the account's next one); with a nonce, a repeated "+
			"command sends the same transaction again")
	cmd.Flags().Uint64Var(&f.maxHeight, "max-height", 0,
		"last height at which the transaction may be executed (default: any)")
	addJSON(cmd, &f.asJSON)
}

const txLong = "The transaction is executed at most once. After a lost connection or a change of the " +
	"leader, the same signed\n" +
	"transaction is sent to the next node until it is final. The receipt names its block."

// send signs a transaction with message, sends it until it is final and prints the receipt.
func (f *txFlags) send(cmd *cobra.Command, message json.RawMessage) error {
	receipt, err := f.submit(cmd, message)
	if err != nil {
		return err
	}
	if f.asJSON {
		return printJSON(cmd, receipt)
	}
	return printf(cmd, "final: transaction %s has index %d in block %d (%s)\n",
		receipt.Hash, receipt.Index, receipt.Height, receipt.BlockHash)
}

// submit signs a transaction with message, and sends it until it is final.
func (f *txFlags) submit(cmd *cobra.Command, message json.RawMessage) (client.Receipt, error) {
	key, err := f.api.program.LoadAccountKey(f.key)
	if err != nil {
		return client.Receipt{}, err
	}
	account, err := client.AccountOf(key)
	if err != nil {
		return client.Receipt{}, err
	}
	if f.api.chain, err = f.chain(); err != nil {
		return client.Receipt{}, err
	}
	ctx, c, done, err := f.api.open(cmd.Context())
	if err != nil {
		return client.Receipt{}, err
	}
	defer done()
	signed, err := c.Chain(ctx)
	if err != nil {
		return client.Receipt{}, fmt.Errorf("read the chain id: %w", err)
	}
	if !cmd.Flags().Changed("nonce") {
		if f.nonce, err = nextNonce(ctx, c, account); err != nil {
			return client.Receipt{}, err
		}
	}
	tx, err := client.Build(signed, key, f.nonce, block.Height(f.maxHeight), message)
	if err != nil {
		return client.Receipt{}, err
	}
	receipt, err := c.Submit(ctx, tx)
	if err != nil {
		return client.Receipt{}, f.withHint(err)
	}
	return receipt, nil
}

// chain returns the chain of the flags. The nodes are asked for missing parts.
func (f *txFlags) chain() (client.Chain, error) {
	known := client.Chain{ID: f.chainID}
	if f.genesis == "" {
		return known, nil
	}
	if hash, err := block.ParseHash(f.genesis); err == nil {
		known.Genesis = hash
		return known, nil
	}
	g, err := config.LoadGenesis(f.genesis)
	if err != nil {
		return known, fmt.Errorf("--genesis: %w", err)
	}
	if f.chainID != "" && f.chainID != g.ChainID {
		return known, fmt.Errorf("--chain-id is %q, but the chain of %s is %q", f.chainID, f.genesis, g.ChainID)
	}
	known.ID = g.ChainID
	if known.Genesis, err = f.api.program.genesisHash(g); errors.Is(err, chain.ErrNoCode) {
		err = fmt.Errorf("--genesis %s: %w: give the hash of block 0 instead, %s", f.genesis, err, whereGenesisIs)
	}
	return known, err
}

func nextNonce(ctx context.Context, c *client.Client, pub ed25519.PublicKey) (uint64, error) {
	account, err := c.Account(ctx, pub)
	if err != nil {
		return 0, fmt.Errorf("read the account's nonce: %w", err)
	}
	return account.Nonce, nil
}

// withHint adds a hint to an error.
func (f *txFlags) withHint(err error) error {
	switch {
	case errors.Is(err, client.ErrUnknownOutcome):
		return fmt.Errorf("%w; repeat the same command with --nonce %d to learn the outcome", err, f.nonce)
	case client.IsCode(err, wire.CodeReceiptGone):
		return fmt.Errorf("%w; look at the balances, or for nonce %d in an export of the old blocks", err, f.nonce)
	case client.IsCode(err, wire.CodeBadNonce):
		return fmt.Errorf("%w; another transaction of this account has used nonce %d, or an earlier one is missing",
			err, f.nonce)
	default:
		return err
	}
}
