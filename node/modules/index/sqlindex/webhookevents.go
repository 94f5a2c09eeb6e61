package sqlindex

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// This file reads the events that are waiting for a webhook.

// One turn of a webhook job scans at most searchBlocks blocks, and reads about turnEvents events or turnBytes bytes of
// their fields.
const (
	searchBlocks = 1000
	turnEvents   = 4096
	turnBytes    = 8 << 20
)

// waitingEvent is an event that a webhook has yet to deliver.
type waitingEvent struct {
	api.TxEvent
	index int // among all events of the block
}

// readWaiting returns the next events after j.at, and the progress that their delivery amounts to. Unless the webhook
// sends batches, the result consists of whole blocks.
//
// Two connections may lead to different servers after a failover, and a crash undoes the latest commits. The absence of
// events therefore proves nothing, unless the same snapshot also shows that their blocks are indexed.
func (j *webhookJob) readWaiting(ctx context.Context, p *position,
) (events []waitingEvent, end webhookProgress, err error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	end = webhookProgress{height: min(p.height(), j.at.height+searchBlocks), retryAtMs: j.at.retryAtMs}
	err = j.db.withReadTx(ctx, func(tx *sql.Tx) error {
		if err := j.db.preferIndexes(ctx, tx); err != nil {
			return err
		}
		if err := j.checkSnapshot(ctx, tx, p); err != nil {
			return err
		}
		var more bool
		events, more, err = j.readEvents(ctx, tx, end.height, cmp.Or(j.turnEvents, turnEvents), turnBytes)
		if err != nil || !more {
			return err
		}
		last := events[len(events)-1]
		whole := slices.IndexFunc(events, func(e waitingEvent) bool { return e.Height == last.Height })
		switch {
		case j.BatchBytes > 0:
			end.height, end.nextEvent = last.Height-1, last.index+1
		case whole > 0:
			end.height, events = last.Height-1, events[:whole]
		default:
			end.height = last.Height
			events, _, err = j.readEvents(ctx, tx, end.height, math.MaxInt32, math.MaxInt)
		}
		return err
	})
	return events, end, err
}

// checkSnapshot returns an error unless tx sees all blocks of the position p.
func (j *webhookJob) checkSnapshot(ctx context.Context, tx *sql.Tx, p *position) error {
	var hash string
	err := scanRows(ctx, tx, `SELECT hash FROM blocks WHERE height = $1`, []any{int64(p.height())}, []any{&hash},
		func() {})
	if err == nil && hash != p.hash {
		return fmt.Errorf("a database connection does not see the indexed block %d, and may lead to a former primary "+
			"or a standby", p.height())
	}
	return err
}

// readEvents returns the matching events from j.at through block to. more is true if it stopped at one of the limits.
func (j *webhookJob) readEvents(ctx context.Context, tx *sql.Tx, to block.Height, maxEvents, maxBytes int,
) (events []waitingEvent, more bool, err error) {
	query, args := j.buildEventQuery(to, maxEvents)
	var e waitingEvent
	var fields sql.RawBytes
	targets := []any{
		&e.Height, &e.index, textScanner{&e.BlockHash}, &e.Time, textScanner{&e.Tx}, &e.Index, &e.Type, &fields,
	}
	size := 0
	err = scanRows(ctx, tx, query, args, targets, func() {
		if size < maxBytes {
			size += len(fields)
			e.Fields = bytes.Clone(fields)
			e.ID = e.position() + "-" + strconv.Itoa(e.index)
			events = append(events, e)
		}
	})
	return events, len(events) == maxEvents || size >= maxBytes, err
}

// position returns the height and hash of the event's block.
func (e *waitingEvent) position() string {
	return api.StreamPosition{Height: e.Height, Hash: e.BlockHash}.String()
}

// buildEventQuery builds the query for [webhookJob.readEvents].
func (j *webhookJob) buildEventQuery(to block.Height, limit int) (query string, args []any) {
	args = []any{int64(j.at.height + 1), int64(to), j.at.nextEvent}
	query = `SELECT e.height, e.event_index, b.hash, b.time_ms, t.hash, e.tx_index, e.type, e.fields
		FROM events e JOIN transactions t USING (height, tx_index) JOIN blocks b USING (height)
		WHERE e.height BETWEEN $1 AND $2 AND (e.height > $1 OR e.event_index >= $3)`
	if j.Account != nil {
		args = append(args, j.Account.String(), `"`+j.Account.String()+`"`)
		// LIKE would ignore case in SQLite.
		query += ` AND (e.height, e.tx_index) IN (SELECT height, tx_index FROM account_transactions
			WHERE account = $4 AND height BETWEEN $1 AND $2)
			AND (t.sender = $4 OR ` + j.db.dialect.Replace("{find}") + `(CAST(e.fields AS TEXT), $5) > 0)`
	}
	var types []string
	for _, typ := range j.Types {
		args = append(args, typ)
		types = append(types, "$"+strconv.Itoa(len(args)))
	}
	if len(types) > 0 {
		query += " AND e.type IN (" + strings.Join(types, ", ") + ")"
	}
	return query + " ORDER BY e.height, e.tx_index, e.event_index LIMIT " + strconv.Itoa(limit), args
}
