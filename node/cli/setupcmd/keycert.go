package setupcmd

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

func newKeyCertCmd() *cobra.Command {
	var (
		caDir, out    string
		hosts         []string
		check, asJSON bool
	)
	cmd := &cobra.Command{
		Use: "cert --ca DIR --host HOST --out DIR", Short: "Issue or renew the TLS certificate of a node",
		Args: cobra.NoArgs,
		Long: "cert issues a certificate that is valid for a year, with the CA that `baton init` or `baton key ca`\n" +
			"has created. It writes cert.pem, keys/key.pem and a copy of ca.pem to the directory --out, replacing\n" +
			"only those files. Copy them to /etc/baton on the node's machine, and run `baton reload` there.",
		Example: "  baton key cert --ca cluster --host 10.0.0.4 --out node4",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(hosts) == 0 {
				return errors.New("--host is empty: specify the address at which clients reach the node")
			}
			ca, err := provision.OpenCA(caDir)
			if err != nil {
				return fmt.Errorf("--ca: %w; specify the directory that contains ca.pem and ca.key", err)
			}
			action := ca.WriteCertificate
			if check {
				action = ca.CheckCertificate
			}
			expires, err := action(out, hosts)
			if err != nil {
				return err
			}
			return output.Result(cmd, asJSON, map[string]any{"dir": out, "expires": expires},
				"the certificate in %s is valid until %s\n", out, expires.Format(time.DateOnly))
		},
	}
	cmdutil.AddRequiredFlag(cmd, &caDir, "ca", "directory that contains ca.pem and ca.key (required)")
	cmd.Flags().StringSliceVar(&hosts, "host", nil,
		"addresses or host names at which clients reach the node: a[,b] (required)")
	cmdutil.AddRequiredFlag(cmd, &out, "out", "the node's directory, which is created if necessary (required)")
	cmd.Flags().BoolVar(&check, "check", false,
		"write nothing, and fail unless the certificate in --out is from this CA and valid for 90 more days")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

func newKeyCACmd() *cobra.Command {
	var (
		out    string
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "ca --out DIR", Short: "Create a private CA for the nodes' TLS certificates", Args: cobra.NoArgs,
		Long: "ca writes DIR/ca.pem, which clients must trust, and DIR/ca.key, with which `baton key cert` issues\n" +
			"certificates. The CA is valid for ten years. `baton init` already creates a CA, so you need this\n" +
			"command only to replace that CA, or to protect an open cluster.",
		Example: "  baton key ca --out next",
		RunE: func(cmd *cobra.Command, _ []string) error {
			ca, err := provision.NewCA(out)
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("%s already contains a CA: choose another directory", out)
			}
			if err != nil {
				return err
			}
			return output.Result(cmd, asJSON, map[string]string{"ca": ca.Path()}, "wrote %s\n", ca.Path())
		},
	}
	cmdutil.AddRequiredFlag(cmd, &out, "out", "directory to write, which is created if necessary (required)")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}
