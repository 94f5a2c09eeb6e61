package clientcmd

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/server/schema"
)

func newClientTypeScriptCmd(p *cmdutil.Program) *cobra.Command {
	var out, genesis, hash, version string
	cmd := &cobra.Command{
		Use: "typescript --out DIR [--genesis FILE]", Short: "Generate a typed client for browsers and Node.js",
		Args: cobra.NoArgs,
		Long: "typescript generates DIR/index.ts, with types for the application's messages, queries and events.\n" +
			"Its connect function returns a client that verifies the nodes' responses. With --genesis, the\n" +
			"client accepts only that chain. Without it, the client trusts the chain identity that two nodes\n" +
			"report.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			i := slices.IndexFunc(p.Apps, func(a chain.App) bool { return version == "" || a.Version == version })
			if i < 0 {
				return fmt.Errorf("--version is %q: this binary does not contain that version", version)
			}
			trust, err := clientTrust(p, genesis, hash)
			if err != nil {
				return err
			}
			text, err := schema.TypeScript(statemachine.Describe(p.Apps[i], p.Modules...), trust)
			if err != nil {
				return err
			}
			file := filepath.Join(out, "index.ts")
			if old, err := os.ReadFile(file); err == nil && !strings.HasPrefix(string(old), "// Code generated ") {
				return fmt.Errorf("%s is not a generated file: use another directory", file)
			}
			if err := os.MkdirAll(out, 0o755); err != nil {
				return err
			}
			if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
				return err
			}
			return output.Text(cmd, "wrote %s, which imports the package @baton-ha/client\n", file)
		},
	}
	cmdutil.AddRequiredFlag(cmd, &out, "out", "directory to write (required)")
	cmd.Flags().StringVar(&genesis, "genesis", "", "genesis.json of the chain")
	cmdutil.AddGenesisHashFlag(cmd, &hash)
	cmd.Flags().StringVar(&version, "version", "", "application version (default: the latest)")
	return cmd
}

// clientTrust returns the chain identity and keys to embed in a generated client, based on --genesis and
// --genesis-hash. It returns nil if no genesis file is given.
func clientTrust(p *cmdutil.Program, genesis, hash string) (*schema.Trust, error) {
	g, err := p.OpenGenesis(genesis, "")
	switch {
	case err != nil:
		return nil, fmt.Errorf("--genesis: %w", err)
	case g == nil && hash != "":
		return nil, errors.New("--genesis-hash requires --genesis")
	case g == nil:
		return nil, nil
	}
	zero, err := p.ResolveGenesisHash(g, hash)
	return schema.NewTrust(g, zero), err
}
