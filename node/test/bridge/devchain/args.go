package devchain

import (
	"bytes"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/contract"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// callArgs decodes the ABI-encoded arguments of a contract call.
type callArgs struct {
	contract.Words
	selector []byte
}

func decodeCall(data []byte) callArgs {
	if len(data) < 4 {
		return callArgs{}
	}
	return callArgs{contract.Words{Data: data[4:]}, data[:4]}
}

func (a *callArgs) hasSelector(signature string) bool {
	return bytes.Equal(a.selector, contract.Selector(signature))
}

// length decodes word i as a length or byte offset. It sets Failed if the value exceeds the size of the call data.
func (a *callArgs) length(i int) int {
	v := a.Uint(i)
	if v > uint64(len(a.Data)) {
		a.Failed = true
		return 0
	}
	return int(v)
}

func (a *callArgs) offset(i int) int {
	v := a.length(i)
	a.Failed = a.Failed || v%32 != 0
	return v / 32
}

func (a *callArgs) bytes(i int) []byte {
	at := a.offset(i)
	length := a.length(at)
	if a.Failed || 32*(at+1)+length > len(a.Data) {
		a.Failed = true
		return nil
	}
	return a.Data[32*(at+1):][:length]
}

// sets decodes the ABI-encoded Sets struct that starts at word i.
func (a *callArgs) sets(i int) ledger.Sets {
	list := func(field int) (members []ethsig.Address) {
		at := i + a.offset(i+field)
		for n := range a.length(at) {
			if a.Failed {
				return nil
			}
			members = append(members, a.Address(at+1+n))
		}
		return members
	}
	var limits []chain.Amount
	at := i + a.offset(i+10)
	for n := range a.length(at) {
		limits = append(limits, a.Amount(at+1+n))
	}
	return ledger.Sets{
		Processor: a.Address(i), ListenerQuorum: int(uint16(a.Uint(i + 1))), ApproverQuorum: int(uint16(a.Uint(i + 2))),
		PayGas:    uint32(a.Uint(i + 3)),
		Delay:     uint32(a.Uint(i + 4)),
		Closed:    a.Uint(i+5) != 0,
		Terms:     a.Word(i + 6),
		Listeners: list(7), Approvers: list(8), Tokens: list(9), Limits: limits,
	}
}
