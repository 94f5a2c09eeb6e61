package sqlindex

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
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
	// searchBlocks is the number of blocks that one query scans for matching events.
	searchBlocks = 1000
)

// Webhook configures a receiver of events. For each block with matching events, the receiver gets a POST with an
// [api.Delivery]. Blocks are delivered in order and at least once: each request is retried until the receiver responds
// with a 2xx status. The headers follow https://www.standardwebhooks.com: webhook-id is the block's height and hash
// ([api.StreamPosition]), and webhook-signature is an HMAC-SHA256 keyed with Secret.
type Webhook struct {
	// Name identifies the webhook's cursor. A webhook with a new name starts after the latest indexed block.
	Name   string
	URL    string
	Secret []byte
	// Account and Types filter the events, as in GET /v1/events. Nil matches everything.
	Account *chain.PublicKey
	Types   []string
}

func (w *Webhook) cursor() string { return "webhook " + w.Name }

// webhookJob is the job that delivers indexed events to one webhook.
type webhookJob struct {
	*index
	*Webhook
}

// prepare waits until the webhook's cursor exists. blockJob creates it before writing any further block.
func (j *webhookJob) prepare(ctx context.Context, p *position) (bool, error) {
	_, ok := p.cursors[j.cursor()]
	if !ok {
		wait.Sleep(ctx, watchInterval)
	}
	return !ok, nil
}

func (j *webhookJob) progress(p *position) (done, possible block.Height) {
	return p.cursors[j.cursor()].height, p.height()
}

// advance delivers events for about saveInterval, and then moves the cursor past the blocks that the receiver has
// acknowledged (X5).
func (j *webhookJob) advance(ctx context.Context, p *position) error {
	from := p.cursors[j.cursor()]
	done, sending := j.sendBatch(ctx, from.height, min(p.height(), from.height+searchBlocks))
	if done == from.height {
		return sending
	}
	saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), statementTimeout)
	defer cancel()
	// On shutdown, allow a short grace period to save the cursor, so that fewer events are delivered twice.
	defer context.AfterFunc(ctx, func() { time.AfterFunc(saveInterval, cancel) })()
	return cmp.Or(sending, j.db.withWriteTx(saving, func(tx *writeTx) error {
		return tx.moveCursor(saving, j.cursor(), from, cursor{done, from.writer})
	}))
}

// sendBatch delivers the events of the blocks in (done, upTo], stopping early after saveInterval. It returns the height
// up to which all deliveries have been acknowledged.
func (j *webhookJob) sendBatch(ctx context.Context, done, upTo block.Height) (block.Height, error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	var heights []block.Height
	var next block.Height
	query, args := j.buildEventQuery("DISTINCT e.height", "1", done+1, upTo)
	if err := scanRows(ctx, j.db.reader, query, args, []any{&next}, func() {
		heights = append(heights, next)
	}); err != nil {
		return done, err
	}
	started := time.Now()
	for _, h := range heights {
		if time.Since(started) > saveInterval {
			return h - 1, nil
		}
		if err := j.send(ctx, h); err != nil {
			return h - 1, fmt.Errorf("block %d: %w", h, err)
		}
	}
	return upTo, nil
}

// buildEventQuery builds a query for the webhook's matching events in blocks from through to. columns and order may use
// the aliases e (events), t (transactions) and b (blocks).
func (j *webhookJob) buildEventQuery(columns, order string, from, to block.Height) (query string, args []any) {
	args = []any{int64(from), int64(to)}
	query = "SELECT " + columns + ` FROM events e JOIN transactions t USING (height, tx_index)
		JOIN blocks b USING (height) WHERE e.height BETWEEN $1 AND $2`
	if j.Account != nil {
		args = append(args, j.Account.String(), `%"`+j.Account.String()+`"%`)
		query += ` AND (e.height, e.tx_index) IN (SELECT height, tx_index FROM account_transactions
			WHERE account = $3 AND height BETWEEN $1 AND $2) AND (t.sender = $3 OR CAST(e.fields AS TEXT) LIKE $4)`
	}
	var types []string
	for _, typ := range j.Types {
		args = append(args, typ)
		types = append(types, "$"+strconv.Itoa(len(args)))
	}
	if len(types) > 0 {
		query += " AND e.type IN (" + strings.Join(types, ", ") + ")"
	}
	return query + " ORDER BY " + order, args
}

// send delivers the matching events of block h in one request.
func (j *webhookJob) send(ctx context.Context, h block.Height) error {
	d := api.Delivery{ChainID: j.chain.Genesis().Header.ChainID, Height: h}
	var e api.TxEvent
	var fields sql.RawBytes
	query, args := j.buildEventQuery("b.hash, b.time_ms, t.hash, e.tx_index, e.type, e.fields", "e.event_index", h, h)
	targets := []any{textScanner{&d.BlockHash}, &d.Time, textScanner{&e.Tx}, &e.Index, &e.Type, &fields}
	if err := scanRows(ctx, j.db.reader, query, args, targets, func() {
		e.Fields = bytes.Clone(fields)
		d.Events = append(d.Events, e)
	}); err != nil {
		return err
	}
	if len(d.Events) == 0 {
		// A database crash may have rolled back the most recent rows.
		return errors.New("the block's events are no longer in the index database")
	}
	body, err := json.Marshal(d)
	if err != nil {
		return err
	}
	if err := j.post(ctx, api.StreamPosition{Height: h, Hash: d.BlockHash}.String(), body); err != nil {
		return receiverError{err}
	}
	return nil
}

// receiverError marks an error as coming from a webhook's receiver rather than from the database.
type receiverError struct{ error }

func (j *webhookJob) post(ctx context.Context, id string, body []byte) error {
	ctx, cancel := context.WithTimeout(ctx, webhookTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, j.URL, bytes.NewReader(body))
	if err != nil {
		return err
	}
	now := strconv.FormatInt(time.Now().Unix(), 10)
	mac := hmac.New(sha256.New, j.Secret)
	mac.Write([]byte(id + "." + now + "."))
	mac.Write(body)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Webhook-Id", id)
	req.Header.Set("Webhook-Timestamp", now)
	req.Header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	resp, err := j.http.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return failed.Err // omit the URL, which may contain a token
	} else if err != nil {
		return err
	}
	defer resp.Body.Close()                                     //nolint:errcheck // only read from
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 4096)) // drain, so that the connection can be reused
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the receiver responded with %s", resp.Status)
	}
	return nil
}
