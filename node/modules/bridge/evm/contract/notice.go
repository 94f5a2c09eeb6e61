package contract

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// Topics of notices: logs that are not part of the contract's event history.
var (
	topicHeld      = ethwire.Hash(ethsig.Keccak256([]byte("Held(bytes32,address,address,uint256,uint64)")))
	topicAnnounced = ethwire.Hash(ethsig.Keccak256([]byte("Announced(uint64,bytes32,uint64,bool)")))
	topicGuarded   = ethwire.Hash(ethsig.Keccak256([]byte("Guarded(uint8,uint64)")))
)

// IsNotice reports whether l is a notice: a log about a held payment, an announced key change, a pause or a stop.
// Unlike events, notices have no id and are not covered by the running hash.
func IsNotice(l *ethwire.Log) bool {
	return len(l.Topics) > 0 &&
		(l.Topics[0] == topicHeld || l.Topics[0] == topicAnnounced || l.Topics[0] == topicGuarded)
}

// HeldPayment is a payment that the contract is delaying because it exceeds a limit.
type HeldPayment struct {
	Payout block.Hash     `json:"payout"`
	Token  ethsig.Address `json:"token"`
	To     ethsig.Address `json:"to"`
	Amount chain.Amount   `json:"amount"`
	// Until is when the delay ends, in Unix seconds. Tx is the external transaction that started the delay.
	Until uint64       `json:"until"`
	Tx    ethwire.Hash `json:"tx"`
}

// Log returns the log that the contract emits when it holds the payment. The transaction hash is left unset.
func (h *HeldPayment) Log(contract ethsig.Address) ethwire.Log {
	return noticeLog(contract, topicHeld, h.Payout[:], Address(h.Token), Address(h.To), Amount(h.Amount),
		Uint(h.Until))
}

// AnnouncedChange is a change of keys or settings that has been submitted to the contract but not yet installed.
type AnnouncedChange struct {
	Version uint64 `json:"version"`
	// Sets is the [ledger.Sets.Hash] of the new keys and settings.
	Sets ethwire.Hash `json:"sets"`
	// Until is when the delay ends, in Unix seconds. Tx is the external transaction that started the delay.
	Until uint64       `json:"until"`
	Tx    ethwire.Hash `json:"tx"`
	// Unanimous is true if all three groups have signed.
	Unanimous bool `json:"unanimous"`
}

// Log returns the log that the contract emits for the announcement. The transaction hash is left unset.
func (a *AnnouncedChange) Log(contract ethsig.Address) ethwire.Log {
	return noticeLog(contract, topicAnnounced, Uint(a.Version), a.Sets[:], Uint(a.Until), boolWord(a.Unanimous))
}

// GuardedLog returns the log that the contract emits for a pause or a stop.
func GuardedLog(contract ethsig.Address, action ledger.EmergencyAction, round uint64) ethwire.Log {
	return noticeLog(contract, topicGuarded, Uint(uint64(action)), Uint(round))
}

func noticeLog(contract ethsig.Address, topic ethwire.Hash, subject []byte, words ...[]byte) ethwire.Log {
	topics := []ethwire.Hash{topic, ethwire.Hash(subject)}
	return ethwire.Log{Address: contract, Topics: topics, Data: join(words...)}
}

// PendingCalls lists a contract's pending payments and key changes, oldest first. It includes those whose delay has
// elapsed but that nobody has executed yet.
type PendingCalls struct {
	Payments []HeldPayment     `json:"payments"`
	Sets     []AnnouncedChange `json:"sets"`
	// PausedUntil is when the current pause ends, in Unix seconds, or 0 if the contract is not paused. It does not
	// appear in any log, so Apply does not set it.
	PausedUntil uint64 `json:"paused_until,omitempty"`
}

// Apply updates w from a log, adding the pending call that the log starts or removing those that it completes or
// cancels. It returns an error if the log is malformed.
func (w *PendingCalls) Apply(l *ethwire.Log) error {
	if !IsNotice(l) {
		e, _, err := DecodeLog(l)
		switch e.Kind {
		case ledger.KindDone:
			w.Payments = slices.DeleteFunc(w.Payments, func(h HeldPayment) bool { return h.Payout == e.Payout })
		case ledger.KindConfigured:
			w.Sets = nil
		}
		return err
	}
	var in *Words
	switch tx := l.TransactionHash; l.Topics[0] {
	case topicHeld:
		in = logWords(l, 2, 4)
		w.Payments = append(w.Payments,
			HeldPayment{in.Word(1), in.Address(2), in.Address(3), in.Amount(4), in.Uint(5), tx})
	case topicAnnounced:
		in = logWords(l, 2, 3)
		w.Sets = append(w.Sets, AnnouncedChange{in.Uint(1), in.Word(2), in.Uint(3), tx, in.Uint(4) == 1})
	default: // topicGuarded
		in = logWords(l, 2, 1)
		if in.Uint(1) == uint64(ledger.EmergencyStop) {
			w.Payments = nil
		} else {
			w.Sets = slices.DeleteFunc(w.Sets, func(a AnnouncedChange) bool { return !a.Unanimous })
		}
	}
	if in.Failed {
		return fmt.Errorf("%w: notice", errBadLog)
	}
	return nil
}
