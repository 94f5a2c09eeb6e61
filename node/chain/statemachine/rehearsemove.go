package statemachine

import (
	"context"
	"math"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// eachMovedMap calls fn for each MovedMap of the trial's version, in the order of their declarations.
func (t *MigrationTrial) eachMovedMap(ctx context.Context, fn func(r chain.Reader, m *versionMap) error) error {
	code := t.executor.codeFor(t.State.ChainVersion())
	return t.State.view(code.app.Name).read(ctx, math.MaxInt, func(r chain.Reader) error {
		for _, m := range code.maps {
			if m.Old == nil {
				continue
			}
			if err := fn(r, m); err != nil {
				return err
			}
		}
		return nil
	})
}

// ForEachConversion calls fn with the old and the new form of each entry that remains to be migrated, one map at a
// time. It can return the error from a conversion, a context error or a storage error.
func (t *MigrationTrial) ForEachConversion(ctx context.Context, fn func(before, after appdef.MapEntry)) error {
	return t.eachMovedMap(ctx, func(r chain.Reader, m *versionMap) error {
		return m.ForEachConversion(r, fn)
	})
}

// UnavailableOrders returns the orders in which a range can fail with [chain.ErrMoving] in the trial's current state.
// It can return a context error or a storage error.
func (t *MigrationTrial) UnavailableOrders(ctx context.Context) (all []appdef.MapOrder, err error) {
	err = t.eachMovedMap(ctx, func(r chain.Reader, m *versionMap) error {
		orders, err := m.UnavailableOrders(r)
		all = append(all, orders...)
		return err
	})
	return all, err
}

// MigrationRejections replays blocks like [Executor.Rehearse], except that every range in the given orders returns
// [chain.ErrMoving]. For each order, it returns the message types that fail as a result. An ordinary rehearsal can miss
// them, because its map may still be small, or its migration may end before the first such message.
func (e *Executor) MigrationRejections(
	ctx context.Context, from *State, version string, to block.Height, blockAt func(block.Height) (*block.Block, error),
	orders []appdef.MapOrder,
) (map[appdef.MapOrder][]string, error) {
	probe := &orderProbe{orders: orders, rejected: map[appdef.MapOrder][]string{}}
	_, err := e.rehearse(ctx, from, version, to, blockAt, probe)
	return probe.rejected, err
}

// orderProbe makes ranges fail as they would during a migration, and records the messages that fail with them. A nil
// orderProbe does nothing.
type orderProbe struct {
	orders   []appdef.MapOrder
	refused  *appdef.MapOrder // the order that the current transaction was last refused, if any
	rejected map[appdef.MapOrder][]string
}

func (p *orderProbe) refuses(o appdef.MapOrder) bool {
	if p == nil || !slices.Contains(p.orders, o) {
		return false
	}
	p.refused = new(o)
	return true
}

// finishTx ends a transaction of the given message type. fault is nil if it succeeded.
func (p *orderProbe) finishTx(typ string, fault *TxError) {
	if p == nil || p.refused == nil {
		return
	}
	if types := p.rejected[*p.refused]; fault != nil && !slices.Contains(types, typ) {
		p.rejected[*p.refused] = append(types, typ)
	}
	p.refused = nil
}
