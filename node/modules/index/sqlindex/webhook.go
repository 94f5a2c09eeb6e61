package sqlindex

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// webhookTimeout is how long a receiver may take to respond. If a webhook's cursor stalls for webhookTakeoverDelay,
	// another indexer takes over.
	webhookTimeout       = 10 * time.Second
	webhookTakeoverDelay = webhookTimeout + 2*time.Second
	// saveInterval is how long a webhook job keeps delivering before it saves its cursor.
	saveInterval = time.Second
)

// Webhook configures a receiver of events, which gets POST requests with an [api.Delivery]. Events are delivered in
// order and at least once: each request is retried until the receiver responds with a 2xx status. The headers follow
// https://www.standardwebhooks.com, and webhook-signature is an HMAC-SHA256 keyed with Secret.
type Webhook struct {
	// Name identifies the webhook's cursor. A webhook with a new name starts after the latest indexed block.
	Name   string
	URL    string
	Secret []byte
	// Account and Types filter the events, as in GET /v1/events. Nil matches everything.
	Account *chain.PublicKey
	Types   []string
	// BatchBytes limits the body of a request, which then contains the waiting events of any blocks. If it is 0, each
	// request contains one whole block, and its webhook-id is the block's height and hash.
	BatchBytes int

	turnEvents int // replaces the constant in tests
}

func (w *Webhook) cursor() string { return "webhook " + w.Name }

// batchAdvice returns the setting that helps a receiver which is too slow, or which refuses large requests.
func (w *Webhook) batchAdvice() string {
	if w.BatchBytes == 0 {
		return "each request contains one block, unless you set the webhook's batch_bytes"
	}
	return fmt.Sprintf("the webhook's batch_bytes is %d, and should match what the receiver accepts", w.BatchBytes)
}

// createWebhookProgress creates the table for [webhookProgress]. Indexers that do not know it can share the database,
// because the cursors keep their meaning.
const createWebhookProgress = `CREATE TABLE IF NOT EXISTS webhook_progress (
	name        TEXT PRIMARY KEY,
	height      BIGINT NOT NULL,
	next_event  INTEGER NOT NULL,
	retry_at_ms BIGINT NOT NULL
)`

// webhookProgress refines a webhook's cursor.
type webhookProgress struct {
	// height is the cursor's height. The receiver has also acknowledged the events of the next block whose index is
	// below nextEvent.
	height    block.Height
	nextEvent int
	// retryAtMs is the Unix time in milliseconds until which the receiver has asked all indexers to wait.
	retryAtMs int64
}

// webhookJob is the job that delivers indexed events to one webhook. It is not safe for concurrent use.
type webhookJob struct {
	*index
	*Webhook
	// stored is the row that prepare has read, and at is the progress that follows from it and from the cursor.
	stored, at webhookProgress
}

// prepare waits until the webhook's cursor exists, and reads the webhook's progress. blockJob creates the cursor before
// writing any further block.
func (j *webhookJob) prepare(ctx context.Context, p *position) (bool, error) {
	c, ok := p.cursors[j.cursor()]
	if !ok {
		wait.Sleep(ctx, watchInterval)
		return true, nil
	}
	ctx, cancel := j.db.withShortTimeout(ctx)
	defer cancel()
	j.stored = webhookProgress{}
	err := j.db.writer.QueryRowContext(ctx,
		`SELECT height, next_event, retry_at_ms FROM webhook_progress WHERE name = $1`, j.Name).
		Scan(&j.stored.height, &j.stored.nextEvent, &j.stored.retryAtMs)
	if err != nil && !errors.Is(err, sql.ErrNoRows) {
		return false, err
	}
	// An operator or an older indexer may have moved the cursor.
	if j.at = j.stored; j.at.height != c.height || j.BatchBytes == 0 {
		j.at.height, j.at.nextEvent = c.height, 0
	}
	if retryAt := time.UnixMilli(j.at.retryAtMs); time.Now().Before(retryAt) {
		return false, receiverError{error: fmt.Errorf("block %d: the receiver has asked to wait until %s (Retry-After)",
			c.height+1, retryAt.UTC().Format(time.RFC3339))}
	}
	return false, nil
}

func (j *webhookJob) progress(p *position) (done, possible block.Height) {
	return p.cursors[j.cursor()].height, p.height()
}

func (j *webhookJob) partialProgress() int { return j.at.nextEvent }

// advance delivers events for about saveInterval, and then moves the cursor past the events that the receiver has
// acknowledged (X5).
func (j *webhookJob) advance(ctx context.Context, p *position) error {
	done, sending := j.deliver(ctx, p)
	if done == j.at {
		return sending
	}
	saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), statementTimeout)
	defer cancel()
	// On shutdown, allow a short grace period to save the cursor, so that fewer events are delivered twice.
	defer context.AfterFunc(ctx, func() { time.AfterFunc(saveInterval, cancel) })()
	return cmp.Or(sending, j.db.withWriteTx(saving, func(tx *writeTx) error {
		from := p.cursors[j.cursor()]
		if err := tx.moveCursor(saving, j.cursor(), from, cursor{done.height, from.writer}); err != nil {
			return err
		}
		if done.nextEvent == 0 && j.stored.nextEvent == 0 && done.retryAtMs == j.stored.retryAtMs {
			return nil
		}
		_, err := tx.ExecContext(saving, `INSERT INTO webhook_progress VALUES ($1, $2, $3, $4) ON CONFLICT (name)
			DO UPDATE SET height = $2, next_event = $3, retry_at_ms = $4`,
			j.Name, int64(done.height), done.nextEvent, done.retryAtMs)
		return err
	}))
}

// deliver sends the events that follow j.at, stopping early after saveInterval. It returns the progress that the
// receiver has acknowledged.
func (j *webhookJob) deliver(ctx context.Context, p *position) (done webhookProgress, err error) {
	done = j.at
	events, end, err := j.readWaiting(ctx, p)
	if err != nil {
		return done, err
	}
	for started, sent := time.Now(), 0; sent < len(events); {
		r, err := j.nextRequest(events[sent:])
		// Events that do not fill a request wait for the next turn, which finds more of them.
		if err != nil || sent > 0 && (r.hasRoom || time.Since(started) > saveInterval) {
			return done, err
		}
		if err := j.post(ctx, r); err != nil {
			if !err.retryAt.IsZero() {
				done.retryAtMs = err.retryAt.UnixMilli()
			}
			return done, fmt.Errorf("block %d: %w", events[sent].Height, *err)
		}
		if sent += r.events; sent < len(events) {
			last, next := &events[sent-1], &events[sent]
			if done.height, done.nextEvent = next.Height-1, 0; last.Height == next.Height {
				done.nextEvent = next.index
			}
		}
	}
	return end, nil
}
