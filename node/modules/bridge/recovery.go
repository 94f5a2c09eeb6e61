package bridge

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/recovery"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
	"github.com/baton-ha/baton/node/modules/bridge/roles"
)

// lostWithdrawalsGuide is the procedure for a chain that may have lost a withdrawal which the approvers have signed.
const lostWithdrawalsGuide = "bridge/INCIDENTS.md#withdrawals-in-lost-blocks"

// RecoveryHelp implements [cmdutil.RecoveryGuard].
func (module) RecoveryHelp() string {
	return "If the chain has a bridge, start refuses if --from lists too few of its approvers' data directories."
}

// RestoreNotes implements [cmdutil.RecoveryGuard]. The genesis file is enough to recognize a chain with a bridge,
// because a chain cannot add its first bridge later.
func (module) RestoreNotes(genesis []byte, rollback bool) []string {
	var file struct{ Bridges []json.RawMessage }
	switch {
	case json.Unmarshal(genesis, &file) != nil || len(file.Bridges) == 0:
		return nil
	case rollback:
		return []string{"this chain has a bridge, and its payouts are never undone: keep services that send " +
			"withdrawals stopped, add `--force bridge` to `recover start`, and follow " + lostWithdrawalsGuide}
	}
	return []string{"this chain has a bridge: keep services that send withdrawals stopped, and pass the " +
		"approvers' data directories to `recover start --from` (bridge/INCIDENTS.md#after-a-recovery-or-a-restore)"}
}

// CheckRecovery implements [recovery.Guard]. A payment needs K of the N approvers, and each stores a withdrawal's block
// before it signs. Any N-K+1 of their directories therefore contain every payable withdrawal (PROTOCOL B27).
func (module) CheckRecovery(plan recovery.Plan) (warning string, err error) {
	if found, err := hasBridges(plan.State); err != nil || !found {
		return "", err
	}
	if plan.Rollback {
		return "", errors.New("this chain has a bridge, and a rollback does not undo its payouts: stop the services " +
			"that send withdrawals, add `--force bridge`, and then follow " + lostWithdrawalsGuide)
	}
	set := plan.State.Approvers()
	missing, unnamed, err := findApprovers(set, plan)
	if err != nil {
		return "", err
	}
	needed, named := len(set.PublicKeys)-set.Quorum+1, len(set.PublicKeys)-len(missing)
	switch {
	case named >= needed:
		return "", nil
	case named+len(unnamed) >= needed:
		return fmt.Sprintf("an earlier release wrote %s, so it was assumed that %d of these directories belong to "+
			"approvers: if not, follow %s before you admit clients", strings.Join(unnamed, ", "), needed-named,
			lostWithdrawalsGuide), nil
	}
	addresses := make([]string, len(missing))
	for i, account := range missing {
		address, _ := account.EVMAddress()
		addresses[i] = address.String()
	}
	return "", fmt.Errorf("the bridge may have paid withdrawals from blocks that only its approvers hold, so the "+
		"data directories of %d of the %d approvers are required, but the sources include %d: stop approvers (%s), "+
		"copy their directories here, and add `--from DIR` for each (`--force bridge` could pay a withdrawal twice, "+
		"see %s)", needed, len(set.PublicKeys), named+len(unnamed), strings.Join(addresses, ", "), lostWithdrawalsGuide)
}

func hasBridges(state *statemachine.State) (bool, error) {
	st, err := ledger.Open(state)
	if err != nil {
		return false, err
	}
	bridges, err := st.Bridges()
	return len(bridges) > 0, err
}

// findApprovers returns the members of set that own none of the plan's directories. unnamed lists the other
// directories that do not record an owner, and that could be an approver's. Copies of one directory count once.
//
// An approver records its account in the file `approver` of its data directory once it has caught up, and every other
// node writes `none`. A directory of an earlier release lacks the file, and counts as one approver if it belongs to a
// replica that has executed every block.
func findApprovers(set chain.SignerSet, plan recovery.Plan) (missing []chain.PublicKey, unnamed []string, _ error) {
	missing = slices.Clone(set.PublicKeys)
	named, candidates := map[[16]byte]bool{}, map[[16]byte]string{}
	for _, dir := range plan.Directories {
		owner, recorded, err := roles.ReadOwner(dir.Name)
		if err != nil {
			return nil, nil, err
		}
		missing = slices.DeleteFunc(missing, func(account chain.PublicKey) bool { return account.String() == owner })
		if r := dir.Directory; r != nil {
			snapshot, errSnapshot := r.UntrustedSnapshot()
			id, errID := r.DirID()
			if err := errors.Join(errSnapshot, errID); err != nil {
				return nil, nil, fmt.Errorf("%s: %w", dir.Name, err)
			}
			named[id] = named[id] || recorded
			if r.Election() == nil && snapshot == 0 { // a replica that has executed every block (B13)
				candidates[id] = dir.Name
			}
		}
	}
	maps.DeleteFunc(candidates, func(id [16]byte, _ string) bool { return named[id] })
	return missing, slices.Sorted(maps.Values(candidates)), nil
}
