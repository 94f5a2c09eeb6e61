package contract

import (
	"bytes"
	"encoding/binary"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// Words reads the words of 32 bytes in the arguments of a call, in its result, or in a log. The first one is word 0.
type Words struct {
	Data []byte
	// Failed is set after a word that is missing or too large for its type. Its value is then zero.
	Failed bool
}

// logWords returns the topics of a log, and then its data. It has failed unless the log has so many words of each.
func logWords(l *ethwire.Log, topics, data int) *Words {
	w := &Words{Failed: len(l.Topics) != topics || len(l.Data) != 32*data}
	for i := range l.Topics {
		w.Data = append(w.Data, l.Topics[i][:]...)
	}
	w.Data = append(w.Data, l.Data...)
	return w
}

// Word returns word i as it is.
func (w *Words) Word(i int) [32]byte { return [32]byte(w.last(i, 32)) }

// Uint returns word i as a number.
func (w *Words) Uint(i int) uint64 { return binary.BigEndian.Uint64(w.last(i, 8)) }

// Amount returns word i as an amount.
func (w *Words) Amount(i int) chain.Amount { return chain.AmountFromBytes32(w.Word(i)) }

// Address returns word i as an address.
func (w *Words) Address(i int) ethsig.Address { return ethsig.Address(w.last(i, ethsig.AddressBytes)) }

// last returns the last n bytes of word i. The others must be zero.
func (w *Words) last(i, n int) []byte {
	zeros := make([]byte, 32)
	if i < 0 || i >= len(w.Data)/32 || !bytes.HasPrefix(w.Data[32*i:], zeros[n:]) {
		w.Failed = true
		return zeros[:n]
	}
	return w.Data[32*(i+1)-n : 32*(i+1)]
}
