package command

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/core"
)

func newConfigCheckCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		as    string
		local bool
	)
	cmd := &cobra.Command{
		Use: "check", Short: "Check a config file and the files that it names", Args: cobra.NoArgs,
		Long: "check validates a node's config like `baton run`, including environment variables, but starts\n" +
			"nothing. It reads the config, the genesis file and the key files, and checks their modes and\n" +
			"whether they fit together and to this program's application.\n\n" +
			"It gives the key files to the user of the service, as each start does. Then it tries the files and\n" +
			"directories as that user, and prints a drop-in if the sandbox of the unit forbids a path or a port.\n\n" +
			"It compares members, keys and timings with the other nodes that run, and fails for a difference\n" +
			"with which the node could not work. It warns of environment variables that override the file or\n" +
			"match no key, and of a listener beyond loopback without tokens or without TLS.",
		Example: "  baton config check",
		RunE: func(cmd *cobra.Command, _ []string) error {
			file := admin.config
			n, err := p.openNode(file)
			if err != nil {
				return err
			}
			_, err = p.genesisHash(n.Genesis) // the application reads its section
			if errors.Is(err, chain.ErrNoCode) && !n.Config.HasData() {
				err = fmt.Errorf("%w; so this node can only join others that run the chain", err)
			} else if errors.Is(err, chain.ErrNoCode) {
				err = nil
			}
			if err != nil {
				return fmt.Errorf("genesis %s: %w", n.Config.Paths().Genesis, err)
			}
			if _, err := p.checkAccess(cmd.Context(), file, n.Config, as); err != nil {
				return err
			}
			var others comparison
			if !local && !n.Config.Replica() {
				others = admin.compareWithCluster(cmd.Context(), n)
			}
			if err := errors.Join(others.fatal...); err != nil {
				return fmt.Errorf("%s does not fit the running cluster: %w", file, err)
			}
			result := struct {
				OK       bool           `json:"ok"`
				ChainID  string         `json:"chain_id"`
				Config   *config.Config `json:"config"`
				Warnings []string       `json:"warnings"`
				comparison
			}{true, n.Genesis.ChainID, n.Config, p.configWarnings(n), others}
			text := fmt.Sprintf("%s is good: %s of %d nodes, chain %s\n", file, n.Config.ID, len(n.Config.Peer.Peers),
				n.Genesis.ChainID)
			if n.Config.Replica() {
				text = fmt.Sprintf("%s is good: replica %s of chain %s\n", file, n.Config.ID, n.Genesis.ChainID)
			}
			if len(others.Compared) > 0 {
				text += "compared with " + strings.Join(others.Compared, ", ") + "\n"
			}
			return output.Result(cmd, admin.asJSON, result, "%s",
				p.withName(text+output.Lines("warning: ", slices.Concat(others.Differences, result.Warnings))))
		},
	}
	admin.add(cmd, p)
	addUser(cmd, &as)
	cmd.Flags().BoolVar(&local, "local", false, "do not ask the other nodes")
	return cmd
}

// configWarnings returns the settings of a node that are valid, and may not be what the operator wants.
func (p *Program) configWarnings(n *config.Node) []string {
	warnings := append([]string{}, n.AccessWarnings()...)
	for _, v := range p.Variables(n.Config) {
		warnings = append(warnings, v.String())
	}
	if c := n.Config; c.Keys.Passphrase != "" && !c.Replica() {
		for _, path := range []string{c.Paths().NodeKey, c.Paths().ProcessorKey} {
			if data, err := os.ReadFile(path); err == nil && !config.Encrypted(data) {
				warnings = append(warnings, "keys.passphrase is set, but "+path+" is not encrypted")
			}
		}
	}
	if b := n.Config.Backup; (b.To == "") != (b.Recipient == "") {
		warnings = append(warnings, "no backup is made without both backup.to and backup.recipient")
	} else if _, err := os.Stat(n.Config.Resolve(b.To)); err != nil && !settings.IsBucketURL(b.To) {
		warnings = append(warnings, "backup.to: "+err.Error())
	}
	for _, path := range n.Config.Files() {
		if s := n.Config.Service(); s.Unit != "" && below(path, s.CredentialsDir()) {
			warnings = append(warnings, fmt.Sprintf("%s is a copy from the start of the unit, which no reload renews: "+
				"put the file into %s", path, n.Config.Resolve("keys")))
		}
	}
	return warnings
}

func newConfigGetCmd(p *Program) *cobra.Command {
	var (
		file   string
		asJSON bool
	)
	cmd := &cobra.Command{
		Use: "get [KEY]", Short: "Print a setting, or all settings", Args: cobra.MaximumNArgs(1),
		Long: "get prints the value that the node would use at its next start: that of an environment variable,\n" +
			"of the file, or the default. A text has no quotes. Lists and sections are JSON.",
		Example: "  baton config get api.listen",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := p.Load(file)
			if err != nil {
				return err
			}
			if len(args) == 0 {
				return output.JSON(cmd, c)
			}
			value, err := c.Get(args[0])
			if err != nil {
				return p.explainKey(err)
			}
			var text string
			if asJSON || json.Unmarshal(value, &text) != nil {
				return output.JSON(cmd, value)
			}
			return output.Text(cmd, "%s\n", text)
		},
	}
	addConfig(cmd, &file)
	flagset.AddJSON(cmd, &asJSON)
	return cmd
}

func (p *Program) explainKey(err error) error {
	if errors.Is(err, config.ErrUnknownKey) {
		return fmt.Errorf("%w: `%s config get` prints all keys; a list and the section app are one value", err, p.Name)
	}
	return err
}

func newConfigSetCmd(p *Program) *cobra.Command {
	var file string
	var force bool
	cmd := &cobra.Command{
		Use: "set KEY VALUE [KEY VALUE]...", Short: "Change settings in a config file",
		Long: "set changes all the keys or none. It refuses a result that is not valid, or with which the node\n" +
			"could not start or would miss its data. Texts and durations need no quotes, a list of texts may be\n" +
			"separated by commas, and all other values are JSON.",
		Example: "  baton config set retention.blocks 100000 retention.receipts 168h",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args)%2 != 0 {
				return errors.New("want a key and its value, such as log.level debug, or several such pairs")
			}
			var next *config.Config
			old, _ := p.Load(file) // nil for a file that is to be corrected
			if err := p.Edit(file, func(c *config.Config) (err error) {
				for pair := range slices.Chunk(args, 2) {
					err = errors.Join(err, c.Set(pair[0], pair[1]))
				}
				return p.explainKey(err)
			}, func(c *config.Config) error {
				if next = c; force {
					return nil
				}
				return p.checkChange(cmd.Context(), file, old, c)
			}); err != nil {
				return fmt.Errorf("%s is not changed: %w", file, err)
			}
			var warnings []string
			for _, v := range p.Variables(next) {
				if v.Key != "" && slices.Contains(args, v.Key) {
					warnings = append(warnings, v.String())
				}
			}
			return output.Text(cmd, "%s is changed; a running node reads it at `%s reload`\n%s", file, p.Name,
				output.Lines("warning: ", warnings))
		},
	}
	addConfig(cmd, &file)
	cmd.Flags().BoolVar(&force, "force", false, "check only the values, because the machine is not prepared yet")
	return cmd
}

// checkChange returns an error if the node could not start with the config next, or would leave its files behind. old
// may be nil.
func (p *Program) checkChange(ctx context.Context, file string, old, next *config.Config) error {
	if _, err := p.openFiles(file, next); err != nil {
		return err
	}
	var errs []error
	if next.Service().Unit != "" { // other files may be for another machine
		_, err := p.checkAccess(ctx, file, next, "")
		errs = append(errs, err)
	}
	hasState := func(c *config.Config) bool {
		files, _ := filepath.Glob(filepath.Join(c.Paths().StateDir, old.ID+".*"))
		return len(files) > 0
	}
	if old != nil && old.HasData() && !next.HasData() {
		errs = append(errs, fmt.Errorf("the data is in %s: stop the node, and move it first", old.Paths().DataDir))
	}
	if old != nil && hasState(old) && !hasState(next) {
		errs = append(errs, fmt.Errorf("the node needs its files %s/%s.*: stop it, and move them first",
			old.Paths().StateDir, old.ID))
	}
	return errors.Join(errs...)
}

// openNode loads a config with its files and validates all of them. If the node has no chain yet, the processor key
// must match the genesis file, and the program needs the code for the chain's first version or other nodes that have
// block 0.
func (p *Program) openNode(file string) (*config.Node, error) {
	n, err := p.Open(file)
	if err != nil {
		return nil, err
	}
	empty := !n.Config.HasData()
	if _, err := p.executor(n.Genesis); err != nil &&
		(!errors.Is(err, chain.ErrNoCode) || empty && len(n.Config.Peer.Peers) < 2) {
		return nil, fmt.Errorf("genesis %s: %w", n.Config.Paths().Genesis, err)
	}
	if !n.Config.Replica() && empty {
		return n, n.CheckProcessorKey()
	}
	return n, nil
}

func newDocsManCmd(p *Program) *cobra.Command {
	var out string
	cmd := &cobra.Command{
		Use: "man --out DIR", Short: "Write the manual pages", Args: cobra.NoArgs,
		Long: "man writes one page for each command. SOURCE_DATE_EPOCH sets their date.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			head := &doc.GenManHeader{
				Section: "1", Source: p.Name + " " + p.version,
				Manual: p.Name,
			}
			if text := os.Getenv("SOURCE_DATE_EPOCH"); text != "" {
				seconds, err := strconv.ParseInt(text, 10, 64)
				if err != nil {
					return fmt.Errorf("SOURCE_DATE_EPOCH is %q: want seconds", text)
				}
				date := time.Unix(seconds, 0).UTC()
				head.Date = &date
			}
			root := cmd.Root()
			root.DisableAutoGenTag = true
			return doc.GenManTree(root, head, out)
		},
	}
	flagset.RequireString(cmd, &out, "out", "directory to write (required)")
	return cmd
}

// nodeConfig returns the node's settings from its files, which are valid. They have no logger.
func nodeConfig(files *config.Node) node.Config {
	c, paths := files.Config, files.Config.Paths()
	cfg := node.DefaultConfig()
	cfg.ID = c.ID
	cfg.DataDir = paths.DataDir
	cfg.StateDir = paths.StateDir
	cfg.Genesis = files.Genesis
	cfg.ProcessorKey = files.ProcessorKey
	cfg.ProcessorKeyFrom = files.ProcessorKeyFrom
	cfg.UpgradeTo = c.Upgrade.To
	cfg.LeadLast = c.Lead == config.LeadLast
	cfg.AppSection, cfg.AppKey = json.RawMessage(c.App), files.AppKey
	cfg.Sections = c.Sections()
	cfg.API.Certificate = files.TLS
	cfg.API.ValidTokens = files.Tokens
	cfg.Token = files.Token

	r := &cfg.Raftify
	r.ID = core.NodeID(c.ID)
	r.Peers = c.GossipPeers()
	r.BindAddr = c.Raftify.BindAddr
	r.BindPort = c.Raftify.BindPort
	r.AdvertiseAddr = c.Raftify.AdvertiseAddr
	r.MaxNodes, r.Expect = c.Raftify.MaxNodes, c.Raftify.Expect
	if len(files.GossipKeys) > 0 {
		r.Encrypt, r.EncryptAlso = files.GossipKeys[0], files.GossipKeys[1:]
	}
	r.Performance = c.Raftify.Performance
	r.DemoteAfter = c.Raftify.KickAfter.Std()
	r.LogLevel = c.Raftify.LogLevel
	timing := c.RaftTiming()
	r.Timing = &timing

	cfg.Peer.ID = c.ID
	cfg.Peer.Listen = c.Peer.Listen
	cfg.Peer.Key = files.NodeKey
	cfg.Peer.QueueFrames = c.Limits.PeerQueue
	for _, p := range c.Peer.Peers {
		key, _ := config.ParsePublicKey(p.PublicKey)
		if p.ID == c.ID && c.Peer.Advertise != "" {
			p.Addr = c.Peer.Advertise
		}
		cfg.Peer.Peers = append(cfg.Peer.Peers, node.Peer{ID: p.ID, Addr: p.Addr, PublicKey: key})
	}
	return cfg
}
