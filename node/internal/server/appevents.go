package server

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"sync/atomic"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
)

// eventFilter selects events of the application: those of any of the types that concern the account. Without types all
// count, and without an account too.
type eventFilter struct {
	types   map[string]bool
	account string // 64 lower-case hex digits
	quoted  []byte // account as a string in JSON
}

// parseEventFilter parses ?app=1, ?type=T and ?account=KEY. It returns nil if there is none of them.
func parseEventFilter(query url.Values) (*eventFilter, error) {
	app, err := parseSwitch(query, "app")
	if err != nil {
		return nil, err
	}
	f := &eventFilter{types: map[string]bool{}}
	if text := query.Get("account"); text != "" {
		account, err := chain.ParseAccount(text)
		if err != nil {
			return nil, api.Malformed(
				"account: " + quote(text) + " is not a public key of 64 hex digits, or a 0x address")
		}
		f.account = account.String()
	}
	if !app && !query.Has("type") && f.account == "" {
		return nil, nil
	}
	for _, t := range query["type"] {
		f.types[t] = true
	}
	f.quoted = []byte(`"` + f.account + `"`)
	return f, nil
}

// match reports whether the reader wants an event of a block. An event concerns the account that signed its
// transaction, and each account whose key is a string in its fields.
func (f *eventFilter) match(e *block.Event, by *senders) bool {
	if len(f.types) > 0 && !f.types[e.Type] {
		return false
	}
	return f.account == "" || by.of(e.Tx) == f.account || bytes.Contains(e.Fields, f.quoted)
}

// senders has the accounts that signed the transactions of a block. A payload may be large and have many events, and
// all streams want the newest block at the same time. So they share it, and each payload is read once.
type senders struct {
	block    *block.Block
	accounts []atomic.Pointer[string] // by transaction, nil until one is needed
}

// sendersOf returns the senders of a block, which are shared if the block is the one that was asked for last.
func (s *Server) sendersOf(b *block.Block) *senders {
	if last := s.senders.Load(); last != nil && last.block == b {
		return last
	}
	by := &senders{b, make([]atomic.Pointer[string], len(b.Txs))}
	s.senders.Store(by)
	return by
}

func (s *senders) of(tx uint32) string {
	if known := s.accounts[tx].Load(); known != nil {
		return *known
	}
	account := senderOf(s.block.Txs[tx])
	s.accounts[tx].Store(&account)
	return account
}

// senderOf returns the account that signed a final transaction.
func senderOf(tx *block.Tx) string {
	var payload struct {
		PublicKey string `json:"public_key"` // the sender only if Account is empty
		Account   string `json:"account"`
	}
	if json.Unmarshal(tx.Payload, &payload) != nil {
		return "" // impossible for a transaction in a block
	}
	return strings.ToLower(cmp.Or(payload.Account, payload.PublicKey))
}

// appEvents returns the events of a final block that the reader wants, nil if there are none.
func (s *Server) appEvents(ctx context.Context, b *block.Block, f *eventFilter) (out *api.BlockEvents, err error) {
	h := b.Header.Height
	all, err := s.backend.Events(ctx, h)
	if err != nil || all == nil {
		return nil, err
	}
	by := s.sendersOf(b)
	for i := range all.List {
		e := &all.List[i]
		if int(e.Tx) >= len(b.Txs) { // another member has invented them
			return nil, fmt.Errorf("an event of transaction %d in block %d, which has %d", e.Tx, h, len(b.Txs))
		}
		if !f.match(e, by) {
			continue
		}
		if out == nil {
			out = &api.BlockEvents{Height: h, BlockHash: b.Hash(), Time: b.Header.TimeMs, PreviousHash: all.Previous}
		}
		out.Events = append(out.Events, api.TxEvent{
			Tx: b.Txs[e.Tx].Hash(), Index: e.Tx, AppEvent: api.AppEvent{Type: e.Type, Fields: e.Fields},
		})
	}
	return out, nil
}

// eventFrame is at least what the JSON of an event has besides its type and its fields.
const eventFrame = 160

// appEventsSize returns at least the size of the JSON of e.
func appEventsSize(e *api.BlockEvents) int {
	size := 2 * eventFrame // the block's own fields include two hashes
	for i := range e.Events {
		size += eventFrame + len(e.Events[i].Type) + len(e.Events[i].Fields)
	}
	return size
}
