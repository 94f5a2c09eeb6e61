package roles

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// confirmInterval is how often a confirmer looks for a proposal to confirm.
	confirmInterval = time.Second
	// confirmTimeout limits one attempt to confirm a proposal, and confirmRetryDelay is the pause after a failure.
	confirmTimeout    = 10 * time.Second
	confirmRetryDelay = 5 * time.Second
	// maxNonceAttempts is how many nonces a confirmer tries in one attempt.
	maxNonceAttempts = 5
)

// UpgradeNode is the local node, as a confirmer sees it.
type UpgradeNode interface {
	State() *statemachine.State
	Status() api.Status
	// UpgradeTo returns the current value of upgrade.to.
	UpgradeTo() string
}

// TxSubmitter submits a signed transaction, and returns once it is final.
type TxSubmitter interface {
	Submit(ctx context.Context, tx *block.Tx) (api.Receipt, error)
}

// confirmer confirms a proposed upgrade with the key of a listener or an approver, if upgrade.to names the version and
// the binary contains it (internals/execution.md U16). Unlike the bridge roles, it also works while the node is not
// ready, because a node with only the new version does not become ready until the chain has switched (U4).
type confirmer struct {
	node      UpgradeNode
	submitter TxSubmitter
	key       *ethkey.PrivateKey
	log       zerolog.Logger
}

// run confirms each matching proposal until ctx is canceled.
func (c *confirmer) run(ctx context.Context) {
	var confirmed block.Height // an observer's state shows the confirmation only after the next snapshot
	var logged string          // the last error that was logged
	for pause := confirmInterval; wait.Sleep(ctx, pause); {
		pause = confirmInterval
		st := c.node.State()
		p := st.Proposal()
		if p == nil || p.Version != c.node.UpgradeTo() || p.Height == confirmed ||
			slices.Contains(p.Confirmed, c.account()) {
			logged = ""
			continue
		}
		err := c.confirm(ctx, st, p)
		if err == nil {
			confirmed = p.Height
			c.log.Info().Str("version", p.Version).Msg("confirmed the upgrade to the version set in upgrade.to")
			continue
		}
		pause = confirmRetryDelay
		if ctx.Err() == nil && err.Error() != logged {
			logged = err.Error()
			c.log.Warn().Err(err).Str("version", p.Version).Msg("cannot confirm the version set in upgrade.to")
		}
	}
}

func (c *confirmer) account() chain.PublicKey { return chain.EVMAccount(c.key.Address()) }

// confirm sends a confirmation of proposal p, which is pending in st.
func (c *confirmer) confirm(ctx context.Context, st *statemachine.State, p *statemachine.Proposal) error {
	status := c.node.Status()
	if !slices.Contains(status.CodeVersions, p.Version) {
		return fmt.Errorf("this binary lacks version %s: install the newer binary", p.Version)
	}
	message, err := json.Marshal(statemachine.UpgradeMessage{
		Type: statemachine.ConfirmUpgrade, Version: p.Version, ProposedAt: p.Height,
	})
	if err != nil {
		return fmt.Errorf("encode the confirmation: %w", err)
	}
	// An observer cannot do a linearizable read, so start with the local nonce and let the chain correct it.
	account, err := st.Account(c.account())
	if err != nil {
		return fmt.Errorf("read the nonce: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	for attempt, nonce := 1, account.Nonce; ; attempt++ {
		tx, err := client.Build(client.Chain{ID: status.ChainID, Genesis: status.Genesis}, c.key, nonce, 0, message)
		if err != nil {
			return fmt.Errorf("sign the confirmation: %w", err)
		}
		_, err = c.submitter.Submit(ctx, tx)
		refusal, ok := errors.AsType[*api.Error](err)
		if !ok || refusal.ExpectedNonce == nil || attempt == maxNonceAttempts {
			return err
		}
		nonce = *refusal.ExpectedNonce
	}
}
