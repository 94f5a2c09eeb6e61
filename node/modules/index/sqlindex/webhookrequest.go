package sqlindex

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// This file builds, signs and sends the requests of a webhook.

// maxRetryAfter limits how long a receiver can suspend its webhook, because the delay survives a restart.
const maxRetryAfter = time.Hour

// webhookRequest is the next request to a receiver.
type webhookRequest struct {
	id     string // the webhook-id header
	body   []byte
	events int // how many events it contains
	// hasRoom is set if a batch contains all the events that were offered.
	hasRoom bool
}

// nextRequest returns the request with the first of the waiting events, and as many more as belong with it.
func (j *webhookJob) nextRequest(waiting []waitingEvent) (r webhookRequest, err error) {
	first := &waiting[0]
	d := api.Delivery{ChainID: j.genesis.Header.ChainID, Events: []api.TxEvent{}}
	if j.BatchBytes == 0 {
		d.Height, d.BlockHash, d.Time = first.Height, first.BlockHash, first.Time
	}
	if r.body, err = json.Marshal(d); err != nil {
		return r, err
	}
	const closing = "]}" // the events are the last field
	r.body = r.body[:len(r.body)-len(closing)]
	for i := range waiting {
		if j.BatchBytes == 0 && waiting[i].Height != first.Height {
			break
		}
		event, err := json.Marshal(&waiting[i].TxEvent)
		if err != nil {
			return r, err
		}
		if i > 0 {
			if j.BatchBytes > 0 && len(r.body)+len(",")+len(event)+len(closing) > j.BatchBytes {
				break
			}
			r.body = append(r.body, ',')
		}
		r.body = append(r.body, event...)
		r.events++
	}
	r.body, r.id = append(r.body, closing...), first.position()
	if j.BatchBytes > 0 {
		// A retry may contain more events. It then has another ID, so that deduplicating by this ID loses nothing.
		r.id, r.hasRoom = first.ID+"_"+waiting[r.events-1].ID, r.events == len(waiting)
	}
	return r, nil
}

// receiverError marks an error as coming from a webhook's receiver rather than from the database.
type receiverError struct {
	error
	retryAt time.Time // from the Retry-After header, or zero
}

// post sends r, and returns nil if the receiver has acknowledged it.
func (j *webhookJob) post(ctx context.Context, r webhookRequest) *receiverError {
	ctx, cancel := context.WithTimeout(ctx, webhookTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, j.URL, bytes.NewReader(r.body))
	if err != nil {
		return &receiverError{error: err}
	}
	now := strconv.FormatInt(time.Now().Unix(), 10)
	mac := hmac.New(sha256.New, j.Secret)
	mac.Write([]byte(r.id + "." + now + "."))
	mac.Write(r.body)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Webhook-Id", r.id)
	req.Header.Set("Webhook-Timestamp", now)
	req.Header.Set("Webhook-Signature", "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	resp, err := j.http.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		err = failed.Err // omit the URL, which may contain a token
	}
	if err != nil {
		return &receiverError{error: err}
	}
	defer resp.Body.Close()                                     //nolint:errcheck // only read from
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 4096)) // drain, so that the connection can be reused
	if resp.StatusCode/100 == 2 {
		return nil
	}
	err = fmt.Errorf("the receiver responded with %s", resp.Status)
	switch resp.StatusCode {
	case http.StatusRequestEntityTooLarge:
		err = fmt.Errorf("%w to a body of %d bytes; %s", err, len(r.body), j.batchAdvice())
	case http.StatusUnauthorized:
		err = fmt.Errorf("%w; if the secret file has changed, restart the indexer", err)
	}
	return &receiverError{err, parseRetryAfter(resp.Header.Get("Retry-After"), time.Now())}
}

// parseRetryAfter returns the time that a Retry-After header specifies, or zero if it is missing or invalid.
func parseRetryAfter(header string, now time.Time) time.Time {
	var delay time.Duration
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		delay = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(header); err == nil {
		delay = at.Sub(now)
	}
	if delay <= 0 {
		return time.Time{}
	}
	return now.Add(min(delay, maxRetryAfter))
}
