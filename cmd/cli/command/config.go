package command

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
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
	"github.com/baton-ha/baton/raftify/core"
)

func newConfigCheckCmd(p *Program) *cobra.Command {
	var (
		admin adminFlags
		as    string
		local bool
	)
	cmd := &cobra.Command{
		Use: "check --config FILE", Short: "Check a config file and the files that it names", Args: cobra.NoArgs,
		Long: "check validates a node's config like `baton run`, including environment variables, but starts\n" +
			"nothing. It reads the config, the genesis file and the key files, and checks their modes and\n" +
			"whether they fit together and to this program's application.\n\n" +
			"It then tries the files and directories as the user of the service, and compares members, keys and\n" +
			"timings with the other nodes that run. It prints the differences, and fails for those with which\n" +
			"the node could not work. It warns of a listener beyond loopback without tokens or without TLS.",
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
			if _, err := p.checkAccess(file, n.Config, as); err != nil {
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
			}{true, n.Genesis.ChainID, n.Config, append([]string{}, n.AccessWarnings()...), others}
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

func newDocsConfigCmd(p *Program) *cobra.Command {
	return &cobra.Command{
		Use: "config", Short: "Print a config.json with all keys and their defaults", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c := config.DefaultConfig()
			c.ID = "node1"
			c.GenesisFile = "genesis.json"
			c.StateDir = p.StateDir()
			c.DataDir = filepath.Join(p.StateDir(), "data")
			c.Raftify.MaxNodes = 3
			c.Raftify.Expect = 3
			c.Raftify.Encrypt = "file:keys/gossip.key"
			for i := range 3 {
				host := "10.0.0." + strconv.Itoa(i+1)
				c.Raftify.PeerList = append(c.Raftify.PeerList, net.JoinHostPort(host, "7000"))
				c.Peer.Peers = append(c.Peer.Peers, config.Peer{
					ID: "node" + strconv.Itoa(i+1), Addr: net.JoinHostPort(host, "7001"),
					PublicKey: strings.Repeat(strconv.Itoa(i+1), 64),
				})
			}
			c.Raftify.BindAddr = "10.0.0.1"
			c.Peer.Listen = "10.0.0.1:7001"
			c.API.Listen = "10.0.0.1:7002"
			if err := c.Validate(); err != nil {
				return err
			}
			data, err := json.MarshalIndent(c, "", "  ")
			if err != nil {
				return err
			}
			return output.Text(cmd, "%s\n", data)
		},
	}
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
