package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
)

// The files of a machine. The unit has the same names.
const (
	configFile       = "config.json"
	gossipKeyFile    = "gossip.key"
	nodeKeyFile      = "node.key"
	validatorKeyFile = "priv_validator_key.json"
)

// setup describes the machines of a new cluster.
type setup struct {
	hosts   []string
	port    uint16
	chainID string
	keyPath string
	out     string
}

func initCommand() *cobra.Command {
	var s setup
	cmd := &cobra.Command{
		Use:   "init --hosts IP,IP,IP --chain-id ID --key priv_validator_key.json --out DIR",
		Short: "write the config and the keys of all machines",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := s.write(); err != nil {
				return err
			}
			var b strings.Builder
			for i, host := range s.hosts {
				fmt.Fprintf(&b, "copy the files of %s to /etc/baton-validator on %s\n", s.folder(i), host)
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "%sthen delete %s: it has the validator's key\n", &b, s.out)
			return err
		},
	}
	cmd.Flags().StringSliceVar(&s.hosts, "hosts", nil, "IP addresses of the three or five machines")
	cmd.Flags().Uint16Var(&s.port, "port", 7000, "port between the machines, TCP and UDP")
	cmd.Flags().StringVar(&s.chainID, "chain-id", "", "id of the chain")
	cmd.Flags().StringVar(&s.keyPath, "key", "", "priv_validator_key.json of the validator")
	cmd.Flags().StringVar(&s.out, "out", "", "new folder for the files")
	for _, name := range []string{"hosts", "chain-id", "key", "out"} {
		cobra.CheckErr(cmd.MarkFlagRequired(name))
	}
	return cmd
}

func machineID(i int) string { return string(rune('a' + i)) }

func (s *setup) folder(i int) string { return filepath.Join(s.out, machineID(i)) }

// write makes the folder with a subfolder for each machine. After an error it leaves nothing behind.
func (s *setup) write() error {
	machines, err := s.files()
	if err != nil {
		return err
	}
	if err := os.Mkdir(s.out, 0o700); err != nil {
		return fmt.Errorf("--out must be a new folder: %w", err)
	}
	for i, files := range machines {
		if err := writeMachine(s.folder(i), files); err != nil {
			return errors.Join(err, os.RemoveAll(s.out))
		}
	}
	return nil
}

// writeMachine writes the files of a machine, and checks them as a start of its signer would.
func writeMachine(dir string, files map[string][]byte) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for name, data := range files {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			return err
		}
	}
	_, err := loadConfig(filepath.Join(dir, configFile))
	return err
}

// files returns the files of each machine by name.
func (s *setup) files() ([]map[string][]byte, error) {
	if n := len(s.hosts); n != 3 && n != 5 {
		return nil, fmt.Errorf("--hosts has %d addresses: must have 3 or 5", n)
	}
	validatorKey, err := os.ReadFile(s.keyPath)
	if err != nil {
		return nil, fmt.Errorf("--key: %w", err)
	}
	c := config{
		NodeKey: nodeKeyFile, PeerKeys: map[string]string{}, DataDir: "/var/lib/baton-validator",
		Metrics: "127.0.0.1:9464",
		Chains:  []chainConfig{{ID: s.chainID, Node: "tcp://127.0.0.1:26659", Key: validatorKeyFile}},
	}
	gossipKey := randomKey()
	var peers []string
	var machines []map[string][]byte
	for i, host := range s.hosts {
		ip, err := netip.ParseAddr(host)
		if err != nil {
			return nil, fmt.Errorf("--hosts: %q is no IP address", host)
		}
		peers = append(peers, fmt.Sprintf("%s@%v", machineID(i), netip.AddrPortFrom(ip, s.port)))
		seed := randomKey()
		c.PeerKeys[machineID(i)] = hex.EncodeToString(ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey))
		machines = append(machines, map[string][]byte{
			gossipKeyFile:    fmt.Appendf(nil, "%x\n", gossipKey),
			nodeKeyFile:      fmt.Appendf(nil, "%x\n", seed),
			validatorKeyFile: validatorKey,
		})
	}
	for i, files := range machines {
		c.Raftify, err = json.Marshal(map[string]any{
			"id": machineID(i), "max_nodes": len(peers), "expect": len(peers), "encrypt": "file:" + gossipKeyFile,
			"bind_addr": s.hosts[i], "bind_port": s.port, "peer_list": peers,
		})
		if err != nil {
			return nil, err
		}
		text, err := json.MarshalIndent(c, "", "  ")
		if err != nil {
			return nil, err
		}
		files[configFile] = append(text, '\n')
	}
	return machines, nil
}

func randomKey() []byte {
	key := make([]byte, ed25519.SeedSize)
	_, _ = rand.Read(key) // it never fails
	return key
}
