package sqlindex

import (
	"encoding/json"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

// depositsView lists the deposits from external chains. It is one of the amountViews.
var depositsView = amountView{
	name:    "deposits",
	columns: `height, time, fields->>'bridge' AS bridge, fields->>'account' AS account, fields->>'asset' AS asset`,
	amounts: []amountColumn{{"amount", `CASE WHEN type = 'bridge.deposit' THEN fields->>'amount' END`}},
	from:    `event_log WHERE type = 'bridge.deposit' AND type <> 'transfer'`,
}

// withdrawalColumns are the columns that both kinds of withdrawal rows start with.
const withdrawalColumns = "bridge, id, account, asset, amount, receiver, "

func openedWithdrawals() rowBuffer {
	return rowBuffer{table: "withdrawals", columns: withdrawalColumns + "opened_height, state"}
}

// closedWithdrawals upserts, because a withdrawal that was opened before the index's first block may not have a row.
func closedWithdrawals() rowBuffer {
	return rowBuffer{
		table: "withdrawals", columns: withdrawalColumns + "closed_height, state",
		conflict: "ON CONFLICT (bridge, id) DO UPDATE SET state = excluded.state, " +
			"amount = excluded.amount, closed_height = excluded.closed_height",
	}
}

// addWithdrawalEvent records the effect of an event on the withdrawals. It ignores all other events.
func (b *batch) addWithdrawalEvent(e block.Event, height int64) error {
	switch e.Type {
	case "bridge.withdrawal":
		row, err := withdrawalRow(e, height, "open")
		b.opened.add(row...)
		return err
	case "bridge.paid":
		return b.updateWithdrawal(e, height, "paid")
	case "bridge.returned":
		return b.updateWithdrawal(e, height, "returned")
	case "bridge.conflict":
		return b.updateWithdrawal(e, height, "conflict")
	case "bridge.reopened", "bridge.reduced":
		return b.updateWithdrawal(e, nil, "open")
	}
	return nil
}

// withdrawalRow converts a withdrawal event into a row of the withdrawals table. The first two values are the primary
// key.
func withdrawalRow(e block.Event, height any, state string) ([]any, error) {
	var w struct {
		Bridge, Account, Asset, To string
		ID                         int64
		Amount                     chain.Amount
	}
	if err := json.Unmarshal(e.Fields, &w); err != nil {
		return nil, err
	}
	row := []any{w.Bridge, w.ID, w.Account, w.Asset, w.Amount.String(), w.To, height, state}
	return row, nil
}

// updateWithdrawal sets a withdrawal's state and closing height. closedHeight is nil if the withdrawal stays open, as
// when a resolution reopens or reduces it. An upsert statement may change each row only once, so the batch keeps only
// the last update of each withdrawal.
func (b *batch) updateWithdrawal(e block.Event, closedHeight any, state string) error {
	row, err := withdrawalRow(e, closedHeight, state)
	if err != nil {
		return err
	}
	key := [2]any(row)
	if i, again := b.closedAt[key]; again {
		copy(b.closed.values[i:], row)
		return nil
	}
	b.closedAt[key] = len(b.closed.values)
	b.closed.add(row...)
	return nil
}
