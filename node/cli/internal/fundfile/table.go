package fundfile

import (
	"cmp"
	"encoding/csv"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/baton-ha/baton/node/chain"
)

// maxTitleRows is how many rows may precede the header, such as the name and the date of a report.
const maxTitleRows = 20

const wantedColumns = `columns named "account", "amount" and optionally "asset"`

// table reads the rows below the header.
type table struct {
	csv                    *csv.Reader
	width                  int // the number of fields in each row
	account, amount, asset int // column indexes; asset is -1 if there is no such column
	ignored                []string
}

// row contains the trimmed cells of one balance.
type row struct {
	line                   int
	account, amount, asset string
}

// openTable finds the separator and the header. A file without a header must consist of accounts and amounts only.
func openTable(text string) (*table, error) {
	if !strings.Contains(text, "\n") { // "CSV (Macintosh)" in Excel
		text = strings.ReplaceAll(text, "\r", "\n")
	}
	for _, separator := range ",;\t|" {
		t := &table{csv: newReader(text, separator)}
		firstLine := 0
		for range maxTitleRows + 1 {
			cells, line, err := t.nextCells()
			if err != nil {
				break
			}
			firstLine = cmp.Or(firstLine, line)
			if found, err := t.readHeader(cells); err != nil {
				return nil, fmt.Errorf("line %d: %w", line, err)
			} else if found {
				return t, nil
			}
			if !slices.ContainsFunc(cells, isAccount) {
				continue
			}
			if len(cells) != 2 || !isAccount(cells[0]) {
				break
			}
			if line > firstLine { // a mistyped account must not pass for a title
				return nil, fmt.Errorf("line %d is neither an account with its amount, nor a header with %s",
					firstLine, wantedColumns)
			}
			return &table{csv: newReader(text, separator), width: 2, amount: 1, asset: -1}, nil
		}
	}
	return nil, errors.New("found no header above the balances: save the file as CSV, with " + wantedColumns)
}

func newReader(text string, separator rune) *csv.Reader {
	r := csv.NewReader(strings.NewReader(text))
	r.Comma, r.FieldsPerRecord, r.TrimLeadingSpace = separator, -1, separator != '\t'
	return r
}

func isAccount(cell string) bool {
	_, err := chain.ParseAccount(cell)
	return err == nil
}

// columnOf returns what the column with the given heading contains, or "" if the heading is unknown.
func columnOf(heading string) string {
	words := strings.FieldsFunc(strings.ToLower(heading), func(r rune) bool { return !unicode.IsLetter(r) })
	switch strings.Join(words, "") {
	case "account", "accountid", "address", "holderaddress", "wallet", "walletaddress", "publickey", "pubkey":
		return "account"
	case "amount", "balance", "openingbalance", "quantity":
		return "amount"
	case "asset", "assetid", "assetname", "currency", "currencycode", "denom", "token", "coin", "symbol", "commodity":
		return "asset"
	}
	return ""
}

// readHeader sets the table's columns if cells name both an account and an amount.
func (t *table) readHeader(cells []string) (found bool, _ error) {
	columns := make([]string, len(cells))
	for i, heading := range cells {
		columns[i] = columnOf(heading)
	}
	t.account, t.amount = slices.Index(columns, "account"), slices.Index(columns, "amount")
	if t.account < 0 || t.amount < 0 {
		return false, nil
	}
	t.asset, t.width = slices.Index(columns, "asset"), len(cells)
	for i, column := range columns {
		switch first := slices.Index(columns, column); {
		case column != "" && first < i:
			return false, fmt.Errorf("both %q and %q could contain the %s: rename the other column", cells[first],
				cells[i], column)
		case column == "" && cells[i] != "":
			t.ignored = append(t.ignored, cells[i])
		}
	}
	return true, nil
}

// next returns the next row, or io.EOF.
func (t *table) next() (row, error) {
	cells, line, err := t.nextCells()
	if err != nil {
		return row{}, err
	}
	if len(cells) != t.width { // an unquoted 1,000 would otherwise be read as 1
		return row{}, fmt.Errorf("line %d: want %d fields, found %d: quote any value that contains %q, and delete "+
			"rows that are not balances", line, t.width, len(cells), string(t.csv.Comma))
	}
	r := row{line: line, account: cells[t.account], amount: cells[t.amount], asset: chain.NativeAsset}
	if t.asset >= 0 {
		r.asset = cells[t.asset]
	}
	return r, nil
}

// nextCells returns the trimmed cells of the next row that is not blank, and its line number.
func (t *table) nextCells() (cells []string, line int, err error) {
	for !slices.ContainsFunc(cells, func(cell string) bool { return cell != "" }) {
		if cells, err = t.csv.Read(); err != nil {
			return nil, 0, err // a csv.ParseError names the line
		}
		for i, cell := range cells {
			cells[i] = strings.TrimSpace(cell)
		}
	}
	line, _ = t.csv.FieldPos(0)
	return cells, line, nil
}
