package catchup

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/catchup/statesync"
)

// CheckStored compares a trusted block with the stored chain, if that is committed up to its height and still has it.
// It returns statesync.ErrUntrusted if the chain has another block there.
func CheckStored(store *blockstore.Store, trusted statesync.TrustedBlock) error {
	if trusted.Height == 0 || trusted.Height > store.Committed().Height {
		return nil
	}
	have, err := store.TrustedHash(trusted.Height)
	if errors.Is(err, blockstore.ErrPruned) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("compare the trusted block: %w", err)
	}
	return trusted.Check(trusted.Height, have)
}

// ErrNotExecuted is returned when a state rests on blocks that this node has not executed and that its operator does
// not trust.
var ErrNotExecuted = errors.New("the state of this node is not verified")

// CheckExecuted returns nil if this node has computed its final state of height h itself, from genesis or from the
// trusted block on (PROTOCOL B13). The sync mode does not show that: the directory may come from an import, from a run
// in another mode, or from a program that observed. Otherwise it returns ErrNotExecuted or statesync.ErrUntrusted.
func CheckExecuted(store *blockstore.Store, trusted statesync.TrustedBlock, h block.Height) error {
	if min(h, store.Committed().Height) < trusted.Height {
		return fmt.Errorf("%w: it has not reached block %d of sync.pin", ErrNotExecuted, trusted.Height)
	}
	installed, err := store.UntrustedSnapshot()
	if err != nil || installed == 0 {
		return err
	}
	if lowest := max(installed, store.Base()); trusted.Height < lowest {
		return fmt.Errorf("%w: it took the state of block %d from others; set sync.pin to a block from %d on that "+
			"the other approvers have, or use sync.mode block with a new data_dir",
			ErrNotExecuted, installed, lowest)
	}
	have, err := store.TrustedHash(trusted.Height)
	if err != nil {
		return fmt.Errorf("compare the trusted block: %w", err)
	}
	if err := trusted.Check(trusted.Height, have); err != nil {
		return err
	}
	return store.TrustUpTo(trusted.Height) // retention may remove the block
}
