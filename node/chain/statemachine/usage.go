package statemachine

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
)

// Usage reports how much of one resource limit a call into the App has used.
type Usage struct {
	// Call describes the transaction, scheduled message or query that was measured.
	Call string
	// Unit is the unit of Used and Limit, such as "bytes of a key".
	Unit        string
	Used, Limit int
}

// String describes the usage for a developer.
func (u Usage) String() string {
	return fmt.Sprintf("%s uses %d of %d %s", u.Call, u.Used, u.Limit, u.Unit)
}

// Usage returns how much of each limit the transactions have used.
func (r *Recording) Usage() []Usage { return r.usage }

// Work measures one execution of a transaction, in units that are the same on every machine.
type Work struct {
	// Call is the same for all transactions that run the same handlers.
	Call string
	// Accesses is the number of state accesses, and PayloadBytes is the size of the transaction's payload.
	Accesses, PayloadBytes int
	// Changes is the number of state keys that the transaction changed, plus the number of events that it emitted.
	Changes int
}

// Work returns the work of each successful transaction, including scheduled messages and migrations. It omits the
// transactions that only carry oracle responses.
func (r *Recording) Work() []Work { return r.work }

// GenesisAccesses returns the number of state accesses that the App's Genesis function made to produce s. It returns 0
// unless s is a result of [Executor.Genesis].
func (s *State) GenesisAccesses() int { return s.genesisAccesses }

// callName returns the Usage.Call description for a transaction that is about to be executed. It returns "" for
// transactions that are exempt from the usual limits.
func (ex *execution) callName(tx *Tx) string {
	if due, ok := tx.messages[0].builtin.(*timerMessage); ok {
		// A storage error is recorded in the overlay, and aborts the execution.
		w, _ := ex.overlay.getScheduled(due.Timer)
		if w == nil || w.isMigrationStep() {
			return ""
		}
		return "the scheduled message " + w.messageType()
	}
	if tx.messages[0].privileged {
		return ""
	}
	return "the message " + tx.Types()
}

// usage returns the resource usage of the transaction that was just executed, given its state accesses and changes.
func (ex *execution) usage(call string, accesses int, changes map[string][]byte) []Usage {
	o := ex.overlay
	var key, mapKey, indexKey, value, scheduled int // the largest size of each
	for k, v := range changes {
		switch {
		case strings.HasPrefix(k, appdef.AppPrefix):
			_, own, _ := strings.Cut(k, "\x00")
			switch name, rest, _ := strings.Cut(own, "\x00"); {
			case v == nil: // no limit applies to a deletion
			case ex.code.findMap(name) == nil:
				key = max(key, len(k))
			case strings.HasPrefix(rest, "v"):
				mapKey = max(mapKey, len(rest)-len("v"))
			default: // an index entry, whose value repeats the map key at the end of its state key
				_, bothKeys, _ := strings.Cut(rest, "\x00")
				indexKey = max(indexKey, len(bothKeys)-len(v))
			}
			value = max(value, len(v))
		case strings.HasPrefix(k, keyScheduledPrefix):
			scheduled = max(scheduled, len(v)-scheduledHeaderBytes)
		}
	}
	var request, response int
	for _, a := range ex.loads.used {
		request = max(request, len(a.Request))
		response = max(response, len(a.Data))
	}
	appEvents := Usage{call, "bytes of the application's events", o.appEventBytes, maxEventBytes}
	if o.code.app.LargeEvents {
		appEvents = Usage{call, "bytes of an event", o.largestAppEvent, maxEventBytes}
	}
	return []Usage{
		{call, "state accesses", accesses, o.accessLimit},
		appEvents,
		{call, "bytes of all events", o.eventBytes - o.eventBytesBefore, maxAllEventBytes},
		{call, "bytes of a key", key, merkle.MaxKeyBytes},
		{call, "bytes of a map key", mapKey, appdef.MaxMapKeyBytes},
		{call, "bytes of an index key", indexKey, appdef.MaxIndexKeyBytes},
		{call, "bytes of a value", value, merkle.MaxValueBytes},
		{call, "bytes of a scheduled message", scheduled, maxScheduledBytes},
		{call, "loads", len(ex.loads.used), chain.MaxLoads},
		{call, "bytes of an oracle request", request, chain.MaxRequestBytes},
		{call, "bytes of an oracle response", response, chain.MaxResponseBytes},
	}
}

// MeasureQuery is like [Executor.Query], but also reports how much of each limit the query used.
func (e *Executor) MeasureQuery(ctx context.Context, s *State, path string, args url.Values) ([]byte, []Usage, error) {
	response, accesses, err := e.query(ctx, s, path, args)
	call := "the query " + path
	return response, []Usage{
		{call, "state accesses", accesses, maxQueryReads},
		{call, "bytes of a response", len(response), maxQueryResultBytes},
	}, err
}
