package statemachine

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Compare calls fn for each entry that differs between the rehearsal and actual, the chain's state at the same height,
// until fn returns false. An entry of a [chain.MovedMap] is compared in its converted form, whether or not it has moved
// yet. Compare can return a context error or a storage error.
func (r *Rehearsal) Compare(ctx context.Context, actual *State, fn func(appdef.Difference) bool) error {
	code := r.executor.codeFor(r.State.ChainVersion())
	app := code.app.Name
	appKeys, timekeeper := appdef.AppKey(app, nil), AccountKey(Timekeeper())
	rehearsed := r.State.view(app)
	reported := map[[2]string]bool{} // an entry that has moved differs under both its old and its new state key
	return actual.view(app).read(ctx, math.MaxInt, func(view chain.Reader) error {
		err := merkle.Diff(actual.tree, r.State.tree, func(key, a, b []byte) bool {
			own, ofApp := bytes.CutPrefix(key, appKeys)
			// The timekeeper's nonce counts the migration steps.
			if bytes.Equal(key, timekeeper) || r.isIncidental(string(key)) || ofApp && code.isDerivedKey(string(own)) {
				return ctx.Err() == nil
			}
			if ofApp {
				if d, ok := code.compareMovedEntry(view, rehearsed.public(), own, a, b); ok {
					id := [2]string{d.Group, d.Key}
					if bytes.Equal(d.Actual, d.Rehearsed) || reported[id] {
						return true
					}
					reported[id] = true
					return fn(d)
				}
			}
			return ctx.Err() == nil && fn(r.decode(actual.ChainVersion(), key, a, b))
		})
		return errors.Join(err, rehearsed.overlay.err)
	})
}

// isIncidental reports whether a difference under key says nothing new about the App's behavior. The chain parameters
// contain the version, and the timer queues only repeat the scheduled messages. A migration adds its scheduled step,
// and changes the events hash, which covers the positions of transactions. The records of idempotency keys contain
// those positions too, and otherwise differ only for the transactions in [Rehearsal.Rejected].
func (r *Rehearsal) isIncidental(key string) bool {
	switch {
	case strings.HasPrefix(key, keyScheduledPrefix):
		return timerOfKey(key) == r.step
	case strings.HasPrefix(key, timePrefix):
		return key != keyLastTimer
	case strings.HasPrefix(key, idempotencyPrefix):
		return true
	}
	return strings.HasPrefix(key, paramPrefix) || key == keyEvents && r.step != 0
}

// isDerivedKey reports whether a raw key of the App holds a map's schema or an index entry.
func (c *appCode) isDerivedKey(key string) bool {
	name, rest, _ := strings.Cut(key, "\x00")
	return strings.HasPrefix(key, appdef.SchemaPrefix) || strings.HasPrefix(rest, "i") && c.findMap(name) != nil
}

// compareMovedEntry returns an entry as a MovedMap reads it in both states. a and b are the values under its raw key.
// It returns false if the key belongs to no MovedMap, or if the entry cannot be converted. The latter is not an error,
// because OnMigrate may delete or repair such an entry.
func (c *appCode) compareMovedEntry(
	actual, rehearsed chain.Reader, stored, a, b []byte,
) (d appdef.Difference, ok bool) {
	text := a
	if text == nil {
		text = b
	}
	for _, m := range c.maps {
		if m.Old == nil || m.replaced {
			continue
		}
		err := recoverPanic(nil, func() (err error) {
			d, ok, err = m.CompareEntry(actual, rehearsed, stored, text)
			return err
		})
		if ok && err == nil {
			return d, true
		}
	}
	return d, false
}

// decode describes the state entry under key, which has the value a in the running version and b in the rehearsal.
func (r *Rehearsal) decode(running string, key, a, b []byte) appdef.Difference {
	for _, version := range []string{r.State.ChainVersion(), running} {
		if e, ok := r.executor.decodeEntry(version, key, a); ok {
			return appdef.Difference{Group: e.Map, Key: string(e.Key), Actual: e.Value, Rehearsed: bytes.Clone(b)}
		}
	}
	text := string(key)
	d := appdef.Difference{Actual: valueJSON(text, a), Rehearsed: valueJSON(text, b)}
	d.Group, d.Key = classifyKey(key)
	switch {
	case strings.HasPrefix(text, keyScheduledPrefix):
		d.Key = fmt.Sprint(timerOfKey(text))
	case text == keyLastTimer:
		d.Key = "counter"
	case text == keyEvents:
		d.Key = "hash"
	}
	return d
}

// valueJSON returns the value of a state entry that belongs to no map as JSON, or nil if value is nil.
func valueJSON(key string, value []byte) json.RawMessage {
	if value == nil {
		return nil
	}
	text, err := json.Marshal(readableValue(key, value))
	if err != nil {
		return fmt.Appendf(nil, `"0x%x"`, value)
	}
	return text
}

// readableValue decodes the value of a state entry. If its layout is unknown, the result is a string.
func readableValue(key string, value []byte) any {
	switch {
	case strings.HasPrefix(key, accountPrefix):
		if a, err := DecodeAccount(value); err == nil {
			fields := map[string]any{"nonce": a.Nonce, "balances": a.Balances}
			if a.Keys.Quorum > 0 {
				fields["keys"] = a.Keys
			}
			return fields
		}
	case strings.HasPrefix(key, supplyPrefix) && len(value) > 0:
		if supply, ok := chain.AmountFromBytes(value[1:]); ok {
			return map[string]string{"supply": supply.String()}
		}
	case strings.HasPrefix(key, keyScheduledPrefix):
		if w, err := decodeScheduled(timerOfKey(key), value); err == nil {
			return map[string]any{
				"due": time.UnixMilli(w.dueMs).UTC(), "next_attempt": time.UnixMilli(w.queuedMs).UTC(),
				"postponed": w.postponed, "sender": w.sender, "message": json.RawMessage(w.message),
			}
		}
	case key == keyLastTimer && len(value) == 8:
		return binary.BigEndian.Uint64(value)
	case bytes.HasPrefix(value, []byte("{")) && json.Valid(value):
		return json.RawMessage(value)
	case utf8.Valid(value) && !bytes.ContainsFunc(value, unicode.IsControl):
		return string(value)
	}
	return "0x" + hex.EncodeToString(value)
}
