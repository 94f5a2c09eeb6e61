package chain

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"
)

// Description has the Go types of all that the clients of an App send and receive. The OpenAPI document and the
// TypeScript client are made from it.
type Description struct {
	Name, Version string
	// Messages and Events have those of the App, and then those of the chain itself that concern users.
	Messages []MessageType
	Events   []EventType
	Queries  []QueryType
	// Opaque has the types of the App's messages whose fields are unknown, because no [Describer] lists them.
	Opaque []string
}

// QueryType describes the queries of one path.
type QueryType struct {
	Path   string
	Args   []MessageField
	Answer reflect.Type
}

// EventType describes the events of one type. Make one with [Emits].
type EventType struct {
	Name   string
	Fields reflect.Type
}

// Emits describes the events that an App emits with this type and with fields of the Go type E.
func Emits[E any](typ string) EventType { return EventType{Name: typ, Fields: reflect.TypeFor[E]()} }

// Emitter is implemented by an App that describes its events. The description has no effect on the execution. Package
// apptest fails a test in which an event does not fit it.
type Emitter interface{ EventTypes() []EventType }

// Describe returns what an App shows of its types: as a [Describer], as an [Emitter], and by [Queries]. It adds
// the types of the chain itself and of modules.
func Describe(app App, modules ...Module) Description {
	d := Description{Name: app.Name(), Version: app.CodeVersion()}
	switch described := app.(type) {
	case Describer:
		d.Messages = described.Messages()
	case Ledger:
		d.Messages = Handlers{Transfers()}.Messages()
	}
	for _, typ := range app.MessageTypes() {
		if !slices.ContainsFunc(d.Messages, func(m MessageType) bool { return m.Name == typ }) {
			d.Opaque = append(d.Opaque, typ)
		}
	}
	own := userMessages()
	var ofModules []EventType
	for _, m := range modules {
		messages, events := m.Describe()
		own = append(own, messages...)
		ofModules = append(ofModules, events...)
	}
	for _, m := range own {
		if !slices.Contains(app.MessageTypes(), m.Name) { // on a chain without a module, an App may use its names
			d.Messages = append(d.Messages, m)
		}
	}
	if e, ok := app.(Emitter); ok {
		d.Events = e.EventTypes()
	}
	d.Events = slices.Concat(d.Events, movementTypes(), ofModules, dueEventTypes())
	if q, ok := app.(interface{ QueryTypes() []QueryType }); ok {
		d.Queries = q.QueryTypes()
	}
	return d
}

// Describe returns the description of the App that answers for a state, or of the newest App without that code.
func (e *Executor) Describe(s *State) Description {
	if code := e.codeFor(s.AppVersion()); code != nil {
		return Describe(code.app, e.genesis.Modules...)
	}
	return Describe(e.apps[0].app, e.genesis.Modules...)
}

// Fingerprints returns a short hash of the messages of each code version: their types, and the names and kinds of
// their fields. Two programs whose fingerprints of a version differ do not execute the same blocks.
func (e *Executor) Fingerprints() map[string]string {
	all := map[string]string{}
	for _, c := range e.apps {
		lines := slices.Clone(c.dueTypes)
		for _, x := range handlersOf(c.app) {
			if x.handle != nil {
				lines = append(lines, fmt.Sprintf("%q %v %s", x.typ, x.dueOnly, shapeOf(x.message)))
			}
		}
		slices.Sort(lines)
		sum := sha256.Sum256([]byte(strings.Join(lines, "\n")))
		all[c.app.CodeVersion()] = hex.EncodeToString(sum[:4])
	}
	return all
}

// shapeOf describes the JSON that the type of a message, or of one of its fields, takes. Go's names are no part of it.
func shapeOf(t reflect.Type) string {
	switch {
	case t == reflect.TypeFor[PublicKey](), t == reflect.TypeFor[Amount](), t == reflect.TypeFor[time.Time]():
		return t.Name()
	case isText(t):
		return "text"
	case t.Kind() == reflect.Slice:
		return "[]" + shapeOf(t.Elem())
	case t.Kind() != reflect.Struct:
		return t.Kind().String()
	}
	layout, _ := layoutAt(t, 1) // New has checked it
	fields := make([]string, len(layout))
	for i, f := range layout {
		fields[i] = fmt.Sprintf("%q %v %s", f.Name, f.Optional, shapeOf(f.Type))
	}
	slices.Sort(fields)
	return "{" + strings.Join(fields, ",") + "}"
}

// MessageTypes returns the types of the App's messages in a code version, with those of [OnTime].
func (e *Executor) MessageTypes(version string) []string {
	if c := e.codeFor(version); c != nil {
		return slices.Clone(c.dueTypes)
	}
	return nil
}

// userMessages describes the messages of the chain itself that any account may send.
func userMessages() []MessageType {
	type keyChange struct {
		PublicKey PublicKey `json:"public_key"`
		Threshold uint8     `json:"threshold,omitempty" help:"how many keys must sign from now on"`
	}
	type threshold struct {
		Threshold uint8 `json:"threshold" help:"how many keys must sign from now on"`
	}
	return Handlers{
		On[keyChange](AddKey, nil), On[keyChange](RemoveKey, nil), On[threshold](SetThreshold, nil),
		On[struct{}](Noop, nil),
	}.Messages()
}

// movementTypes describes the events that move assets.
func movementTypes() []EventType {
	type transferFields struct {
		From   PublicKey `json:"from"`
		To     PublicKey `json:"to"`
		Asset  string    `json:"asset"`
		Amount Amount    `json:"amount"`
	}
	return []EventType{
		Emits[transferFields](EventTransfer), Emits[transferFields](EventFee),
		Emits[Movement](EventMint), Emits[Movement](EventBurn),
	}
}

// dueEventTypes describes the events of timers and migrations.
func dueEventTypes() []EventType {
	type migratedFields struct {
		Name    string `json:"name"`
		Entries uint64 `json:"entries"`
	}
	return []EventType{
		Emits[dueEvent](EventDueFailed), Emits[dueEvent](EventDuePostponed), Emits[migratedFields](EventMigrated),
	}
}
