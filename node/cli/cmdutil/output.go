package cmdutil

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// statusUnknownOutcome is the exit status after an [UnknownOutcomeError].
const statusUnknownOutcome = 3

// UnknownOutcomeError makes a command exit with status 3, which tells a script that its transaction may have been
// executed. Without an idempotency key, running the command again could execute it twice.
type UnknownOutcomeError struct{ Err error }

func (e UnknownOutcomeError) Error() string { return e.Err.Error() }

// ExitError carries the exit status of a command that has already printed its error or result.
type ExitError int

func (e ExitError) Error() string { return fmt.Sprintf("the node exited with status %d", int(e)) }

// PrintError prints err to stderr and returns the exit status. It prints nothing for nil or for an [ExitError], whose
// command has already reported its outcome.
func (p *Program) PrintError(stderr io.Writer, err error) int {
	if status, ok := errors.AsType[ExitError](err); ok || err == nil {
		return int(status)
	}
	cause := err
	if unknown, ok := errors.AsType[UnknownOutcomeError](err); ok {
		cause = unknown.Err
	}
	if errors.Is(cause, client.ErrUnavailable) && errors.As(cause, new(x509.UnknownAuthorityError)) {
		// The client's error ends with the cause, and cannot know how this program is given a CA.
		err = fmt.Errorf("the node's TLS certificate is not trusted: set SSL_CERT_FILE to the CA certificate (%w)", err)
	}
	_, _ = fmt.Fprintln(stderr, terminal.ErrorPrefix()+p.Name+": "+OneLine(err))
	if errors.As(err, new(UnknownOutcomeError)) || errors.Is(err, client.ErrUnknownOutcome) {
		return statusUnknownOutcome
	}
	return 1
}

// OneLine formats err as a single line that is free of terminal control characters.
func OneLine(err error) string { return terminal.Sanitize(admin.OneLine(err)) }

// Warn prints warnings to stderr.
func (p *Program) Warn(cmd *cobra.Command, warnings []string) {
	output.Remark(cmd, "%s", output.Lines(fmt.Sprintf("%s: warning: ", p.Program), warnings))
}

// WarnUnverifiedGenesis prints a note if a signature was verified without knowing the hash of block 0, in which case
// the block could belong to another chain with the same processor key.
func WarnUnverifiedGenesis(cmd *cobra.Command, t operator.Trust, genesis block.Hash) {
	if t.Signers != nil && t.Genesis.IsZero() {
		output.Remark(cmd, "note: one key can sign several chains. This chain's genesis hash is %s: use "+
			"--genesis-hash to verify that it is yours\n", genesis)
	}
}

// FormatTable formats rows as aligned columns.
func FormatTable(rows [][]string) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(w, strings.Join(row, "\t")) //nolint:errcheck // into memory
	}
	_ = w.Flush() // writing to a strings.Builder cannot fail
	return text.String()
}

// FormatReloadResult summarizes which settings a reload has changed, and which require a restart.
func FormatReloadResult(r adminapi.ReloadResult) string {
	text := "nothing changed"
	if len(r.Restart) > 0 {
		text = "nothing was applied"
	}
	if len(r.Changed) > 0 {
		text = "changed: " + strings.Join(r.Changed, ", ")
	}
	if len(r.Restart) > 0 {
		text += "; needs a restart: " + strings.Join(r.Restart, ", ")
	}
	if len(r.Overridden) > 0 {
		text += "; the node's environment overrides the file: " + strings.Join(r.Overridden, ", ")
	}
	return text
}
