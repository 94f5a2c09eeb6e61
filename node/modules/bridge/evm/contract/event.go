package contract

import (
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// BlockNumberProbe is EVM code that returns the block number: NUMBER, PUSH1 0, MSTORE, PUSH1 32, PUSH1 0, RETURN.
const BlockNumberProbe = "\x43\x60\x00\x52\x60\x20\x60\x00\xf3"

// errBadLog is returned for a log that the contract cannot have written.
var errBadLog = errors.New("not a valid bridge contract log")

// The first log topic of each kind of event, which is the hash of its signature.
var (
	topicDeposit = ethwire.Hash(ethsig.Keccak256([]byte("Deposit(uint64,bytes32,address,uint256,bytes32)")))
	topicDone    = ethwire.Hash(ethsig.Keccak256(
		[]byte("Done(uint64,bytes32,address,bool,address,address,uint256,uint256,bytes32)")))
	topicConfigured = ethwire.Hash(ethsig.Keccak256([]byte("Configured(uint64,uint64,bytes32,bytes32)")))
)

// Topics is an eth_getLogs topic filter. Each element lists the accepted values for that topic position, or is nil to
// accept any. Every log request must use a filter, because anyone can fill a block with more deposits than fit in one
// response.
type Topics [][]ethwire.Hash

// EventTopics returns a filter for the events with ids first through last.
func EventTopics(first, last uint64) Topics {
	var ids []ethwire.Hash
	for i := range last - first + 1 {
		ids = append(ids, ethwire.Hash(Uint(first+i)))
	}
	return Topics{{topicDeposit, topicDone, topicConfigured}, ids}
}

// EventID returns the id of the event in a log that matches [EventTopics].
func EventID(l *ethwire.Log) uint64 { return (&Words{Data: l.Topics[1][:]}).Uint(0) }

// PendingCallTopics returns a filter for the logs that [PendingCalls.Apply] needs.
func PendingCallTopics() Topics {
	return Topics{{topicHeld, topicAnnounced, topicGuarded, topicDone, topicConfigured}}
}

// Match reports whether log l passes the filter.
func (t Topics) Match(l *ethwire.Log) bool {
	for i, accepted := range t {
		if i >= len(l.Topics) || accepted != nil && !slices.Contains(accepted, l.Topics[i]) {
			return false
		}
	}
	return true
}

// EncodeLog returns the log that the contract emits for event e. history is the running hash after the event.
func EncodeLog(address ethsig.Address, e *ledger.Event, history [32]byte) ethwire.Log {
	l := ethwire.Log{Address: address, BlockNumber: ethwire.Quantity(e.At)}
	id := ethwire.Hash(Uint(e.ID))
	switch e.Kind {
	case ledger.KindDeposit:
		l.Topics = []ethwire.Hash{topicDeposit, id, ethwire.Hash(e.Account), ethwire.Hash(Address(e.Token))}
		l.Data = join(Amount(e.Amount), history[:])
	case ledger.KindDone:
		l.Topics = []ethwire.Hash{topicDone, id, ethwire.Hash(e.Payout), ethwire.Hash(Address(e.Payer))}
		l.Data = join(boolWord(e.Paid), Address(e.Token), Address(e.To), Amount(e.Amount), Amount(e.Gross), history[:])
	case ledger.KindConfigured:
		l.Topics = []ethwire.Hash{topicConfigured, id, ethwire.Hash(Uint(e.Version))}
		l.Data = join(e.Sets[:], history[:])
	}
	return l
}

// DecodeLog returns the event in a log, and the contract's running hash after that event. It returns an error for
// any log that [EncodeLog] could not have produced.
func DecodeLog(l *ethwire.Log) (e ledger.Event, history [32]byte, err error) {
	if len(l.Topics) == 0 {
		return e, history, fmt.Errorf("%w: no topics", errBadLog)
	}
	w := logWords(l, 4, 2)
	switch l.Topics[0] {
	case topicDeposit:
		e = ledger.Event{Kind: ledger.KindDeposit, Account: w.Word(2), Token: w.Address(3), Amount: w.Amount(4)}
	case topicDone:
		w = logWords(l, 4, 6)
		paid := w.Uint(4)
		e = ledger.Event{
			Kind: ledger.KindDone, Payout: w.Word(2), Payer: w.Address(3), Paid: paid == 1,
			Token: w.Address(5), To: w.Address(6), Amount: w.Amount(7), Gross: w.Amount(8),
		}
		w.Failed = w.Failed || paid > 1
	case topicConfigured:
		w = logWords(l, 3, 2)
		e = ledger.Event{Kind: ledger.KindConfigured, Version: w.Uint(2), Sets: w.Word(3)}
	default:
		return e, history, fmt.Errorf("%w: unknown event", errBadLog)
	}
	e.ID = w.Uint(1)
	e.At = uint64(l.BlockNumber)
	if w.Failed || e.ID == 0 {
		return ledger.Event{}, history, fmt.Errorf("%w: %s", errBadLog, e.Kind)
	}
	return e, [32]byte(l.Data[len(l.Data)-32:]), nil
}
