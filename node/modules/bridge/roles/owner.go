package roles

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

// This file records which approver a data directory belongs to, so that a recovery can count the approvers among its
// sources (PROTOCOL B27).

const (
	// ownerFile is the name of the record in the data directory. It contains the approver's account, or noOwner.
	ownerFile = "approver"
	noOwner   = "none"
	// claimInterval is how often an approver checks whether it may claim its directory.
	claimInterval = 100 * time.Millisecond
)

// ReadOwner returns the account of the approver whose data directory is dir, as a string, or "" if it is not an
// approver's. recorded is false if the directory does not say, because an earlier release wrote it.
func ReadOwner(dir string) (account string, recorded bool, err error) {
	data, err := os.ReadFile(filepath.Join(dir, ownerFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	}
	if account = strings.TrimSpace(string(data)); account == noOwner {
		account = ""
	}
	return account, true, err
}

// writeOwner makes account the owner of dir. An empty account means that the directory is not an approver's.
func writeOwner(dir, account string) error {
	if old, recorded, err := ReadOwner(dir); err == nil && recorded && old == account {
		return nil
	}
	if account == "" {
		account = noOwner
	}
	if err := blockstore.ReplaceFile(blockstore.Disk(), filepath.Join(dir, ownerFile), account+"\n"); err != nil {
		return fmt.Errorf("record the approver of the data directory: %w", err)
	}
	return nil
}

// dirClaimer records an approver as the owner of its node's data directory.
type dirClaimer struct {
	chain   Chain
	dir     string
	account chain.PublicKey
	log     zerolog.Logger
}

// run claims the directory once the node has caught up as a current approver. Until then, a directory that replaces a
// lost one may lack blocks whose withdrawals this approver has already signed.
func (c *dirClaimer) run(ctx context.Context) {
	for interval := claimInterval; wait.Sleep(ctx, interval); {
		if c.chain.Ready() != nil || !slices.Contains(c.chain.State().Approvers().PublicKeys, c.account) {
			continue
		}
		err := c.chain.PersistChain()
		if err == nil {
			err = writeOwner(c.dir, c.account.String())
		}
		if err == nil {
			return
		}
		c.log.Warn().Err(err).Msg("a recovery would not count this approver's data directory")
		interval = time.Minute
	}
}
