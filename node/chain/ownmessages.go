package chain

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// The types of the leader's own messages, besides those of an upgrade.
const (
	// RunDue is the type of the message that executes the first scheduled message. It is alone in its transaction,
	// whose account is [Timekeeper]. Only [Executor.Build] makes it.
	RunDue = "run_due"
	// LoadAnswers is the type of the message that records the answers of [Context.Load]. Its transaction directly
	// follows the one that has used them. Only the leader makes it. The processor key signs it, and it uses no nonce.
	LoadAnswers = "load_answers"
	// RotateProcessor is the type of the message that replaces the processor key. It is the first transaction of its
	// block. Only the leader makes it, and the new key signs it.
	RotateProcessor = "rotate_processor"
)

// Noop is the type of a message without fields that does nothing. A sender uses it to consume a nonce, which cancels
// every other transaction with that nonce and unblocks the transactions with higher nonces. It goes through
// [OnAdmit] like any other message, so it pays the application's fee.
const Noop = "noop"

// noopMessage is a decoded [Noop].
type noopMessage struct{}

func (noopMessage) execute(*execution, *Context) error { return nil }

// ownMessage is a decoded message of the chain itself. It belongs to no [App]: all code versions execute it in the same
// way.
type ownMessage interface {
	// execute applies the message. After an error the whole transaction has no effect.
	execute(r *execution, ctx *Context) error
}

// ownType is a type of message of the chain itself. No App may have one of its name.
type ownType string

// ofRole reports whether the chain checks the sender of the message, see [Message].
func (t ownType) ofRole() bool {
	return !slices.Contains([]ownType{AddKey, RemoveKey, SetThreshold, Noop}, t)
}

func (t ownType) decode(f *Fields) (ownMessage, error) {
	switch t {
	case RotateProcessor:
		return decodeRotateProcessor(f)
	case LoadAnswers:
		return decodeAnswers(f)
	case RunDue:
		return decodeDue(f)
	case AddKey, RemoveKey, SetThreshold:
		return decodeKeyMessage(string(t), f)
	case Noop:
		return noopMessage{}, nil
	default:
		return decodeUpgrade(string(t), f)
	}
}

// ownTypes returns the types that every chain has. Modules add others.
func ownTypes() []ownType {
	return []ownType{
		ProposeUpgrade, CancelUpgrade, ConfirmUpgrade, InitiateUpgrade, ActivateUpgrade,
		RotateProcessor, LoadAnswers, RunDue, AddKey, RemoveKey, SetThreshold, Noop,
	}
}

// reserved reports whether a type of message belongs to the chain itself or to one of its modules.
func (c *appCode) reserved(typ string) bool {
	return slices.Contains(c.own, ownType(typ)) ||
		slices.ContainsFunc(c.modules, func(t moduleType) bool { return t.Name == typ })
}

func notAlone(typ string) error {
	return fmt.Errorf("%s must be the only message of its transaction", typ)
}

// firstMessage decodes the first message of a transaction without an App. It returns nil unless that is a valid message
// of this type.
func (t ownType) firstMessage(tx *block.Tx) ownMessage {
	env, fault := readEnvelope(tx.Payload)
	if fault != nil {
		return nil
	}
	first, _ := (&appCode{own: []ownType{t}}).decodeMessage(env.messages[0].value, true)
	return first.own
}
