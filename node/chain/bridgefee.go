package chain

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/baton-ha/baton/blockstore/ethsig"
)

const (
	setFeeType     = "set_fee"
	bridgeFeeVotes = "/fee/" // behind the name of a bridge
)

// EventBridgeFeeSet reports that an asset has another fee from the next block on.
const EventBridgeFeeSet = "bridge.fee_set"

// SetFeeMessage is a vote for another [BridgeAsset.Fee] and [BridgeAsset.MinWithdraw]. It replaces the sender's earlier
// vote for the asset, and takes effect when two of three groups have sent the same amounts.
type SetFeeMessage struct {
	Bridge      string `json:"bridge"`
	Asset       string `json:"asset"`
	MinWithdraw Amount `json:"min_withdraw"`
	Fee         Amount `json:"fee,omitzero"`
}

// feeFields is a type without methods.
type feeFields SetFeeMessage

// MarshalJSON returns the message.
func (m SetFeeMessage) MarshalJSON() ([]byte, error) { return marshalMessage(setFeeType, feeFields(m)) }

func (m *SetFeeMessage) voteKey(voter PublicKey) []byte {
	return slices.Concat(bridgeKey(m.Bridge+bridgeFeeVotes), voter[:], []byte(m.Asset))
}

// execute records a vote, and changes the fee when two groups agree (PROTOCOL B19).
func (m *SetFeeMessage) execute(r *execution, ctx *Context) error {
	now, err := r.params()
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
	case now.groupOf(ctx.tx.sender) < 0:
		return errors.New("not a validator")
	}
	least, fee := m.MinWithdraw.Bytes32(), m.Fee.Bytes32()
	own := slices.Concat([]byte{bridgeLayout}, least[:], fee[:])
	sender, _ := ctx.tx.sender.EVMAddress()
	voters := []ethsig.Address{sender}
	var keys [][]byte
	for _, set := range now.groups() {
		for _, k := range set.PublicKeys {
			keys = append(keys, m.voteKey(k))
			vote, _, err := r.overlay.get(m.voteKey(k))
			switch {
			case err != nil:
				return err
			case bytes.Equal(vote, own) && k == ctx.tx.sender:
				return errNothingNew
			case bytes.Equal(vote, own):
				voter, _ := k.EVMAddress()
				voters = append(voters, voter)
			}
		}
	}
	if now.agreeing(voters) < 2 {
		return r.overlay.set(m.voteKey(ctx.tx.sender), own)
	}
	for _, key := range keys {
		if err := r.overlay.set(key, nil); err != nil {
			return err
		}
	}
	b.Assets = slices.Clone(b.Assets)
	asset := b.asset(m.Asset)
	asset.MinWithdraw = m.MinWithdraw
	asset.Fee = m.Fee
	text, err := compactJSON(bridges)
	if err != nil {
		return fmt.Errorf("encode bridges: %w", err)
	}
	ctx.emitOwn(EventBridgeFeeSet, feeFields(*m))
	return r.setParam(keyBridges, text)
}

// forwardFee moves the fee of an ended withdrawal to the account of the address that has paid the gas (PROTOCOL B19).
// Nothing moves if the fee account has spent the fee, or if the payer cannot receive it: no event may stop those behind
// it.
func (ex *execution) forwardFee(ctx *Context, b *BridgeConfig, w *Withdrawal, payer ethsig.Address) error {
	if !w.Fee.IsZero() && !payer.IsZero() {
		// This has no effect if it fails.
		ex.feeForwarded = ctx.transfer(EventFee, b.FeeAccount, EVMAccount(payer), w.Asset, w.Fee) == nil
	}
	return ex.overlay.err
}
