package catchup

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/catchup/fastsync"
)

// committedChain is an open data directory: a [blockstore.Store] or a [blockstore.Reader].
type committedChain interface {
	Committed() blockstore.Commit
	TrustedHash(h block.Height) (block.Hash, error)
}

// CheckTrustedBlock returns fastsync.ErrUntrusted if the stored chain contains a different block at the trusted
// block's height. The check is skipped if that height has not been committed yet or has been pruned.
func CheckTrustedBlock(store committedChain, trusted fastsync.TrustedBlock) error {
	if trusted.Height == 0 || trusted.Height > store.Committed().Height {
		return nil
	}
	have, err := store.TrustedHash(trusted.Height)
	if errors.Is(err, blockstore.ErrPruned) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("check the stored chain against the trusted block: %w", err)
	}
	return trusted.Check(trusted.Height, have)
}

// ErrNotExecuted is returned when the node's state depends on blocks that the node did not execute itself and that the
// operator has not marked as trusted with sync.pin.
var ErrNotExecuted = errors.New("the state of this node is not verified")

// CheckExecuted verifies that this node computed its final state at height h itself, starting from genesis or from the
// trusted block (PROTOCOL B13). Otherwise it returns ErrNotExecuted or fastsync.ErrUntrusted. Checking the configured
// sync mode would not be enough, because the data directory may have been populated by an import, by a run in another
// mode, or by an observer.
func CheckExecuted(store *blockstore.Store, trusted fastsync.TrustedBlock, h block.Height) error {
	if min(h, store.Committed().Height) < trusted.Height {
		return fmt.Errorf("%w: the node has not reached block %d, which sync.pin specifies",
			ErrNotExecuted, trusted.Height)
	}
	installed, err := store.UntrustedSnapshot()
	if err != nil || installed == 0 {
		return err
	}
	if lowest := max(installed, store.Base()); trusted.Height < lowest {
		return fmt.Errorf("%w: the node installed a snapshot at height %d; set sync.pin to a block at height %d or "+
			"above that the other approvers have (see bridge/INCIDENTS.md#restore-an-approver)",
			ErrNotExecuted, installed, lowest)
	}
	have, err := store.TrustedHash(trusted.Height)
	if err != nil {
		return fmt.Errorf("check the stored chain against the trusted block: %w", err)
	}
	if err := trusted.Check(trusted.Height, have); err != nil {
		return err
	}
	return store.TrustUpTo(trusted.Height) // persist the result, because the block may be pruned later
}
