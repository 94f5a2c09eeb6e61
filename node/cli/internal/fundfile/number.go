package fundfile

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/baton-ha/baton/node/chain"
)

// MaxDecimals is the highest [NumberFormat.Decimals] with which an amount of 1 stays below 2^256.
const MaxDecimals = 77

// NumberFormat describes the amounts of a file.
type NumberFormat struct {
	// Decimals is the number of decimal places of the smallest unit. With 2, an amount of 12.34 becomes 1234.
	Decimals int
	// DecimalMark is "." or ",". If it is empty, amounts such as 1,234 are refused, because their value depends on it.
	DecimalMark string
}

// These patterns capture the whole and the fractional part of a number. Digits may be grouped in thousands, or in lakhs
// and crores, by the other mark, a space or an apostrophe.
var (
	withPoint = regexp.MustCompile(`^(\d+|[1-9]\d{0,2}(?:[,'’\pZ]\d{2,3})*[,'’\pZ]\d{3})(?:\.(\d+))?$`)
	withComma = regexp.MustCompile(`^(\d+|[1-9]\d{0,2}(?:[.'’\pZ]\d{3})+)(?:,(\d+))?$`)
	exponent  = regexp.MustCompile(`^[\d.,]+[eE][-+]?\d+$`)
)

// parse returns an amount in the smallest unit. Its errors continue a sentence that starts with the amount.
func (f NumberFormat) parse(text string) (chain.Amount, error) {
	if text == "" || text == "-" { // how a spreadsheet's accounting format shows zero
		return chain.Amount{}, nil
	}
	if !utf8.ValidString(text) { // such as the no-break space between thousands, in Windows-1252
		return chain.Amount{}, errors.New(`is not UTF-8: save the file as "CSV UTF-8"`)
	}
	whole, fraction, err := f.split(text)
	if err != nil {
		return chain.Amount{}, err
	}
	if fraction = strings.TrimRight(fraction, "0"); len(fraction) > f.Decimals {
		return chain.Amount{}, fmt.Errorf("has more than %d decimal places: set --fund-decimals to the number of "+
			"decimal places of the smallest unit, such as 2 for cents", f.Decimals)
	}
	digits := strings.TrimLeft(whole+fraction+strings.Repeat("0", f.Decimals-len(fraction)), "0")
	amount, err := chain.ParseAmount(cmp.Or(digits, "0"))
	if err != nil {
		return amount, errors.New("is not below 2^256 in the smallest unit")
	}
	return amount, nil
}

// split returns the digits before and after the decimal mark.
func (f NumberFormat) split(text string) (whole, fraction string, _ error) {
	if keepDigits(text) == text {
		return text, "", nil
	}
	var readings [][]string
	if m := withPoint.FindStringSubmatch(text); m != nil && f.DecimalMark != "," {
		readings = append(readings, m)
	}
	if m := withComma.FindStringSubmatch(text); m != nil && f.DecimalMark != "." {
		readings = append(readings, m)
	}
	switch {
	case exponent.MatchString(text):
		return "", "", errors.New("has an exponent, so it may have been rounded: export all of its digits")
	case len(readings) == 0 && f.DecimalMark != "":
		return "", "", fmt.Errorf("is not a number with the decimal mark %q, without a sign or a unit", f.DecimalMark)
	case len(readings) == 0:
		return "", "", errors.New("is not a number without a sign or a unit")
	case len(readings) == 2 && readings[0][2] != readings[1][2]:
		return "", "", errors.New(`is ambiguous: set --fund-decimal-mark to "." if the file writes one and a half ` +
			`as 1.5, or to "," for 1,5`)
	}
	return keepDigits(readings[0][1]), readings[0][2], nil
}

func keepDigits(text string) string {
	return strings.Map(func(r rune) rune {
		if r < '0' || r > '9' {
			return -1
		}
		return r
	}, text)
}
