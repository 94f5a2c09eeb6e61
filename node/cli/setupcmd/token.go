package setupcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/cli/terminal/typedflags"
)

func newTokenIssueCmd() *cobra.Command {
	var (
		name, scopes, out string
		asJSON            bool
	)
	cmd := &cobra.Command{
		Use:   "issue --name NAME --scopes LIST [--out FILE]",
		Short: "Create a token for the API", Args: cobra.NoArgs,
		Long: "issue generates a bearer token and prints a line for the token file, which stores only the token's\n" +
			"hash. With --out, it writes the token to a new file with mode 0600; otherwise it prints the token\n" +
			"too. Add the line to the token file on each node, and reload the node. To revoke the token, remove\n" +
			"the line. The config key api.auth names the token file.\n\n" +
			"The submit scope allows sending transactions, read allows reading all blocks and accounts, and\n" +
			"monitor allows reading metrics and member status. `baton tx` needs submit and read, and a replica\n" +
			"needs all three.",
		Example: "  baton token issue --name shop --scopes submit,read --out shop.token >> /etc/baton/tokens",
		RunE: func(cmd *cobra.Command, _ []string) error {
			scope, err := settings.ParseScope(strings.Join(typedflags.Split(scopes), ","))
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
			if err := cmdutil.CreateSecretFile(out, []byte(secret+"\n")); err != nil {
				return err
			}
			return output.Result(cmd, asJSON, result, "%s\n", token)
		},
	}
	cmdutil.AddRequiredFlag(cmd, &name, "name", "name of the client (required)")
	cmdutil.AddRequiredFlag(cmd, &scopes, "scopes", "any of submit,read,monitor (required)")
	cmd.Flags().StringVar(&out, "out", "", "file to write the token to")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}
