package setupcmd

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

// walletBalanceProblem completes the warning about initial balances that belong to Ethereum wallets.
const walletBalanceProblem = "can be spent only on a chain with a bridge, because the account is an Ethereum wallet: " +
	"see bridge/README.md before you start the chain"

func newInitCmd(p *cmdutil.Program) *cobra.Command {
	var (
		opts                 provision.InitOptions
		fund                 fundFlags
		app                  string
		listeners, approvers string
		asJSON               bool
	)
	var root string
	var rootKeys []string
	cmd := &cobra.Command{
		Use:   "init --out DIR [--nodes N]",
		Short: "Generate the config files and keys for a new cluster",
		Long: "init generates all keys for a new cluster, and writes DIR/genesis.json and, for each node I,\n" +
			"DIR/nodeI/config.json and DIR/nodeI/keys. DIR must be empty or new. Move each node's directory and\n" +
			"genesis.json to its host, and store DIR/roots offline.\n\n" +
			"Without --hosts, all nodes run on 127.0.0.1, with their ports ten apart, and the chain starts with\n" +
			"them. With --hosts, each node uses two TCP ports on its own host: base-port for the other nodes,\n" +
			"and base-port+2 for the API.\n\n" +
			"On a network, the API requires TLS and a token, and the chain starts only when you run\n" +
			"`baton bootstrap`. Each node gets a certificate from a new CA. Clients need DIR/ca.pem, and one of\n" +
			"client.token, monitor.token and replica.token. Keep DIR/ca.key for `baton key cert`.\n\n" +
			"A chain that starts without a bridge can never have a bridge or wallet accounts. If you may need\n" +
			"them, follow bridge/README.md before you start the nodes.",
		Example: "  baton init --nodes 3 --out cluster --fund $(baton key new --out me.json)=1000000\n" +
			"  baton init --nodes 3 --out cluster --fund-file balances.csv --fund-decimals 2",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := errors.Join(p.RequireModule("--indexers", "index", opts.Indexers > 0),
				p.RequireModule("--submitters", "bridge", opts.Submitters > 0)); err != nil {
				return err
			}
			if cmd.Flags().Changed("nodes") && opts.Nodes < 1 {
				return fmt.Errorf("--nodes is %d: want at least 1", opts.Nodes)
			}
			if !cmd.Flags().Changed("nodes") && len(opts.Hosts) > 0 {
				opts.Nodes = len(opts.Hosts)
			}
			opts.ChainVersion = p.Apps[0].Version
			balances, summary, err := fund.read()
			if err != nil {
				return err
			}
			opts.Fund = balances
			if opts.Listeners, err = parseQuorum("--listeners", listeners); err != nil {
				return err
			}
			if opts.Approvers, err = parseQuorum("--approvers", approvers); err != nil {
				return err
			}
			if opts.Root, err = parseQuorum("--root", root); err != nil {
				return err
			}
			for _, text := range rootKeys {
				key, err := chain.ParsePublicKey(text)
				if err != nil {
					return fmt.Errorf("--root-key %.80q: %w", text, err)
				}
				opts.RootKeys = append(opts.RootKeys, key)
			}
			if opts.App, err = cmdutil.ReadAppSection(app); err != nil {
				return err
			}
			opts.Apps = p.Apps
			res, err := provision.Init(p.Program, opts)
			if err != nil {
				return fmt.Errorf("init: %w", err)
			}
			err = output.Result(cmd, asJSON, res, "wrote %s for chain %s\n", filepath.Join(res.Dir, "genesis.json"),
				res.ChainID)
			output.Remark(cmd, "%s%s", summary, formatStartSteps(p.Program, opts, res))
			return err
		},
	}
	f := cmd.Flags()
	f.IntVar(&opts.Nodes, "nodes", 3, "number of nodes")
	cmdutil.AddRequiredFlag(cmd, &opts.Out, "out", "directory to write, which must be empty or new (required)")
	f.StringVar(&opts.ChainID, "chain-id", "", "id of the chain (default: baton- and 8 random digits)")
	f.StringSliceVar(&opts.Hosts, "hosts", nil, "one address or host name for each node: a,b,c"+cmdutil.NATHelp)
	f.BoolVar(&opts.Insecure, "insecure", false,
		"with --hosts: use neither tokens nor TLS, so that anyone on the network can read and submit")
	f.IntVar(&opts.BasePort, "base-port", 7000, "first port")
	fund.add(cmd)
	cmdutil.AddAppFlag(cmd, &app)
	f.BoolVar(&opts.Systemd, "systemd", false,
		"with --hosts: lay out each nodeI for the packaged systemd unit, to be copied to /etc/baton on its host")
	f.StringVar(&listeners, "listeners", "", "K/N: create N listener keys with a quorum of K")
	f.StringVar(&approvers, "approvers", "", "K/N: create N approver keys with a quorum of K")
	f.StringVar(&root, "root", "", "K/N: require K of N root keys to replace a leaked processor key (default 1/1)")
	f.StringArrayVar(&rootKeys, "root-key", nil,
		"public key of a root key that was generated elsewhere; may be repeated")
	f.IntVar(&opts.Submitters, "submitters", 0, "number of bridge submitter keys to generate; see bridge deploy")
	f.IntVar(&opts.Replicas, "replicas", 0, "number of replicas, which serve the API but do not vote")
	f.IntVar(&opts.Indexers, "indexers", 0,
		"number of indexers, which store the transaction history in an SQL database")
	cmdutil.AddJSONFlag(cmd, &asJSON)
	return cmd
}

func parseQuorum(flag, text string) (provision.KofN, error) {
	if text == "" {
		return provision.KofN{}, nil
	}
	q, err := provision.ParseKofN(text)
	if err != nil {
		return q, fmt.Errorf("%s: %w", flag, err)
	}
	return q, nil
}

// formatStartSteps tells the operator how to start the new cluster.
func formatStartSteps(program config.Program, opts provision.InitOptions, res *provision.InitResult) string {
	var b strings.Builder
	if opts.Systemd {
		b.WriteString("to install these files and bootstrap the chain, follow operating/deploy.md in " +
			"/usr/share/doc/baton\n")
	} else {
		b.WriteString("start the nodes with:\n")
		for i, path := range res.Configs {
			fmt.Fprintf(&b, "  %s run --config %s    # %s\n", program, shellquote.Word(path), res.APIURLs[i])
		}
		if res.NeedsBootstrap {
			fmt.Fprintf(&b, "then create the chain, once, on the first node's machine:\n  %s bootstrap --config %s\n",
				program, shellquote.Word(res.Configs[0]))
		}
	}
	if res.CA != "" {
		fmt.Fprintf(&b, "clients need the CA and a token:\n  export SSL_CERT_FILE=%s %s=%s\n", shellquote.Word(res.CA),
			config.EnvName("token"), shellquote.Word(config.FilePrefix+filepath.Join(res.Dir, "client.token")))
	}
	if res.Roots != "" {
		fmt.Fprintf(&b, "move %s to a safe place offline: no node needs the root keys, but you will need them if the "+
			"processor key leaks\n", res.Roots)
	}
	return b.String()
}
