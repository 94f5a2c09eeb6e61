package contract

import (
	"bytes"
	"encoding/binary"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// Words decodes the 32-byte ABI words of call arguments, a call result or a log. Words are indexed from 0.
type Words struct {
	Data []byte
	// Failed is set when a requested word is missing or too large for its type. The accessor then returns zero.
	Failed bool
}

// logWords returns a log's topics followed by its data words. The result has Failed set unless the log contains
// exactly the given numbers of topics and data words.
func logWords(l *ethwire.Log, topics, data int) *Words {
	w := &Words{Failed: len(l.Topics) != topics || len(l.Data) != 32*data}
	for i := range l.Topics {
		w.Data = append(w.Data, l.Topics[i][:]...)
	}
	w.Data = append(w.Data, l.Data...)
	return w
}

// Word returns the raw bytes of word i.
func (w *Words) Word(i int) [32]byte { return [32]byte(w.lastBytes(i, 32)) }

// Uint returns word i as a number.
func (w *Words) Uint(i int) uint64 { return binary.BigEndian.Uint64(w.lastBytes(i, 8)) }

// Amount returns word i as an amount.
func (w *Words) Amount(i int) chain.Amount { return chain.AmountFromBytes32(w.Word(i)) }

// Address returns word i as an address.
func (w *Words) Address(i int) ethsig.Address {
	return ethsig.Address(w.lastBytes(i, ethsig.AddressBytes))
}

// lastBytes returns the last n bytes of word i. It sets Failed if the word is missing or its other bytes are not zero.
func (w *Words) lastBytes(i, n int) []byte {
	zeros := make([]byte, 32)
	if i < 0 || i >= len(w.Data)/32 || !bytes.HasPrefix(w.Data[32*i:], zeros[n:]) {
		w.Failed = true
		return zeros[:n]
	}
	return w.Data[32*(i+1)-n : 32*(i+1)]
}
