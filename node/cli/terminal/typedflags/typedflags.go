// Package typedflags makes flags read numbers and lists as people type them. By default, pflag reads 010 as octal, and
// reads a list as CSV, which keeps the space in "a, b" and drops every line but the first.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package typedflags

import (
	"errors"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var (
	integerType = regexp.MustCompile(`^u?int\d*$`)
	// decimalNumber captures the sign, and the digits without their leading zeros.
	decimalNumber = regexp.MustCompile(`^\s*(?:(-)|\+)?0*(\d+)\s*$`)
)

// Apply converts the integer and list flags of cmd and its subcommands. Call it once the tree is complete.
func Apply(cmd *cobra.Command) {
	for _, flags := range []*pflag.FlagSet{cmd.Flags(), cmd.PersistentFlags()} {
		flags.VisitAll(convert)
	}
	for _, sub := range cmd.Commands() {
		Apply(sub)
	}
}

func convert(f *pflag.Flag) {
	switch typ := f.Value.Type(); {
	case integerType.MatchString(typ):
		f.Value = decimal{f.Value}
	case IsList(f):
		if slice, ok := f.Value.(pflag.SliceValue); ok {
			f.Value = sliceList{list{f.Value}, slice}
		} else {
			f.Value = list{f.Value}
		}
		if f.DefValue == "[]" {
			f.DefValue = "" // pflag omits an empty list from the help only for its own types
		}
	}
}

// IsList reports whether f takes a list of values or of KEY=VALUE pairs.
func IsList(f *pflag.Flag) bool {
	return f.Value.Type() == "stringSlice" || f.Value.Type() == "stringToString"
}

// Decimal returns a decimal integer without white space, a plus sign or leading zeros. It returns false for any other
// text.
func Decimal(text string) (string, bool) {
	m := decimalNumber.FindStringSubmatch(text)
	if m == nil {
		return "", false
	}
	return m[1] + m[2], true
}

// decimal is an integer flag that accepts only base 10.
type decimal struct{ pflag.Value }

func (d decimal) Set(text string) error {
	digits, ok := Decimal(text)
	if !ok {
		return errors.New("want a decimal number")
	}
	return d.Value.Set(digits)
}

// Split returns the items of a list, which are separated by commas or line breaks, without the white space around
// them. A line may be empty, or end with a comma. Any other empty item is kept, because it may stand for an unset
// shell variable.
func Split(text string) (items []string) {
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		for item := range strings.SplitSeq(strings.TrimSuffix(line, ","), ",") {
			items = append(items, strings.TrimSpace(item))
		}
	}
	return items
}

// list is a list flag that passes the items of [Split] to pflag one at a time.
type list struct{ pflag.Value }

func (l list) Set(text string) error {
	for _, item := range Split(text) {
		if item == "" {
			return errors.New("the list contains an empty item")
		}
		if err := l.Value.Set(item); err != nil {
			return err
		}
	}
	return nil
}

// sliceList is a [list] whose items remain available to commands that inspect their flags.
type sliceList struct {
	list
	pflag.SliceValue
}
