package ledger

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/internal/codec"
)

const (
	setFeeType     = "set_fee"
	bridgeFeeVotes = "/fee/" // behind the name of a bridge
)

// EventFeeSet reports that an asset has another fee from the next block on.
const EventFeeSet = "bridge.fee_set"

// SetFeeMessage is a vote for another [Asset.Fee] and [Asset.MinWithdraw]. It replaces the sender's earlier
// vote for the asset, and takes effect when two of three groups have sent the same amounts.
type SetFeeMessage struct {
	Bridge      string       `json:"bridge"`
	Asset       string       `json:"asset"`
	MinWithdraw chain.Amount `json:"min_withdraw"`
	Fee         chain.Amount `json:"fee,omitzero"`
}

// feeFields is a type without methods.
type feeFields SetFeeMessage

// MarshalJSON returns the message.
func (m SetFeeMessage) MarshalJSON() ([]byte, error) { return marshalMessage(setFeeType, feeFields(m)) }

func (m *SetFeeMessage) voteKey(voter chain.PublicKey) []byte {
	return slices.Concat(bridgeKey(m.Bridge+bridgeFeeVotes), voter[:], []byte(m.Asset))
}

// Execute records a vote, and changes the fee when two groups agree (PROTOCOL B19).
func (m *SetFeeMessage) Execute(h chain.Host) error {
	ex := &execution{Host: h}
	now, err := ex.params()
	if err != nil {
		return err
	}
	bridges := slices.Clone(now.bridges)
	b := findBridge(bridges, m.Bridge)
	switch {
	case b == nil:
		return noBridge(m.Bridge)
	case b.asset(m.Asset) == nil:
		return errors.New("asset is not of this bridge")
	case m.Fee.Cmp(m.MinWithdraw) >= 0:
		return errors.New("fee is not below min_withdraw")
	case now.groupOf(ex.sender()) < 0:
		return errors.New("not a bridge signer")
	}
	least, fee := m.MinWithdraw.Bytes32(), m.Fee.Bytes32()
	own := slices.Concat([]byte{bridgeLayout}, least[:], fee[:])
	sender, _ := ex.sender().EVMAddress()
	voters := []ethsig.Address{sender}
	var keys [][]byte
	for _, set := range now.groups() {
		for _, k := range set.PublicKeys {
			keys = append(keys, m.voteKey(k))
			vote, _, err := ex.Get(m.voteKey(k))
			switch {
			case err != nil:
				return err
			case bytes.Equal(vote, own) && k == ex.sender():
				return errNothingNew
			case bytes.Equal(vote, own):
				voter, _ := k.EVMAddress()
				voters = append(voters, voter)
			}
		}
	}
	if now.agreeing(voters) < 2 {
		return ex.Set(m.voteKey(ex.sender()), own)
	}
	for _, key := range keys {
		if err := ex.Set(key, nil); err != nil {
			return err
		}
	}
	b.Assets = slices.Clone(b.Assets)
	asset := b.asset(m.Asset)
	asset.MinWithdraw = m.MinWithdraw
	asset.Fee = m.Fee
	text, err := codec.CompactJSON(bridges)
	if err != nil {
		return fmt.Errorf("encode bridges: %w", err)
	}
	ex.Emit(EventFeeSet, feeFields(*m))
	return ex.SetParam(keyBridges, text)
}

// forwardFee moves the fee of an ended withdrawal to the account of the address that has paid the gas (PROTOCOL B19).
// Nothing moves if the fee account has spent the fee, or if the payer cannot receive it: no event may stop those behind
// it. forwardFee reports whether the fee has moved.
func (ex *execution) forwardFee(b *Config, w *Withdrawal, payer ethsig.Address) bool {
	return !w.Fee.IsZero() && !payer.IsZero() &&
		ex.Transfer(chain.EventFee, b.FeeAccount, chain.EVMAccount(payer), w.Asset, w.Fee) == nil
}
