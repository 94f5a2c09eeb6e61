package bridge

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/command"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/modules/bridge"
	"github.com/baton-ha/baton/raftify/wait"
)

// followEvery is the time between two questions for the state of a deposit or withdrawal.
const followEvery = time.Second

// unsigned explains an approved withdrawal without a signed call.
const unsigned = "no processor has signed it: after new keys, each one needs the new keys/bridge.json"

// progress is the state of a deposit or withdrawal.
type progress struct {
	value any // for --json
	text  string
	ended bool
	// failed means that the amount has not arrived, and that waiting does not help.
	failed bool
}

func newBridgeShowCmd(p *command.Program) *cobra.Command {
	var (
		to             externalFlags
		follow, asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "show (0xTRANSACTION | NUMBER) --api URL[,URL..] [--rpc URL] [--follow]",
		Short: "Show the state of a deposit or a withdrawal", Args: cobra.ExactArgs(1),
		Long: "show looks up a deposit by its transaction on the external chain, or a withdrawal by its number.\n" +
			"A deposit is pending, mined, final and then credited. A withdrawal is open, approved, and then\n" +
			"paid or returned. The exit status is 1 if a deposit has failed or is disputed, or if a\n" +
			"withdrawal is returned.\n\n" +
			"Only listeners, approvers and submitters read the external chain. With other nodes, add --rpc.",
		RunE: func(cmd *cobra.Command, args []string) error {
			id, notNumber := strconv.ParseUint(args[0], 10, 64)
			tx, notHash := block.ParseHash(strings.TrimPrefix(args[0], "0x"))
			if notNumber != nil && notHash != nil {
				return fmt.Errorf("%.80q: want the hash of a deposit's transaction, or a withdrawal's number", args[0])
			}
			ctx, c, done, err := to.open(cmd, nil)
			if err != nil {
				return err
			}
			defer done()
			return showProgress(ctx, cmd, follow, asJSON, func() (progress, error) {
				if notHash == nil {
					return c.deposit(ctx, tx)
				}
				return c.withdrawal(ctx, id)
			})
		},
	}
	to.rpcOptional = true
	to.api.Add(cmd, p, true, time.Hour)
	f := cmd.Flags()
	f.StringVar(&to.name, "name", "", "name of the bridge (default: the only one)")
	f.StringSliceVar(&to.rpc, "rpc", nil, "URL of one or more nodes of the external chain")
	f.StringVar(&to.finality, "finality", "finalized", "with --rpc: the finality that the listeners use")
	f.BoolVar(&follow, "follow", false, "print each change until the end, up to --timeout")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

// showProgress prints a state, and with follow each change of it. After the first answer it outlasts errors.
func showProgress(ctx context.Context, cmd *cobra.Command, follow, asJSON bool, read func() (progress, error)) error {
	for last := ""; ; {
		now, problem := read()
		if problem != nil && last == "" {
			return problem
		}
		if problem == nil && now.text != last {
			last = now.text
			err := output.Result(cmd, asJSON, now.value, "%s\n", now.text)
			if err == nil && now.failed {
				err = errors.New("the amount has not arrived")
			}
			if err != nil || now.ended || !follow {
				return err
			}
		}
		if !wait.Sleep(ctx, followEvery) {
			return fmt.Errorf("it has not ended yet: %w", errors.Join(ctx.Err(), problem))
		}
	}
}

func (c *bothChains) readDeposit(ctx context.Context, tx block.Hash) (api.Deposit, error) {
	if c.external == nil {
		return c.chain.Deposit(ctx, c.bridge.Name, tx)
	}
	b, _, err := c.readBridge(ctx, c.bridge.Name)
	if err != nil {
		return api.Deposit{}, err
	}
	return c.external.TrackDeposit(ctx, b, tx)
}

func (c *bothChains) deposit(ctx context.Context, tx block.Hash) (progress, error) {
	d, err := c.readDeposit(ctx, tx)
	p := progress{value: d, text: "the deposit is " + string(d.State)}
	switch d.State {
	case api.DepositPending:
		p.text += ": no external block has the transaction"
	case api.DepositMined:
		p.text += fmt.Sprintf(" in block %d: %d more blocks", d.Block, d.BlocksLeft)
	case api.DepositFinal:
		p.text += ": it waits for the listeners"
	case api.DepositCredited:
		p.ended = true
		for _, a := range d.Amounts {
			p.text += fmt.Sprintf(": %s %s for account %s", a.Amount, a.Asset, a.Account)
		}
	case api.DepositFailed:
		p.text = "the deposit has failed: the transaction has put nothing into the contract"
		p.failed = true
	case api.DepositDisputed:
		p.text += ": the chain and the contract disagree about the events, and the operators must decide"
		p.failed = true
	}
	return p, err
}

func (c *bothChains) withdrawal(ctx context.Context, id uint64) (progress, error) {
	w, err := c.chain.Withdrawal(ctx, c.bridge.Name, id)
	if err == nil && c.external != nil && w.ExternalBlock > 0 {
		w.ExternalTx, err = bridge.ExternalTx(ctx, c.external, &w)
	}
	p := progress{
		value: w, text: fmt.Sprintf("withdrawal %d is %s", id, w.State), ended: w.State.Closed(),
		failed: w.State == api.WithdrawalReturned,
	}
	if w.State == api.WithdrawalOpen {
		p.text += fmt.Sprintf(": %d approvals", w.Approvals)
	}
	if w.State == api.WithdrawalApproved && w.Order == nil {
		p.text += ", but " + unsigned
	}
	if w.ExternalBlock > 0 {
		p.text += fmt.Sprintf(" in external block %d", w.ExternalBlock)
	}
	if w.ExternalTx != "" {
		p.text += " by transaction " + w.ExternalTx
	}
	return p, err
}

// reportEnding prints that the contract has paid a withdrawal. It returns an error if the contract has ended it
// without a payment.
func (c *bothChains) reportEnding(ctx context.Context, cmd *cobra.Command, w *api.Withdrawal) error {
	id := w.ID
	end, err := c.external.Ending(ctx, id, c.bridge.Start, math.MaxUint64)
	switch {
	case err != nil:
		return fmt.Errorf("the contract has ended withdrawal %d, but its result is unknown: %w", id, err)
	case !end.Pays(c.bridge, w):
		return fmt.Errorf("withdrawal %d is not paid (transaction %s): the receiver has refused it, it was "+
			"stopped, or its number was used; the amount returns to the account", id, end.Tx)
	}
	return output.Text(cmd, "withdrawal %d is paid by transaction %s\n", id, end.Tx)
}
