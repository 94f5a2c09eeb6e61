package chain

import (
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/baton-ha/baton/node/internal/codec"
)

// Handler decodes and executes the messages of one type. Make one with [On] or [OnTime]. [Uses], [OnAdmit] and
// [OnMigrate] return Handlers without a message type.
type Handler struct {
	typ     string
	message reflect.Type
	layout  []fieldLayout
	handle  messageHandler
	err     error // what is wrong with the declaration

	dueOnly bool // clients cannot send the type
	maps    []declaredMap

	admit   func(ctx *Context, tx TxInfo) error
	migrate func(ctx *Context) error
	from    string // the version that migrate starts from
}

// On returns a Handler that executes the messages of type typ with a function. M is a struct whose json tags name the
// fields of the message, as for [ReadFields]:
//
//	chain.On("buy", func(ctx *chain.Context, m Buy) error { … })
//
// [New] returns [ErrBadApp] for a struct with other types of fields.
func On[M any](typ string, execute func(ctx *Context, m M) error) Handler {
	layout, err := layoutOf(reflect.TypeFor[M]())
	return Handler{typ: typ, message: reflect.TypeFor[M](), layout: layout, handle: handlerFunc[M](execute), err: err}
}

// messageHandler is a handlerFunc of any type.
type messageHandler interface {
	decode(f *Fields, layout []fieldLayout) (any, error)
	execute(ctx *Context, m Message) error
}

type handlerFunc[M any] func(ctx *Context, m M) error

func (handlerFunc[M]) decode(f *Fields, layout []fieldLayout) (any, error) {
	var m M
	readStruct(f, layout, reflect.ValueOf(&m).Elem())
	return m, f.Err()
}

func (h handlerFunc[M]) execute(ctx *Context, m Message) error {
	decoded, ok := m.Value.(M)
	invariant(ok, "message %s decoded as %T", m.Type, m.Value)
	return h(ctx, decoded)
}

// Handlers implements the methods MessageTypes, Decode and Execute of an [App]. Embed it:
//
//	type App struct{ chain.Handlers }
//
//	func New() App { return App{chain.Handlers{chain.On("buy", buy), chain.On("sell", sell)}} }
type Handlers []Handler

// public returns the Handlers of the messages that clients can send.
func (h Handlers) public() Handlers {
	return slices.DeleteFunc(slices.Clone(h), func(x Handler) bool { return x.dueOnly })
}

// MessageTypes returns the types of messages that clients can send, in the order of the Handlers.
func (h Handlers) MessageTypes() []string {
	h = h.public()
	types := make([]string, len(h))
	for i := range h {
		types[i] = h[i].typ
	}
	return types
}

// Decode returns the message as the struct that its Handler takes.
func (h Handlers) Decode(typ string, fields *Fields) (any, error) {
	found, err := h.find(typ)
	if err != nil {
		return nil, err
	}
	return found.handle.decode(fields, found.layout)
}

// Execute calls the function of the message's Handler.
func (h Handlers) Execute(ctx *Context, m Message) error {
	found, err := h.find(m.Type)
	if err != nil {
		return err
	}
	return found.handle.execute(ctx, m)
}

func (h Handlers) find(typ string) (*Handler, error) {
	for i := range h {
		if h[i].typ == typ && h[i].handle != nil {
			return &h[i], nil
		}
	}
	return nil, fmt.Errorf("unknown message type %q", typ)
}

// MessageType describes the messages of one type, for example for a command line.
type MessageType struct {
	// Name is the field "type" of the messages.
	Name string
	// Fields has the other fields, in the order of the Go struct.
	Fields []MessageField
}

// MessageField describes a field of a message.
type MessageField struct {
	// Name is the name in JSON, and GoName the one in the struct.
	Name, GoName string
	// Type is the Go type.
	Type reflect.Type
	// Optional means that a message may lack the field. Its json tag has omitzero or omitempty.
	Optional bool
	// Help is the field's tag "help".
	Help string
}

// Describer is implemented by an App that describes its messages. [Handlers] does.
type Describer interface{ Messages() []MessageType }

// Messages describes the messages that clients can send.
func (h Handlers) Messages() []MessageType {
	h = h.public()
	types := make([]MessageType, len(h))
	for i := range h {
		types[i].Name = h[i].typ
		for _, f := range h[i].layout {
			types[i].Fields = append(types[i].Fields, f.MessageField)
		}
	}
	return types
}

// problem returns what makes the Handlers unusable.
func (h Handlers) problem() error {
	var problems []error
	for i := range h {
		if h[i].handle == nil && !h[i].dueOnly {
			problems = append(problems, errors.New("a Handler was not made with On"))
		} else if h[i].handle == nil {
			problems = append(problems, h[i].err)
		} else if h[i].err != nil {
			problems = append(problems, fmt.Errorf("message type %q: %w", h[i].typ, h[i].err))
		}
	}
	return errors.Join(problems...)
}

// typesOf returns the types of the messages that are decoded as a Go type.
func (h Handlers) typesOf(t reflect.Type) []string {
	var types []string
	for i := range h {
		if h[i].message == t {
			types = append(types, h[i].typ)
		}
	}
	return types
}

// EncodeMessage returns the JSON of a message for the payload of a transaction. m is a struct that one of the App's
// Handlers takes, or anything else whose JSON is an object with a "type". A struct that several Handlers take needs its
// type, for example in a struct that embeds it.
func EncodeMessage(app App, m any) (json.RawMessage, error) {
	text, err := codec.CompactJSON(m)
	if err != nil {
		return nil, fmt.Errorf("message %T: %w", m, err)
	}
	if text[0] != '{' {
		return nil, fmt.Errorf("message %T: its JSON is no object", m)
	}
	h, ok := app.(interface{ typesOf(t reflect.Type) []string })
	if !ok {
		return text, nil
	}
	switch types := h.typesOf(reflect.TypeOf(m)); {
	case len(types) > 1:
		return nil, fmt.Errorf("message %T: it has the types %q, so the message has to name one", m, types)
	case len(types) == 1:
		head := fmt.Sprintf(`{"type":%q`, types[0])
		if len(text) > len("{}") {
			head += ","
		}
		return slices.Concat([]byte(head), text[1:]), nil
	}
	return text, nil
}
