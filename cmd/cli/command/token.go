package command

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/node/settings"
)

func newTokenIssueCmd() *cobra.Command {
	var (
		name, scopes, out string
		asJSON            bool
	)
	cmd := &cobra.Command{
		Use:   "issue --name NAME --scopes LIST [--out FILE]",
		Short: "Create a token for the API", Args: cobra.NoArgs,
		Long: "issue creates a bearer token and prints its line for the file of tokens, which has only the hash.\n" +
			"With --out it writes the token to a new file of mode 0600. Without --out it prints the token, too.\n" +
			"Add the line to that file on each node, and reload the node. Remove the line to revoke the token.\n" +
			"The API is open to all until the config names that file: `baton config set api.auth tokens`.\n\n" +
			"submit permits to send transactions, read to read all blocks and accounts, and monitor to read the\n" +
			"metrics and the state of the members. `baton tx` needs submit and read, a replica all three.",
		Example: "  baton token issue --name shop --scopes submit,read --out shop.token >> /etc/baton/tokens",
		RunE: func(cmd *cobra.Command, _ []string) error {
			scope, err := settings.ParseScope(scopes)
			if err != nil {
				return fmt.Errorf("--scopes: %w", err)
			}
			token, secret, err := settings.NewToken(name, scope)
			if err != nil {
				return fmt.Errorf("--name: %w", err)
			}
			result := struct {
				Token string `json:"token,omitempty"`
				File  string `json:"file,omitempty"`
				Line  string `json:"line"`
			}{File: out, Line: token.String()}
			if out == "" {
				result.Token = secret
				return output.Result(cmd, asJSON, result, "token: %s\nline:  %s\n", secret, token)
			}
			if err := createSecret(out, []byte(secret+"\n")); err != nil {
				return err
			}
			return output.Result(cmd, asJSON, result, "%s\n", token)
		},
	}
	flagset.RequireString(cmd, &name, "name", "name of the client (required)")
	flagset.RequireString(cmd, &scopes, "scopes", "any of submit,read,monitor (required)")
	cmd.Flags().StringVar(&out, "out", "", "file to write the token to")
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}
