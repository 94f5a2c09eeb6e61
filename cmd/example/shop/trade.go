package shop

import (
	"errors"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// Offer is the message that puts an asset up for sale. The price is per unit, in the native asset.
type Offer struct {
	Asset string `json:"asset" help:"asset to sell"`
	Count uint64 `json:"count" help:"number of units to sell"`
	Price uint64 `json:"price" help:"price per unit, in the native asset"`
	// Seconds is 0 for an offer that does not expire.
	Seconds uint32 `json:"seconds,omitempty" help:"cancel the offer after this many seconds"`
}

// Lot is the unsold remainder of an offer.
type Lot struct {
	Seller chain.PublicKey `json:"seller"`
	Offer
}

var errZeroCount = errors.New("count must be at least 1")

// escrow returns the account that holds assets while they are on offer. Nobody can sign for this account.
func escrow() chain.PublicKey { return chain.ModuleAccount("shop", "escrow") }

// fees returns the account that collects the market's fees.
func fees() chain.PublicKey { return chain.ModuleAccount("shop", "fees") }

func offer(ctx *chain.Context, m Offer) error {
	if m.Count == 0 {
		return errZeroCount
	}
	n, err := ids.Next(ctx)
	if err != nil {
		return err
	}
	id := fmt.Sprintf("%012d", n)
	if m.Seconds > 0 {
		if _, err := ctx.Schedule(ctx.Time().Add(time.Duration(m.Seconds)*time.Second), Expire{id}); err != nil {
			return err
		}
	}
	if err := ctx.Transfer(ctx.Sender(), escrow(), m.Asset, chain.NewAmount(m.Count)); err != nil {
		return err
	}
	return lots.Set(ctx, id, Lot{ctx.Sender(), m})
}

// Buy is the message that buys an asset from the cheapest offers. It either buys the full count or fails.
type Buy struct {
	Asset string `json:"asset" help:"asset to buy"`
	Count uint64 `json:"count" help:"number of units to buy"`
	Limit uint64 `json:"limit" help:"maximum price per unit, in the native asset"`
}

// Sold is the event emitted when a buyer purchases all or part of a lot.
type Sold struct {
	Buyer chain.PublicKey `json:"buyer"`
	Lot
}

func buy(ctx *chain.Context, m Buy) error {
	if m.Count == 0 {
		return errZeroCount
	}
	left := m.Count
	err := byPrice.Range(ctx, chain.Prefix(m.Asset).To(m.Limit), func(id string, lot Lot) (bool, error) {
		taken := min(left, lot.Count)
		left -= taken
		return left > 0, take(ctx, id, lot, taken)
	})
	if err == nil && left > 0 {
		return fmt.Errorf("cannot fill the order: %d of %d %s are not offered at a price of %d or less",
			left, m.Count, m.Asset, m.Limit)
	}
	return err
}

// take sells count units of a lot to the transaction's sender.
func take(ctx *chain.Context, id string, lot Lot, count uint64) error {
	s, err := settings.Get(ctx)
	if err != nil {
		return err
	}
	cost, _ := chain.NewAmount(lot.Price).MulDiv(count, 1) // the product of two uint64s cannot overflow an Amount
	fee, _ := cost.MulDiv(min(s.FeePercent, 100), 100)
	rest, _ := cost.Sub(fee)
	if err := ctx.Transfer(ctx.Sender(), lot.Seller, chain.NativeAsset, rest); err != nil {
		return err
	}
	if err := ctx.PayFee(ctx.Sender(), fees(), chain.NativeAsset, fee); err != nil {
		return err
	}
	if err := ctx.Transfer(escrow(), ctx.Sender(), lot.Asset, chain.NewAmount(count)); err != nil {
		return err
	}
	sold := Sold{ctx.Sender(), lot}
	sold.Count = count
	if err := ctx.Emit("sold", sold); err != nil {
		return err
	}
	if lot.Count -= count; lot.Count == 0 {
		return lots.Delete(ctx, id)
	}
	return lots.Set(ctx, id, lot)
}

// Cancel is the message that withdraws an offer and returns its unsold units to the seller.
type Cancel struct {
	ID string `json:"id" help:"id of the offer"`
}

func cancel(ctx *chain.Context, m Cancel) error {
	lot, _, err := lots.Get(ctx, m.ID)
	if err != nil {
		return err
	}
	if lot.Seller != ctx.Sender() {
		return fmt.Errorf("you have no offer %q", m.ID)
	}
	if err := ctx.Transfer(escrow(), ctx.Sender(), lot.Asset, chain.NewAmount(lot.Count)); err != nil {
		return err
	}
	return lots.Delete(ctx, m.ID)
}

// Expire is the scheduled message that runs when an offer expires. Clients cannot send it.
type Expire Cancel

// expire cancels an offer if it is still open. It runs with the seller, who scheduled it, as the sender.
func expire(ctx *chain.Context, m Expire) error {
	if _, open, err := lots.Get(ctx, m.ID); !open {
		return err
	}
	return cancel(ctx, Cancel(m))
}
