package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/raftify/pkg/duration"
	"github.com/baton-ha/baton/raftify/pkg/textfile"
)

// Names of the files in a machine's config directory. baton-validator.service refers to the same names.
const (
	configFile       = "config.json"
	nodeKeyFile      = "node.key"
	validatorKeyFile = "priv_validator_key.json"
)

// defaultNode is the address of a machine's CometBFT node if no --node flag applies to that machine.
const defaultNode = "tcp://127.0.0.1:26659"

// initOptions holds the flags of the init command, which describe the machines of a new cluster.
type initOptions struct {
	hosts     []string
	port      uint16
	roundTrip time.Duration
	chainID   string
	nodes     []string
	rpc       []string
	keyPath   string
	out       string
}

func initCommand() *cobra.Command {
	var s initOptions
	cmd := &cobra.Command{
		Use:   "init --hosts IP,IP,IP --chain-id ID --key priv_validator_key.json --out DIR",
		Short: "Generate the configs and keys for all machines of a new cluster",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			address, steps, err := s.write()
			if err != nil {
				return err
			}
			err = printLine(cmd, "validator address: %s", address)
			output.Remark(cmd, "%sthen delete %s, because it contains the validator key\n", steps, s.out)
			return err
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&s.hosts, "hosts", nil, "IP addresses of the three or five machines, which are named a, b, c "+
		"and so on")
	f.Uint16Var(&s.port, "port", 7000, "TCP port for traffic between the machines")
	f.Var(duration.Flag(&s.roundTrip, 0), "round-trip", "longest ping time between any two machines, used to choose "+
		"election.timeout")
	f.StringVar(&s.chainID, "chain-id", "", "ID of the chain to sign for")
	f.StringArrayVar(&s.nodes, "node", nil, "privval address of a node as [MACHINE=]ADDRESS; applies to all machines "+
		"if MACHINE is omitted; may be repeated (default "+defaultNode+")")
	f.StringArrayVar(&s.rpc, "rpc", []string{"http://127.0.0.1:26657"}, "RPC URL of a node from which to watch the "+
		"chain; may be repeated")
	f.StringVar(&s.keyPath, "key", "", "the validator's priv_validator_key.json, or a tmkms softsign Ed25519 key file")
	f.StringVar(&s.out, "out", "", "directory to create for the generated files")
	for _, name := range []string{"hosts", "chain-id", "key", "out"} {
		cobra.CheckErr(cmd.MarkFlagRequired(name))
	}
	return cmd
}

func machineID(i int) string { return string(rune('a' + i)) }

// write creates the output directory with one subdirectory per machine, and returns the validator's address and
// installation instructions for the operator. If it fails, it removes everything that it created.
func (o *initOptions) write() (address, steps string, err error) {
	machines, err := o.generateFiles()
	if err != nil {
		return "", "", err
	}
	if err := os.Mkdir(o.out, 0o700); err != nil {
		return "", "", fmt.Errorf("--out must be a new directory: %w", err)
	}
	var text strings.Builder
	for i, files := range machines {
		dir := filepath.Join(o.out, machineID(i))
		written, err := writeMachine(dir, files)
		if err != nil {
			return "", "", errors.Join(err, os.RemoveAll(o.out))
		}
		if i == 0 {
			address = written.Chains[0].key.PubKey().Address().String()
		}
		text.WriteString(describeMachine(dir, written))
	}
	return address, text.String(), nil
}

// writeMachine writes one machine's files to dir, and then validates them by loading the config as the signer would at
// startup.
func writeMachine(dir string, files map[string][]byte) (*config, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			return nil, err
		}
	}
	return loadConfig(filepath.Join(dir, configFile))
}

// describeMachine returns instructions that tell the operator where to copy a machine's files and how to configure its
// CometBFT nodes.
func describeMachine(dir string, c *config) string {
	var b strings.Builder
	fmt.Fprintf(&b, "copy the files in %s to /etc/baton-validator on machine %s\n", dir, c.ID)
	for _, chain := range c.Chains {
		for _, n := range chain.nodes {
			listen, _ := n.listenAddress(c.nodeKey) // loadConfig has already validated the key
			fmt.Fprintf(&b, "  configure its node with priv_validator_laddr = %q\n", listen)
		}
	}
	return b.String()
}

// generateFiles generates the config and keys of every machine. It returns one map per machine, from file name to
// contents.
func (o *initOptions) generateFiles() ([]map[string][]byte, error) {
	if n := len(o.hosts); n != 3 && n != 5 {
		return nil, fmt.Errorf("--hosts lists %d addresses: must be 3 or 5", n)
	}
	validatorKey, err := readValidatorKey(o.keyPath)
	if err != nil {
		return nil, fmt.Errorf("--key: %w", err)
	}
	c := config{
		NodeKey: nodeKeyFile, Election: defaultElection(), DataDir: "/var/lib/baton-validator",
		Metrics: "127.0.0.1:9464",
	}
	c.Election.Timeout = settings.Duration(timeoutForRTT(o.roundTrip))
	// Write expect although it equals the default. Signers bootstrap without a permission file, so two groups whose
	// peers were shortened by hand could otherwise each form a cluster (R26).
	c.Election.Expect = len(o.hosts)
	var machines []map[string][]byte
	for i, host := range o.hosts {
		ip, err := netip.ParseAddr(host)
		if err != nil {
			return nil, fmt.Errorf("--hosts: %q is not an IP address", host)
		}
		seed := randomKey()
		c.Peers = append(c.Peers, settings.Peer{
			ID: machineID(i), Addr: netip.AddrPortFrom(ip, o.port).String(), PublicKey: publicKeyOf(seed),
		})
		machines = append(machines, map[string][]byte{nodeKeyFile: hexKeyLine(seed), validatorKeyFile: validatorKey})
	}
	nodes, err := o.nodesByMachine()
	if err != nil {
		return nil, err
	}
	for i, files := range machines {
		c.ID = machineID(i)
		c.Chains = []chainConfig{
			{ID: o.chainID, Node: nodes[i][0], Sentries: nodes[i][1:], RPC: o.rpc, Key: validatorKeyFile},
		}
		if files[configFile], err = c.encode(); err != nil {
			return nil, err
		}
	}
	return machines, nil
}

// nodesByMachine returns each machine's CometBFT node addresses according to the --node flags. A machine without any
// gets defaultNode.
func (o *initOptions) nodesByMachine() ([][]string, error) {
	nodes := make([][]string, len(o.hosts))
	for _, flag := range o.nodes {
		id, addr, ok := strings.Cut(flag, "=")
		if !ok {
			addr = flag
		}
		found := false
		for i := range nodes {
			if !ok || id == machineID(i) {
				nodes[i] = append(nodes[i], addr)
				found = true
			}
		}
		if !found {
			return nil, fmt.Errorf("--node %s: there is no machine %q", flag, id)
		}
	}
	for i := range nodes {
		if len(nodes[i]) == 0 {
			nodes[i] = []string{defaultNode}
		}
	}
	return nodes, nil
}

// readValidatorKey reads the validator key at path and returns it in the format of priv_validator_key.json. It also
// accepts a base64-encoded Ed25519 seed, which is how tmkms stores keys.
func readValidatorKey(path string) ([]byte, error) {
	data, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	if seed, err := base64.StdEncoding.DecodeString(strings.TrimSpace(string(data))); err == nil &&
		len(seed) == ed25519.SeedSize {
		return encodeKey(cmted25519.PrivKey(ed25519.NewKeyFromSeed(seed)))
	}
	_, err = loadKey(path)
	return data, err
}

func randomKey() []byte {
	key := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(key) // crypto/rand.Read never fails
	return key
}
