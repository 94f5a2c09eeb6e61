package cli

import (
	"encoding/json"
	"net"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
)

func newDocsConfigCmd(p *program) *cobra.Command {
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
			return printf(cmd, "%s\n", data)
		},
	}
}
