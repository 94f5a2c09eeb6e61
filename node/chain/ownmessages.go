package chain

import (
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
)

// ownMessage is a decoded message of the chain itself. It belongs to no [App]: all code versions execute it in the same
// way.
type ownMessage interface {
	// execute applies the message. After an error the whole transaction has no effect.
	execute(r *execution, ctx *Context) error
}

// ownType is a type of message of the chain itself. No App may have one of its name.
type ownType string

// alone reports whether the message must be the only one of its transaction.
func (t ownType) alone() bool {
	return !slices.Contains([]ownType{AddKey, RemoveKey, SetThreshold, withdrawType}, t)
}

func (t ownType) decode(f *Fields) (ownMessage, error) {
	switch t {
	case withdrawType:
		m, err := ReadFields[WithdrawMessage](f)
		return &m, err
	case attestType:
		return decodeAttest(f)
	case approveType:
		return decodeApprove(f)
	case rotateType:
		return decodeRotate(f)
	case guardType:
		return decodeGuard(f)
	case activateKeysType:
		return &ActivateKeysMessage{}, f.Err()
	case setFeeType:
		m, err := ReadFields[SetFeeMessage](f)
		return &m, err
	case disputeType:
		m, err := ReadFields[DisputeMessage](f)
		return &m, err
	case resolveType:
		return decodeResolve(f)
	case RotateProcessor:
		return decodeRotateProcessor(f)
	case LoadAnswers:
		return decodeAnswers(f)
	case RunDue:
		return decodeDue(f)
	case AddKey, RemoveKey, SetThreshold:
		return decodeKeyMessage(string(t), f)
	default:
		return decodeUpgrade(string(t), f)
	}
}

// ownTypes returns the types of the chain of a genesis file. A chain without bridges knows nothing of them (PROTOCOL
// B12).
func ownTypes(g *Genesis) []ownType {
	types := []ownType{
		ProposeUpgrade, CancelUpgrade, ConfirmUpgrade, InitiateUpgrade, ActivateUpgrade,
		RotateProcessor, LoadAnswers, RunDue, AddKey, RemoveKey, SetThreshold,
	}
	if len(g.Bridges) > 0 {
		types = append(types, withdrawType, disputeType, resolveType, attestType, approveType, rotateType, guardType,
			activateKeysType, setFeeType)
	}
	return types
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
