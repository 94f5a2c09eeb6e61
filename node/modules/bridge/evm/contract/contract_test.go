package contract

import (
	"crypto/sha256"
	_ "embed"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"reflect"
	"testing"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
	"github.com/baton-ha/baton/node/modules/bridge/ledger"
)

//go:embed Bridge.sol
var source []byte

// Bridge.json must have been generated from the current Bridge.sol. This test only compares a hash; the full check in
// node/test/bridge/evmtest compiles the contract.
func TestArtifactIsOfThisSource(t *testing.T) {
	if sum := sha256.Sum256(source); hex.EncodeToString(sum[:]) != load().source {
		t.Error("Bridge.sol has changed since Bridge.json was made: run make contract")
	}
	if len(load().deployed) > 24_576 || len(load().immutables) == 0 {
		t.Errorf("%d bytes, %d immutables", len(load().deployed), len(load().immutables))
	}
}

func events() []ledger.Event {
	return []ledger.Event{
		{ID: 1, At: 9, Kind: ledger.KindConfigured, Version: 1, Sets: [32]byte{7}},
		{
			ID: 2, At: 10, Kind: ledger.KindDeposit, Account: chain.PublicKey{1}, Token: ethsig.Address{2},
			Amount: chain.NewAmount(300),
		},
		{ID: 3, At: 1 << 40, Kind: ledger.KindDone, Payout: [32]byte{0: 1, 31: 2}, Paid: true},
		{ID: 4, Kind: ledger.KindDone, Token: ethsig.Address{3}, To: ethsig.Address{4}, Amount: chain.NewAmount(5)},
	}
}

func TestLogs(t *testing.T) {
	for _, e := range events() {
		l := EncodeLog(ethsig.Address{1}, &e, [32]byte{5})
		got, history, err := DecodeLog(&l)
		if err != nil || got != e || history != [32]byte{5} {
			t.Errorf("%+v became %+v, %x, %v", e, got, history, err)
		}
	}
}

// FuzzDecodeLog checks that every accepted log is exactly the encoding of the decoded event.
func FuzzDecodeLog(f *testing.F) {
	for _, e := range events() {
		l := EncodeLog(ethsig.Address{}, &e, [32]byte{5})
		var topics []byte
		for _, topic := range l.Topics {
			topics = append(topics, topic[:]...)
		}
		f.Add(topics, []byte(l.Data), e.At)
	}
	f.Fuzz(func(t *testing.T, topics, data []byte, at uint64) {
		l := ethwire.Log{Data: data, BlockNumber: ethwire.Quantity(at)}
		for ; len(topics) >= 32; topics = topics[32:] {
			l.Topics = append(l.Topics, ethwire.Hash(topics[:32]))
		}
		e, history, err := DecodeLog(&l)
		if err != nil {
			return
		}
		if again := EncodeLog(ethsig.Address{}, &e, history); !reflect.DeepEqual(l, again) {
			t.Errorf("%+v was accepted as %+v", l, e)
		}
	})
}

func TestUint(t *testing.T) {
	for _, v := range []uint64{0, 1, 1 << 63, 1<<64 - 1} {
		w := Words{Data: Uint(v)}
		if got := w.Uint(0); w.Failed || got != v || binary.BigEndian.Uint64(w.Data[24:]) != v {
			t.Errorf("%d became %d, %+v", v, got, w)
		}
	}
	for name, data := range map[string][]byte{"65 bits": (&[32]byte{23: 1})[:], "31 bytes": make([]byte, 31)} {
		if w := (Words{Data: data}); w.Uint(0) != 0 || !w.Failed {
			t.Errorf("%s were accepted", name)
		}
	}
}

// A notice survives an encoding round trip. It is rejected if it has an extra topic, a missing word or an out-of-range
// number.
func TestNotices(t *testing.T) {
	held := HeldPayment{
		Payout: [32]byte{1}, Token: ethsig.Address{2}, To: ethsig.Address{3}, Amount: chain.NewAmount(4), Until: 5,
	}
	announced := AnnouncedChange{Version: 6, Sets: ethwire.Hash{7}, Until: 9, Unanimous: true}
	var got PendingCalls
	for _, l := range []ethwire.Log{
		held.Log(ethsig.Address{}), GuardedLog(ethsig.Address{}, ledger.EmergencyStop, 0), held.Log(ethsig.Address{}),
		announced.Log(ethsig.Address{}), GuardedLog(ethsig.Address{}, ledger.EmergencyPause, 0),
	} {
		if err := got.Apply(&l); err != nil {
			t.Fatal(err)
		}
		for _, bad := range []ethwire.Log{
			{Topics: append(l.Topics[:2:2], ethwire.Hash{}), Data: l.Data},
			{Topics: l.Topics, Data: l.Data[32:]},
			{Topics: []ethwire.Hash{l.Topics[0], {1}}, Data: append([]byte{1}, l.Data[1:]...)},
		} {
			if err := new(PendingCalls).Apply(&bad); !errors.Is(err, errBadLog) {
				t.Errorf("%+v: %v", bad, err)
			}
		}
	}
	if want := (PendingCalls{Payments: []HeldPayment{held}, Sets: []AnnouncedChange{announced}}); !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, want %+v", got, want)
	}
}
