package contract

import (
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/chain"
)

// ErrBadLog is returned for a log that the contract cannot have written.
var ErrBadLog = errors.New("not a log of the bridge's contract")

// Kinds of events, by the first topic of their logs.
var (
	topicDeposit    = ethwire.Hash(ethsig.Keccak256([]byte("Deposit(uint64,bytes32,address,uint256,bytes32)")))
	topicDone       = ethwire.Hash(ethsig.Keccak256([]byte("Done(uint64,uint64,bool,bytes32)")))
	topicConfigured = ethwire.Hash(ethsig.Keccak256([]byte("Configured(uint64,uint64,bytes32,bytes32)")))
)

// EncodeLog returns the log of an event, and the history after it.
func EncodeLog(address ethsig.Address, e *chain.BridgeEvent, history [32]byte) ethwire.Log {
	l := ethwire.Log{Address: address, BlockNumber: ethwire.Quantity(e.At)}
	id := ethwire.Hash(Uint(e.ID))
	switch e.Kind {
	case chain.EventDeposit:
		l.Topics = []ethwire.Hash{topicDeposit, id, ethwire.Hash(e.Account), ethwire.Hash(Address(e.Token))}
		l.Data = join(Amount(e.Amount), history[:])
	case chain.EventDone:
		paid := uint64(0)
		if e.Paid {
			paid = 1
		}
		l.Topics = []ethwire.Hash{topicDone, id, ethwire.Hash(Uint(e.Withdrawal))}
		l.Data = join(Uint(paid), history[:])
	case chain.EventConfigured:
		l.Topics = []ethwire.Hash{topicConfigured, id, ethwire.Hash(Uint(e.Version))}
		l.Data = join(e.Sets[:], history[:])
	}
	return l
}

// DecodeLog returns the event of a log, and the contract's history after it. It accepts what [EncodeLog] returns, and
// [ErrBadLog] names anything else.
func DecodeLog(l *ethwire.Log) (e chain.BridgeEvent, history [32]byte, err error) {
	fail := func(what string) (chain.BridgeEvent, [32]byte, error) {
		return chain.BridgeEvent{}, [32]byte{}, fmt.Errorf("%w: %s", ErrBadLog, what)
	}
	if len(l.Topics) < 3 || len(l.Data) != 64 {
		return fail("length")
	}
	kind := l.Topics[0]
	topics := l.Topics[1:]
	word := [32]byte(l.Data[:32])
	id, ok := ParseUint(topics[0])
	if !ok || id == 0 {
		return fail("id")
	}
	e = chain.BridgeEvent{ID: id, At: uint64(l.BlockNumber)}
	wantTopics := 2
	switch kind {
	case topicDeposit:
		wantTopics = 3
		e.Kind = chain.EventDeposit
		e.Account = chain.PublicKey(topics[1])
		e.Amount = chain.AmountFromBytes32(word)
		if len(topics) == wantTopics {
			e.Token, ok = ParseAddress(topics[2])
		}
	case topicDone:
		e.Kind = chain.EventDone
		e.Withdrawal, ok = ParseUint(topics[1])
		paid, isBool := ParseUint(word)
		e.Paid, ok = paid == 1, ok && isBool && paid <= 1
	case topicConfigured:
		e.Kind, e.Sets = chain.EventConfigured, word
		e.Version, ok = ParseUint(topics[1])
	default:
		return fail("unknown event")
	}
	if !ok || len(topics) != wantTopics {
		return fail(e.Kind)
	}
	return e, [32]byte(l.Data[32:]), nil
}

// ParseUint returns the number in a word, false if it has more than 64 bits.
func ParseUint(w [32]byte) (uint64, bool) {
	var v uint64
	for i, b := range w {
		if i < 24 && b != 0 {
			return 0, false
		}
		v = v<<8 | uint64(b)
	}
	return v, true
}

// ParseAddress returns the address in a word, false if the other bytes are not zero.
func ParseAddress(w [32]byte) (ethsig.Address, bool) {
	a := ethsig.Address(w[32-ethsig.AddressBytes:])
	return a, [32]byte(Address(a)) == w
}
