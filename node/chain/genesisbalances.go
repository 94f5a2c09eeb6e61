package chain

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain/codec"
	"github.com/baton-ha/baton/node/chain/internal/appdef"
	"github.com/baton-ha/baton/node/chain/internal/jsonscan"
)

// maxAssets is the maximum number of distinct assets in a genesis file. The limit per account is [appdef.MaxHoldings].
const maxAssets = 65535

// packedBalances holds the balances of a genesis file in a fifth of the memory that [Genesis.Balances] needs. It is
// immutable, so all copies of a genesis share it, and the balances are sorted, summed and checked only once.
type packedBalances struct {
	accounts []openingAccount  // sorted by key
	supply   map[string]Amount // by asset, always including the native asset
	overflow bool              // a total in supply exceeds 256 bits
	invalid  []openingAccount  // the accounts that have a problem
}

// openingAccount is an account of a genesis file.
type openingAccount struct {
	Key      PublicKey
	Holdings []openingHolding // sorted by asset
}

type openingHolding struct {
	Asset  string
	Amount Amount
}

// newPackedBalances takes ownership of accounts, which may be in any order.
func newPackedBalances(accounts []openingAccount) *packedBalances {
	slices.SortFunc(accounts, func(a, b openingAccount) int { return a.Key.Compare(b.Key) })
	b := &packedBalances{accounts: accounts, supply: map[string]Amount{NativeAsset: {}}}
	for _, a := range accounts {
		slices.SortFunc(a.Holdings, func(x, y openingHolding) int { return strings.Compare(x.Asset, y.Asset) })
		for _, h := range a.Holdings {
			sum, ok := b.supply[h.Asset].Add(h.Amount)
			b.supply[h.Asset], b.overflow = sum, b.overflow || !ok
		}
		valid := true
		if a.validate(func(string, ...any) { valid = false }); !valid {
			b.invalid = append(b.invalid, a)
		}
	}
	return b
}

// minAccountBytes is the least space that an account takes in a genesis file.
const minAccountBytes = len(`"":{"a":"1"},`) + 2*len(PublicKey{})

// balanceReader collects the "balances" section of a genesis file, one account at a time.
type balanceReader struct {
	accounts []openingAccount
	assets   map[string]string // lets all holdings of an asset share its name
	err      error             // of the first account that could not be read
}

func newBalanceReader(fileBytes int) *balanceReader {
	return &balanceReader{accounts: make([]openingAccount, 0, fileBytes/minAccountBytes), assets: map[string]string{}}
}

func (r *balanceReader) add(account jsonscan.Field) {
	if r.err == nil {
		r.err = r.readAccount(account.Name, account.Value)
	}
}

func (r *balanceReader) readAccount(name []byte, v jsonscan.Value) error {
	k, err := parsePublicKey(name)
	if err != nil {
		return fmt.Errorf("%s: %w", codec.Quote(name), err)
	}
	if v.Kind != jsonscan.KindObject {
		return fmt.Errorf("%s is %s, expected an object", k, v.Kind)
	}
	holdings := make([]openingHolding, len(v.List))
	for i, held := range v.List {
		amount, err := ParseAmount(string(held.Value.Text))
		if err != nil || held.Value.Kind != jsonscan.KindString {
			return fmt.Errorf("%s: the amount of %s must be a string containing a plain decimal integer below 2^256",
				k, codec.Quote(held.Name))
		}
		asset, known := r.assets[string(held.Name)]
		if !known {
			asset = string(held.Name)
			r.assets[asset] = asset
		}
		holdings[i] = openingHolding{asset, amount}
	}
	r.accounts = append(r.accounts, openingAccount{k, holdings})
	return nil
}

func (r *balanceReader) finish() (*packedBalances, error) {
	if r.err != nil {
		return nil, r.err
	}
	b := newPackedBalances(r.accounts)
	for i := 1; i < len(b.accounts); i++ {
		if k := b.accounts[i].Key; k == b.accounts[i-1].Key {
			return nil, fmt.Errorf("%s appears twice", k)
		}
	}
	return b, nil
}

func (b *packedBalances) validate(report func(format string, args ...any)) {
	for _, a := range b.invalid {
		a.validate(report)
	}
	if b.overflow {
		report("balances: the total supply of each asset must be below 2^256")
	}
	if len(b.supply) > maxAssets {
		report("balances: %d assets, the limit is %d", len(b.supply), maxAssets)
	}
}

func (a *openingAccount) validate(report func(format string, args ...any)) {
	if !block.IsSafeKey(a.Key) {
		report("balances.%s is %s", a.Key, ErrUnsafeKey)
	}
	if len(a.Holdings) == 0 {
		report("balances.%s is empty", a.Key)
	}
	if len(a.Holdings) > appdef.MaxHoldings { // the account could outgrow its state entry as its balances increase
		report("balances.%s: %d assets, the limit is %d", a.Key, len(a.Holdings), appdef.MaxHoldings)
	}
	for _, h := range a.Holdings {
		if !codec.ValidName(h.Asset) {
			report("balances.%s: asset %s is not a valid name (1 to %d characters from A-Z a-z 0-9 . _ : / -)",
				a.Key, codec.Quote([]byte(h.Asset)), codec.MaxNameBytes)
		}
		if h.Amount.IsZero() {
			report("balances.%s.%s is zero", a.Key, h.Asset)
		}
	}
}

// balances returns the balances of g in packed form.
func (g *Genesis) balances() *packedBalances {
	if g.packed != nil && g.Balances == nil {
		return g.packed
	}
	accounts := make([]openingAccount, 0, len(g.Balances))
	for k, byAsset := range g.Balances {
		a := openingAccount{k, make([]openingHolding, 0, len(byAsset))}
		for asset, amount := range byAsset {
			a.Holdings = append(a.Holdings, openingHolding{asset, amount})
		}
		accounts = append(accounts, a)
	}
	return newPackedBalances(accounts)
}

// Assets returns the assets that the accounts start with, and [NativeAsset], in any order.
func (g *Genesis) Assets() iter.Seq[string] { return maps.Keys(g.balances().supply) }

// Packed returns a copy of g that keeps its balances in a compact, read-only form, and whose Balances field is nil. The
// copy describes the same chain as g, and is cheap to validate and to copy again, however many accounts it contains.
func (g *Genesis) Packed() *Genesis {
	c := g.cloneSettings()
	c.packed = g.balances()
	return c
}

// Unpacked returns a copy of g whose Balances field is filled in, even if g is [Genesis.Packed].
func (g *Genesis) Unpacked() *Genesis {
	c, accounts := g.cloneSettings(), g.balances().accounts
	c.Balances = make(map[PublicKey]map[string]Amount, len(accounts))
	for _, a := range accounts {
		byAsset := make(map[string]Amount, len(a.Holdings))
		for _, h := range a.Holdings {
			byAsset[h.Asset] = h.Amount
		}
		c.Balances[a.Key] = byAsset
	}
	return c
}
