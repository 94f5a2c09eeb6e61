package contract

import (
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// ErrBadLog is returned for a log that the contract cannot have written.
var ErrBadLog = errors.New("not a log of the bridge's contract")

// Kinds of events, by the first topic of their logs.
var (
	topicDeposit = ethwire.Hash(ethsig.Keccak256([]byte("Deposit(uint64,bytes32,address,uint256,bytes32)")))
	topicDone    = ethwire.Hash(ethsig.Keccak256(
		[]byte("Done(uint64,uint64,address,bool,address,address,uint256,bytes32)")))
	topicConfigured = ethwire.Hash(ethsig.Keccak256([]byte("Configured(uint64,uint64,bytes32,bytes32)")))
)

// Topics selects logs: it has the accepted values of each topic, or nil for any. Every request for logs needs one,
// because anybody can fill a block with more deposits than an answer can have.
type Topics [][]ethwire.Hash

// EventTopics selects the events with the ids first to last.
func EventTopics(first, last uint64) Topics {
	var ids []ethwire.Hash
	for i := range last - first + 1 {
		ids = append(ids, ethwire.Hash(Uint(first+i)))
	}
	return Topics{{topicDeposit, topicDone, topicConfigured}, ids}
}

// WaitingTopics selects the logs that [Waiting.Apply] needs.
func WaitingTopics() Topics {
	return Topics{{topicHeld, topicAnnounced, topicGuarded, topicDone, topicConfigured}}
}

// Match reports whether t selects a log.
func (t Topics) Match(l *ethwire.Log) bool {
	for i, accepted := range t {
		if i >= len(l.Topics) || accepted != nil && !slices.Contains(accepted, l.Topics[i]) {
			return false
		}
	}
	return true
}

// EncodeLog returns the log of an event, and the history after it.
func EncodeLog(address ethsig.Address, e *ledger.Event, history [32]byte) ethwire.Log {
	l := ethwire.Log{Address: address, BlockNumber: ethwire.Quantity(e.At)}
	id := ethwire.Hash(Uint(e.ID))
	switch e.Kind {
	case ledger.KindDeposit:
		l.Topics = []ethwire.Hash{topicDeposit, id, ethwire.Hash(e.Account), ethwire.Hash(Address(e.Token))}
		l.Data = join(Amount(e.Amount), history[:])
	case ledger.KindDone:
		l.Topics = []ethwire.Hash{topicDone, id, ethwire.Hash(Uint(e.Withdrawal)), ethwire.Hash(Address(e.Payer))}
		l.Data = join(boolWord(e.Paid), Address(e.Token), Address(e.To), Amount(e.Amount), history[:])
	case ledger.KindConfigured:
		l.Topics = []ethwire.Hash{topicConfigured, id, ethwire.Hash(Uint(e.Version))}
		l.Data = join(e.Sets[:], history[:])
	}
	return l
}

// DecodeLog returns the event of a log, and the contract's history after it. It accepts what [EncodeLog] returns, and
// [ErrBadLog] names anything else.
func DecodeLog(l *ethwire.Log) (e ledger.Event, history [32]byte, err error) {
	if len(l.Topics) == 0 {
		return e, history, fmt.Errorf("%w: no topics", ErrBadLog)
	}
	w := logWords(l, 4, 2)
	switch l.Topics[0] {
	case topicDeposit:
		e = ledger.Event{Kind: ledger.KindDeposit, Account: w.Word(2), Token: w.Address(3), Amount: w.Amount(4)}
	case topicDone:
		w = logWords(l, 4, 5)
		paid := w.Uint(4)
		e = ledger.Event{
			Kind: ledger.KindDone, Withdrawal: w.Uint(2), Payer: w.Address(3), Paid: paid == 1,
			Token: w.Address(5), To: w.Address(6), Amount: w.Amount(7),
		}
		w.Failed = w.Failed || paid > 1
	case topicConfigured:
		w = logWords(l, 3, 2)
		e = ledger.Event{Kind: ledger.KindConfigured, Version: w.Uint(2), Sets: w.Word(3)}
	default:
		return e, history, fmt.Errorf("%w: unknown event", ErrBadLog)
	}
	e.ID = w.Uint(1)
	e.At = uint64(l.BlockNumber)
	if w.Failed || e.ID == 0 {
		return ledger.Event{}, history, fmt.Errorf("%w: %s", ErrBadLog, e.Kind)
	}
	return e, [32]byte(l.Data[len(l.Data)-32:]), nil
}
