package cmdutil

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/baton-ha/baton/node/cli/terminal/typedflags"
)

const (
	signsAnnotation      = "signs"
	allowEmptyAnnotation = "allow-empty"
)

// Signing marks cmd and its subcommands as commands that sign their input, and returns cmd. See [CheckSigning].
func Signing(cmd *cobra.Command) *cobra.Command {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[signsAnnotation] = "true"
	return cmd
}

func isSigning(cmd *cobra.Command) bool {
	return cmd != nil && (cmd.Annotations[signsAnnotation] != "" || isSigning(cmd.Parent()))
}

// AllowEmpty makes [CheckSigning] accept an empty value for the named flag.
func AllowEmpty(cmd *cobra.Command, name string) {
	cobra.CheckErr(cmd.Flags().SetAnnotation(name, allowEmptyAnnotation, []string{}))
}

// CheckSigning returns an error if a [Signing] command would sign something other than what the user has typed. args is
// the command line, which cobra has already parsed. It refuses:
//
//   - A flag with two different values, because the first value would be dropped.
//   - An empty value, as from an unset shell variable, because it would select the default. For example, --save ""
//     would send the transaction.
//   - Invalid UTF-8, which JSON encoding would replace with U+FFFD.
//
// The error never quotes a string value, which may be a secret.
func CheckSigning(cmd *cobra.Command, args []string) error {
	if !isSigning(cmd) || cmd.HasSubCommands() {
		return nil
	}
	flags := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	flags.AddFlagSet(cmd.Flags())
	seen := flagValues{}
	return flags.ParseAll(args, func(f *pflag.Flag, value string) error {
		switch _, isList := f.Value.(pflag.SliceValue); {
		case value == "" && f.Annotations[allowEmptyAnnotation] == nil,
			typedflags.IsList(f) && len(typedflags.Split(value)) == 0:
			return fmt.Errorf("--%s is empty: specify a value", f.Name)
		case !utf8.ValidString(value):
			return fmt.Errorf("--%s is not valid UTF-8", f.Name)
		case f.Value.Type() == "stringToString":
			return seen.addPairs(f.Name, value)
		case isList:
			return nil
		}
		return seen.add(f.Name, value)
	})
}

// flagValues contains the values on a command line, keyed by flag name.
type flagValues map[string]string

func (v flagValues) add(name, value string) error {
	if earlier, ok := v[name]; ok && earlier != value {
		return fmt.Errorf("--%s is repeated with different values: specify it once", name)
	}
	v[name] = value
	return nil
}

// addPairs adds a value such as "a=1,b=2". The flag may be repeated, but each key can have only one value.
func (v flagValues) addPairs(name, list string) (err error) {
	for _, pair := range typedflags.Split(list) {
		key, value, _ := strings.Cut(pair, "=")
		err = errors.Join(err, v.add(name+" "+key, value))
	}
	return err
}
