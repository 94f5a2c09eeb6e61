package index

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
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	// webhookTimeout is how long a receiver may take to answer. Another indexer takes over after webhookPatience.
	webhookTimeout  = 10 * time.Second
	webhookPatience = webhookTimeout + 2*time.Second
	// saveEvery is how long a webhook sends before it saves its cursor.
	saveEvery = time.Second
	// searchBlocks is how many blocks one query searches for events.
	searchBlocks = 1000
)

// Webhook is a receiver of events. It gets a POST with a [api.Delivery] for each block that has events for it, in
// order and at least once, until it answers with a status of 2xx. The headers are those of
// https://www.standardwebhooks.com: webhook-id is the block's height and hash ([api.StreamPosition]), and
// webhook-signature an HMAC-SHA256 with Secret.
type Webhook struct {
	// Name names the cursor. A new one begins behind the newest block of the index.
	Name   string
	URL    string
	Secret []byte
	// Account and Types select events, as in GET /v1/events. Nil selects all.
	Account *chain.PublicKey
	Types   []string
}

func (w *Webhook) cursor() string { return "webhook " + w.Name }

// webhookJob sends the events of the database to a webhook.
type webhookJob struct {
	*Index
	*Webhook
}

// prepare waits for the cursor, which blockJob makes before it writes a block.
func (j *webhookJob) prepare(ctx context.Context, p *position) (bool, error) {
	_, ok := p.cursors[j.cursor()]
	if !ok {
		wait.Sleep(ctx, watchEvery)
	}
	return !ok, nil
}

func (j *webhookJob) progress(p *position) (done, possible block.Height) {
	return p.cursors[j.cursor()].height, p.height()
}

// advance sends events for saveEvery, and moves the cursor over the acknowledged ones (X5).
func (j *webhookJob) advance(ctx context.Context, p *position) error {
	from := p.cursors[j.cursor()]
	done, sending := j.sendSome(ctx, from.height, min(p.height(), from.height+searchBlocks))
	if done == from.height {
		return sending
	}
	saving, cancel := context.WithTimeout(context.WithoutCancel(ctx), statementTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(saveEvery, cancel) })() // a node that stops waits only briefly
	return cmp.Or(sending, j.db.write(saving, func(tx *writeTx) error {
		return tx.moveCursor(saving, j.cursor(), from, cursor{done, from.writer})
	}))
}

// sendSome sends the events of some blocks above done, and returns the height up to which all are acknowledged.
func (j *webhookJob) sendSome(ctx context.Context, done, upTo block.Height) (block.Height, error) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	var heights []block.Height
	var next block.Height
	query, args := j.selectEvents("DISTINCT e.height", "1", done+1, upTo)
	if err := scanRows(ctx, j.db.reader, query, args, []any{&next}, func() {
		heights = append(heights, next)
	}); err != nil {
		return done, err
	}
	begun := time.Now()
	for _, h := range heights {
		if time.Since(begun) > saveEvery {
			return h - 1, nil
		}
		if err := j.send(ctx, h); err != nil {
			return h - 1, fmt.Errorf("block %d: %w", h, err)
		}
	}
	return upTo, nil
}

// selectEvents returns a query of the webhook's events in a range of blocks. Its tables are e, t and b.
func (j *webhookJob) selectEvents(columns, order string, from, to block.Height) (query string, args []any) {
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

// send delivers the events of a block.
func (j *webhookJob) send(ctx context.Context, h block.Height) error {
	d := api.Delivery{ChainID: j.chain.Genesis().Header.ChainID, Height: h}
	var e api.TxEvent
	var fields sql.RawBytes
	query, args := j.selectEvents("b.hash, b.time_ms, t.hash, e.tx_index, e.type, e.fields", "e.event_index", h, h)
	targets := []any{asText{&d.BlockHash}, &d.Time, asText{&e.Tx}, &e.Index, &e.Type, &fields}
	if err := scanRows(ctx, j.db.reader, query, args, targets, func() {
		e.Fields = bytes.Clone(fields)
		d.Events = append(d.Events, e)
	}); err != nil {
		return err
	}
	if len(d.Events) == 0 {
		return errors.New("its events have left the database") // a crash has taken the newest rows back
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

// receiverError is a failure of a webhook's receiver, not of the database.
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
		return failed.Err // without the URL, which may hold a token
	} else if err != nil {
		return err
	}
	defer resp.Body.Close()                                     //nolint:errcheck // only read from
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 4096)) // keeps the connection
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the receiver answered %s", resp.Status)
	}
	return nil
}
