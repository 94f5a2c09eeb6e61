package setupcmd

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/internal/fundfile"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// fundFlags are the flags of `init` that set the opening balances.
type fundFlags struct {
	list   []string
	file   string
	format fundfile.NumberFormat
}

func (f *fundFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.list, "fund", nil,
		"PUBKEYHEX=AMOUNT[:ASSET]: initial balance of an account, by default of the asset native; may be repeated")
	flags.StringVar(&f.file, "fund-file", "",
		"CSV file of initial balances, with the columns account, amount and optionally asset")
	flags.IntVar(&f.format.Decimals, "fund-decimals", 0,
		"decimal places of every asset in --fund-file: with 2, an amount of 12.34 becomes 1234")
	flags.StringVar(&f.format.DecimalMark, "fund-decimal-mark", "",
		`decimal mark in --fund-file, "." or ","; needed only for amounts such as 1,234`)
}

// read returns the opening balances by account and asset, and a summary of the file for the operator to check.
func (f *fundFlags) read() (fund map[string]map[string]string, summary string, err error) {
	switch {
	case f.file == "" && f.format != fundfile.NumberFormat{}:
		return nil, "", errors.New("--fund-decimals and --fund-decimal-mark require --fund-file")
	case f.format.Decimals < 0 || f.format.Decimals > fundfile.MaxDecimals:
		return nil, "", fmt.Errorf("--fund-decimals is %d: want 0 to %d", f.format.Decimals, fundfile.MaxDecimals)
	case !slices.Contains([]string{"", ".", ","}, f.format.DecimalMark):
		return nil, "", fmt.Errorf(`--fund-decimal-mark is %q: want "." or ","`, f.format.DecimalMark)
	}
	if fund, err = parseFund(f.list); err != nil || f.file == "" {
		return fund, "", err
	}
	text, err := textfile.Read(f.file)
	if err != nil {
		return nil, "", fmt.Errorf("--fund-file: %w", err)
	}
	file, err := fundfile.Parse(string(text), f.format)
	if err != nil {
		return nil, "", fmt.Errorf("%s: %w", f.file, err)
	}
	for _, b := range file.Balances {
		if !addBalance(fund, b.Account.String(), b.Asset, b.Amount.String()) {
			return nil, "", fmt.Errorf("%s: line %d: --fund also sets the balance of %s in %s: remove either",
				f.file, b.Line, b.Account, b.Asset)
		}
	}
	return fund, summarize(f.file, file), nil
}

func summarize(path string, file *fundfile.File) string {
	var b strings.Builder
	fmt.Fprintf(&b, "read %s from %s, and skipped %s\n", output.Count(len(file.Balances), "balance", "balances"), path,
		output.Count(file.Skipped, "empty account", "empty accounts"))
	for _, asset := range slices.Sorted(maps.Keys(file.Totals)) {
		fmt.Fprintf(&b, "  total of %s, in its smallest unit: %s\n", asset, file.Totals[asset])
	}
	if len(file.IgnoredColumns) > 0 {
		fmt.Fprintf(&b, "  ignored columns: %q\n", file.IgnoredColumns)
	}
	warn := func(lines []int, problem string) {
		if len(lines) > 0 {
			fmt.Fprintf(&b, "warning: %s, starting with line %d, %s\n",
				output.Count(len(lines), "balance", "balances"), lines[0], problem)
		}
	}
	warn(file.Ownerless, "can never be spent, because the account is not an Ed25519 public key: check the file "+
		"before you start the chain")
	warn(file.Wallets, walletBalanceProblem)
	return b.String()
}

// parseFund parses the --fund values into initial balances, keyed by account and then by asset.
func parseFund(list []string) (map[string]map[string]string, error) {
	fund := map[string]map[string]string{}
	for _, text := range list {
		key, amount, ok := strings.Cut(text, "=")
		if !ok {
			return nil, fmt.Errorf("--fund is %q: want PUBKEYHEX=AMOUNT[:ASSET]", text)
		}
		amount, asset, ok := strings.Cut(amount, ":")
		if !ok {
			asset = chain.NativeAsset
		}
		key = strings.ToLower(key)
		if account, err := chain.ParseAccount(key); err == nil && strings.HasPrefix(key, "0x") {
			key = account.String()
		}
		if !addBalance(fund, key, asset, amount) {
			return nil, fmt.Errorf("--fund lists %s twice for the asset %s: use the sum of the amounts", key, asset)
		}
	}
	return fund, nil
}

// addBalance adds a balance to fund. It returns false if the account already holds that asset.
func addBalance(fund map[string]map[string]string, account, asset, amount string) bool {
	if _, twice := fund[account][asset]; twice {
		return false
	}
	if fund[account] == nil {
		fund[account] = map[string]string{}
	}
	fund[account][asset] = amount
	return true
}
