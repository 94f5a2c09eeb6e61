package contract

import (
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

// The logs that are not part of the history.
var (
	topicHeld      = ethwire.Hash(ethsig.Keccak256([]byte("Held(uint64,address,address,uint256,uint64)")))
	topicAnnounced = ethwire.Hash(ethsig.Keccak256([]byte("Announced(uint64,bytes32,uint64,bool)")))
	topicGuarded   = ethwire.Hash(ethsig.Keccak256([]byte("Guarded(uint8,uint64)")))
)

// IsNotice reports whether a log is about a held payment, announced sets or an action of the guard. These are no
// events: they have no id, and are not part of the history.
func IsNotice(l *ethwire.Log) bool {
	return len(l.Topics) > 0 &&
		(l.Topics[0] == topicHeld || l.Topics[0] == topicAnnounced || l.Topics[0] == topicGuarded)
}

// Held is a payment above a limit.
type Held struct {
	Withdrawal uint64         `json:"withdrawal"`
	Token      ethsig.Address `json:"token"`
	To         ethsig.Address `json:"to"`
	Amount     chain.Amount   `json:"amount"`
	// Until is the end of the delay in Unix seconds, and Tx the external transaction that has begun it.
	Until uint64       `json:"until"`
	Tx    ethwire.Hash `json:"tx"`
}

// Log returns the notice of the payment, without its transaction.
func (h *Held) Log(contract ethsig.Address) ethwire.Log {
	return notice(contract, topicHeld, h.Withdrawal, Address(h.Token), Address(h.To), Amount(h.Amount), Uint(h.Until))
}

// Announced is a signed call for new sets.
type Announced struct {
	Version uint64 `json:"version"`
	// Sets is their [ledger.Sets.Hash].
	Sets ethwire.Hash `json:"sets"`
	// Until is the end of the delay in Unix seconds, and Tx the external transaction that has begun it.
	Until uint64       `json:"until"`
	Tx    ethwire.Hash `json:"tx"`
	// Unanimous is true if all three groups have signed.
	Unanimous bool `json:"unanimous"`
}

// Log returns the notice of the signed call, without its transaction.
func (a *Announced) Log(contract ethsig.Address) ethwire.Log {
	return notice(contract, topicAnnounced, a.Version, a.Sets[:], Uint(a.Until), boolWord(a.Unanimous))
}

// GuardedLog returns the notice of an action.
func GuardedLog(contract ethsig.Address, action ledger.EmergencyAction, round uint64) ethwire.Log {
	return notice(contract, topicGuarded, uint64(action), Uint(round))
}

func notice(contract ethsig.Address, topic ethwire.Hash, subject uint64, words ...[]byte) ethwire.Log {
	topics := []ethwire.Hash{topic, ethwire.Hash(Uint(subject))}
	return ethwire.Log{Address: contract, Topics: topics, Data: join(words...)}
}

// Waiting has the signed calls that wait in a contract for the delay, or that are due and not executed, the oldest
// first.
type Waiting struct {
	Payments []Held      `json:"payments"`
	Sets     []Announced `json:"sets"`
	// PausedUntil is the end of the pause in Unix seconds, 0 if there is none. No log has it.
	PausedUntil uint64 `json:"paused_until,omitempty"`
}

// Apply adds the signed calls that a log begins, and removes those that it ends. It returns [ErrBadLog].
func (w *Waiting) Apply(l *ethwire.Log) error {
	if !IsNotice(l) {
		e, _, err := DecodeLog(l)
		switch e.Kind {
		case ledger.KindDone:
			w.Payments = slices.DeleteFunc(w.Payments, func(h Held) bool { return h.Withdrawal == e.Withdrawal })
		case ledger.KindConfigured:
			w.Sets = nil
		}
		return err
	}
	var in *Words
	switch tx := l.TransactionHash; l.Topics[0] {
	case topicHeld:
		in = logWords(l, 2, 4)
		w.Payments = append(w.Payments, Held{in.Uint(1), in.Address(2), in.Address(3), in.Amount(4), in.Uint(5), tx})
	case topicAnnounced:
		in = logWords(l, 2, 3)
		w.Sets = append(w.Sets, Announced{in.Uint(1), in.Word(2), in.Uint(3), tx, in.Uint(4) == 1})
	default: // topicGuarded
		in = logWords(l, 2, 1)
		if in.Uint(1) == uint64(ledger.EmergencyStop) {
			w.Payments = nil
		} else {
			w.Sets = slices.DeleteFunc(w.Sets, func(a Announced) bool { return !a.Unanimous })
		}
	}
	if in.Failed {
		return fmt.Errorf("%w: notice", ErrBadLog)
	}
	return nil
}
