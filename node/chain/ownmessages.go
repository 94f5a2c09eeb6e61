package chain

import "slices"

// ownMessage is a decoded message of the chain itself. It belongs to no [App]: all code versions execute it in the same
// way.
type ownMessage interface {
	// execute applies the message. After an error the whole transaction has no effect.
	execute(r *execution, ctx *Context) error
}

// ownType is a type of message of the chain itself. No App may have one of its name.
type ownType struct {
	name  string
	alone bool // it must be the only message of its transaction
}

func (t *ownType) decode(f *Fields) (ownMessage, error) {
	switch t.name {
	case withdrawType:
		return decodeWithdraw(f)
	case attestType:
		return decodeAttest(f)
	case approveType:
		return decodeApprove(f)
	case rotateType:
		return decodeRotate(f)
	case RotateProcessor:
		return decodeRotateProcessor(f)
	case AddKey, RemoveKey, SetThreshold:
		return decodeKeyMessage(t.name, f)
	default:
		return decodeUpgrade(t.name, f)
	}
}

// ownTypes returns the types of the chain of a genesis file. A chain without bridges knows nothing of them (PROTOCOL
// B12).
func ownTypes(g *Genesis) []ownType {
	var types []ownType
	for _, name := range []string{ProposeUpgrade, CancelUpgrade, ConfirmUpgrade, InitiateUpgrade, ActivateUpgrade} {
		types = append(types, ownType{name: name, alone: true})
	}
	types = append(types, ownType{name: RotateProcessor, alone: true})
	types = append(types, ownType{name: AddKey}, ownType{name: RemoveKey}, ownType{name: SetThreshold})
	if len(g.Bridges) > 0 {
		types = append(types, ownType{name: withdrawType})
		for _, name := range []string{attestType, approveType, rotateType} {
			types = append(types, ownType{name: name, alone: true})
		}
	}
	return types
}

func findOwnType(types []ownType, name string) *ownType {
	if i := slices.IndexFunc(types, func(t ownType) bool { return t.name == name }); i >= 0 {
		return &types[i]
	}
	return nil
}
