// Package output prints the results of commands. It escapes the characters that control a terminal.
package output

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode/utf16"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/internal/terminal"
)

// Result prints the result of a command: with --json the value, otherwise the text of format.
func Result(cmd *cobra.Command, asJSON bool, value any, format string, args ...any) error {
	if asJSON {
		return JSON(cmd, value)
	}
	return Text(cmd, format, args...)
}

// JSON prints v as one indented JSON value, without HTML escapes. It escapes the characters that control a
// terminal.
func JSON(cmd *cobra.Command, v any) error {
	var text, escaped strings.Builder
	enc := json.NewEncoder(&text)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	if err := enc.Encode(v); err != nil {
		return err
	}
	for _, r := range text.String() {
		if terminal.IsPrintable(r) {
			escaped.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) { // such a character can only be inside a string
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	_, err := io.WriteString(cmd.OutOrStdout(), escaped.String())
	return err
}

// Text prints to stdout. It replaces the characters that control a terminal, since much of the text is from nodes.
func Text(cmd *cobra.Command, format string, args ...any) error {
	_, err := io.WriteString(cmd.OutOrStdout(), terminal.Printable(fmt.Sprintf(format, args...)))
	return err
}

// Lines returns each text as a line with a prefix.
func Lines(prefix string, texts []string) string {
	var out strings.Builder
	for _, text := range texts {
		out.WriteString(prefix + text + "\n")
	}
	return out.String()
}
