// Package fundfile reads opening balances from the CSV file that a spreadsheet or another ledger exports.
//
// A wrong opening balance cannot be corrected once the chain has started, so the package never guesses: whatever could
// be read in two ways is an error that names the line.
package fundfile

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/codec"
)

// File is the content of a file of opening balances.
type File struct {
	// Balances lists the balances that are not zero, in the order of the file.
	Balances []Balance
	// Totals contains the sum of the balances of each asset.
	Totals map[string]chain.Amount
	// Skipped is the number of rows whose amount is zero or blank.
	Skipped int
	// IgnoredColumns lists the headings of the columns that were not read.
	IgnoredColumns []string
	// Ownerless lists the lines whose account fails [chain.PublicKey.CheckOwner]. They are not errors, because a module
	// account has no owner either. Wallets lists the lines whose account is an Ethereum wallet.
	Ownerless, Wallets []int

	lines map[holding]int // where each holding is listed
}

// Balance is one row of a file.
type Balance struct {
	Account chain.PublicKey
	Asset   string
	Amount  chain.Amount
	Line    int
}

type holding struct {
	account chain.PublicKey
	asset   string
}

// Parse reads the text of a file whose amounts have the given format.
func Parse(text string, format NumberFormat) (*File, error) {
	t, err := openTable(text)
	if err != nil {
		return nil, err
	}
	f := &File{Totals: map[string]chain.Amount{}, IgnoredColumns: t.ignored, lines: map[holding]int{}}
	for {
		r, err := t.next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if err := f.add(r, format); err != nil {
			return nil, fmt.Errorf("line %d: %w", r.line, err)
		}
	}
	if len(f.Balances) == 0 {
		return nil, errors.New("the file contains no balance above zero")
	}
	return f, nil
}

func (f *File) add(r row, format NumberFormat) error {
	if r.account == "" && r.amount == "" {
		return nil
	}
	account, err := chain.ParseAccount(r.account)
	if err != nil {
		return fmt.Errorf("the account is %.80q: %w; delete the row if it is a total or a note", r.account, err)
	}
	amount, err := format.parse(r.amount)
	if err != nil {
		return fmt.Errorf("the amount %.100q %w", r.amount, err)
	}
	if first, twice := f.lines[holding{account, r.asset}]; twice {
		return fmt.Errorf("line %d already lists the balance of %s in %s: keep one row, with the whole balance", first,
			r.account, r.asset)
	}
	f.lines[holding{account, r.asset}] = r.line
	if amount.IsZero() {
		f.Skipped++
		return nil
	}
	if !block.IsSafeKey(account) {
		return fmt.Errorf("the account %s is %w", r.account, chain.ErrUnsafeKey)
	}
	total, known := f.Totals[r.asset]
	if !known {
		if err := f.checkNewAsset(r.asset); err != nil {
			return err
		}
	}
	var fits bool
	if f.Totals[r.asset], fits = total.Add(amount); !fits {
		return fmt.Errorf("the total of %s reaches 2^256", r.asset)
	}
	f.Balances = append(f.Balances, Balance{account, r.asset, amount, r.line})
	if _, wallet := account.EVMAddress(); wallet {
		f.Wallets = append(f.Wallets, r.line)
	} else if account.CheckOwner() != nil {
		f.Ownerless = append(f.Ownerless, r.line)
	}
	return nil
}

func (f *File) checkNewAsset(asset string) error {
	if !codec.ValidName(asset) {
		return fmt.Errorf("the asset is %.80q: want %s, or another name of 1 to %d characters from "+
			"A-Z a-z 0-9 . _ : / -", asset, chain.NativeAsset, codec.MaxNameBytes)
	}
	for _, other := range append(slices.Collect(maps.Keys(f.Totals)), chain.NativeAsset) {
		if other != asset && strings.EqualFold(other, asset) {
			return fmt.Errorf("%s and %s would be different assets: use one spelling", asset, other)
		}
	}
	return nil
}
