package main

import (
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cometbft/cometbft/libs/tempfile"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/cli/terminal/output"
)

// minMachines is the smallest cluster that "member remove" may leave behind. With a single machine there would be only
// one copy of the sign state.
const minMachines = 2

func memberCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "member", Short: "Add or remove machines", Args: cobra.NoArgs,
		Long: "Run these commands on every machine that stays in the cluster. They update the local config file\n" +
			"and, on the leader, also change the cluster's membership. Afterwards, restart the signers one\n" +
			"at a time.",
	}
	cmd.AddCommand(memberAddCommand(), memberRemoveCommand())
	return cmd
}

func memberRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "remove ID", Short: "Remove a machine from the cluster (run on every other machine)",
		Args: cobra.ExactArgs(1),
		RunE: withConfig(func(cmd *cobra.Command, cfg *config) error {
			id := cmd.Flags().Arg(0)
			peers := slices.DeleteFunc(slices.Clone(cfg.Peers), func(p settings.Peer) bool { return p.ID == id })
			var s statusResponse
			if err := callControl(cmd.Context(), cfg, "status", nil, &s); err != nil {
				return err
			}
			member := slices.ContainsFunc(s.Machines, func(m machineStatus) bool { return m.ID == id })
			switch {
			case id == cfg.ID:
				return fmt.Errorf("machine %s cannot remove itself: run the command on the other machines", id)
			case !member && len(peers) == len(cfg.Peers):
				return printLine(cmd, "nothing was changed: there is no machine %s", id)
			case len(peers) < minMachines:
				return fmt.Errorf("fewer than %d machines would remain: add a machine first", minMachines)
			}
			return changeMembers(cmd, cfg, memberRequest{ID: id, Remove: true}, peers)
		}),
	}
}

// newMember holds the arguments of the "member add" command.
type newMember struct {
	peer settings.Peer
	out  string
}

func memberAddCommand() *cobra.Command {
	var m newMember
	cmd := &cobra.Command{
		Use:   "add ID@HOST:PORT (--out DIR | --public-key HEX)",
		Short: "Add a machine (run with --out on one machine, then run the printed command on the others)",
		Args:  cobra.ExactArgs(1),
		RunE:  withConfig(m.add),
	}
	cmd.Flags().StringVar(&m.out, "out", "", "directory to create for the new machine's config and keys")
	cmd.Flags().StringVar(&m.peer.PublicKey, "public-key", "", "public key of the new machine, as printed by --out")
	cmd.MarkFlagsOneRequired("out", "public-key")
	cmd.MarkFlagsMutuallyExclusive("out", "public-key")
	return cmd
}

func (m *newMember) add(cmd *cobra.Command, cfg *config) error {
	id, addr, ok := strings.Cut(cmd.Flags().Arg(0), "@")
	if !ok {
		return fmt.Errorf("%q must be ID@HOST:PORT, such as d@10.0.0.4:7000", cmd.Flags().Arg(0))
	}
	m.peer.ID, m.peer.Addr = id, addr
	if cfg.nodeKey == nil || len(cfg.Peers) < minMachines {
		return errors.New("cannot add a machine to a single-machine cluster: export its chains, and import them into " +
			"a new cluster")
	}
	seed := randomKey()
	if m.out != "" {
		m.peer.PublicKey = publicKeyOf(seed)
	}
	peers := slices.Clone(cfg.Peers)
	if !slices.Contains(peers, m.peer) { // skip if an earlier run already added this machine
		if slices.ContainsFunc(peers, func(p settings.Peer) bool { return p.ID == id }) {
			return fmt.Errorf("machine %s already exists: run `baton-validator member remove` first", id)
		}
		peers = append(peers, m.peer)
	}
	request := memberRequest{ID: id}
	if m.out == "" {
		return changeMembers(cmd, cfg, request, peers)
	}
	files, err := m.generateFiles(cfg, seed, peers)
	if err != nil {
		return err
	}
	if err := os.Mkdir(m.out, 0o700); err != nil {
		return fmt.Errorf("--out must be a new directory: %w", err)
	}
	written, err := writeMachine(m.out, files)
	if err == nil {
		err = changeMembers(cmd, cfg, request, peers)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(m.out))
	}
	err = printLine(cmd, "public key: %s", m.peer.PublicKey)
	output.Remark(cmd, "on the other machines run: baton-validator member add %s --public-key %s\n%s"+
		"its node, sentries, rpc and metrics settings were copied from this machine: edit them if they should differ\n",
		shellquote.Word(fmt.Sprintf("%s@%s", id, m.peer.Addr)), m.peer.PublicKey, describeMachine(m.out, written))
	return err
}

// generateFiles returns the config and key files for the new machine. Its config is derived from this machine's config.
func (m *newMember) generateFiles(cfg *config, seed []byte, peers []settings.Peer) (map[string][]byte, error) {
	next, err := editConfig(cfg, peers)
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{nodeKeyFile: hexKeyLine(seed)}
	next.NodeKey = nodeKeyFile
	next.ID = m.peer.ID
	next.Listen = ""
	// A wildcard, which machines behind NAT use, is the only listen address that also works on another machine.
	if host, _, err := net.SplitHostPort(cfg.Listen); err == nil && (host == "" || net.ParseIP(host).IsUnspecified()) {
		_, port, _ := net.SplitHostPort(m.peer.Addr) // [writeMachine] reports an invalid address
		next.Listen = net.JoinHostPort(host, port)
	}
	for i, chain := range cfg.Chains {
		data, err := encodeKey(chain.key)
		if err != nil {
			return nil, err
		}
		name := filepath.Base(chain.Key)
		if other, taken := files[name]; taken && !slices.Equal(other, data) {
			name = fmt.Sprintf("%d_%s", i, name)
		}
		files[name] = data
		next.Chains[i].Key = name
	}
	files[configFile], err = next.encode()
	return files, err
}

// changeMembers applies a membership change to the cluster, if this machine is the leader, and then rewrites this
// machine's config file with the new peers.
func changeMembers(cmd *cobra.Command, cfg *config, r memberRequest, peers []settings.Peer) error {
	next, err := editConfig(cfg, peers)
	if err != nil {
		return err
	}
	text, err := next.encode()
	if err != nil {
		return err
	}
	if _, err := parseConfig(text, cfg.path); err != nil {
		return err
	}
	var response memberResponse
	if err := callControl(cmd.Context(), cfg, "member", r, &response); err != nil {
		return err
	}
	if err := tempfile.WriteFileAtomic(cfg.path, text, 0o600); err != nil {
		return err
	}
	pending := ""
	if response.Pending != "" {
		pending = fmt.Sprintf("; the change takes effect once you run the command on the leader, %s", response.Pending)
	}
	err = printLine(cmd, "%s now lists %d machines%s", cfg.path, len(peers), pending)
	output.Remark(cmd, "once all configs are updated, restart the signers one at a time\n")
	return err
}

// editConfig decodes the original config file again and replaces its peers. It updates election.expect, so that a new
// cluster forms only when all machines are present, and resets election.max_voters if it has become too low.
func editConfig(cfg *config, peers []settings.Peer) (*config, error) {
	next, err := decodeConfig(cfg.text)
	if err != nil {
		return nil, err
	}
	next.Peers = peers
	next.Election.Expect = len(peers)
	if next.Election.MaxVoters < len(peers) {
		next.Election.MaxVoters = 0
	}
	return next, nil
}

func publicKeyOf(seed []byte) string {
	return hex.EncodeToString(ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey))
}

func hexKeyLine(key []byte) []byte { return fmt.Appendf(nil, "%x\n", key) }
