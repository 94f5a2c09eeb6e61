package recovery

import (
	"fmt"

	"github.com/baton-ha/baton/node/chain/statemachine"
)

// A Guard can refuse a recovery on behalf of a module whose nodes act on final blocks in the outside world, such as a
// bridge that pays withdrawals.
type Guard interface {
	// CheckRecovery returns an error that tells the operator which sources are missing, or nil if plan is safe.
	// A warning states an assumption that the guard could not verify.
	CheckRecovery(plan Plan) (warning string, err error)
}

// Plan describes the chain from which a recovery is about to continue.
type Plan struct {
	// State is the latest final state.
	State *statemachine.State
	// Directories are the intact data directories whose final blocks the chain contains. The first is that of the
	// recovering node, and has only a Name.
	Directories []Source
	// Rollback is set if the operator undoes blocks on purpose, or repeats such a recovery that has not finished. No
	// source may be added then.
	Rollback bool
}

// checkGuards returns ErrRefused if a guard objects to continuing from state. local is the result of
// [Agent.localStatuses].
func (a *Agent) checkGuards(state *statemachine.State, local []*NodeStatus, o *Options) error {
	if state == nil {
		return nil // there is no chain, which the caller reports
	}
	own := local[0]
	unfinished := own.Formation != nil && own.Formation.Term > own.Served && own.Formation.Lineage.Rollback
	plan := Plan{State: state, Rollback: o.isRollback() || unfinished}
	if len(own.Problems) == 0 {
		plan.Directories = []Source{{Name: a.cfg.DataDir}}
	}
	for _, s := range o.Sources {
		if s.Directory == nil {
			continue
		}
		if local = local[1:]; len(local[0].Problems) == 0 && s.Directory.OpenError() == nil {
			plan.Directories = append(plan.Directories, s)
		}
	}
	for _, g := range o.Guards {
		warning, err := g.CheckRecovery(plan)
		if err != nil {
			return fmt.Errorf("%w: %w", ErrRefused, err)
		}
		if warning != "" {
			a.warnings = append(a.warnings, warning)
		}
	}
	return nil
}
