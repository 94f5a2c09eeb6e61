package main

import (
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cometbft/cometbft/libs/tempfile"
	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/raftify/core"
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
			name := cmd.Flags().Arg(0)
			id := core.NodeID(name)
			peers := slices.DeleteFunc(slices.Clone(cfg.raftify.Peers), func(p core.Peer) bool { return p.ID == id })
			var s statusResponse
			if err := callControl(cmd.Context(), cfg, "status", nil, &s); err != nil {
				return err
			}
			member := slices.ContainsFunc(s.Machines, func(m machineStatus) bool { return m.ID == name })
			switch {
			case id == cfg.raftify.ID:
				return fmt.Errorf("machine %s cannot remove itself: run the command on the other machines", id)
			case !member && len(peers) == len(cfg.raftify.Peers):
				return printLine(cmd, "nothing was changed: there is no machine %s", id)
			case len(peers) < minMachines:
				return fmt.Errorf("fewer than %d machines would remain: add a machine first", minMachines)
			}
			keys := maps.Clone(cfg.PeerKeys)
			delete(keys, name)
			return changeMembers(cmd, cfg, memberRequest{ID: name, Remove: true}, peers, keys)
		}),
	}
}

// newMember holds the arguments of the "member add" command.
type newMember struct {
	peer      core.Peer
	publicKey string
	out       string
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
	cmd.Flags().StringVar(&m.publicKey, "public-key", "", "public key of the new machine, as printed by --out")
	cmd.MarkFlagsOneRequired("out", "public-key")
	cmd.MarkFlagsMutuallyExclusive("out", "public-key")
	return cmd
}

func (m *newMember) add(cmd *cobra.Command, cfg *config) error {
	id, addr, ok := strings.Cut(cmd.Flags().Arg(0), "@")
	if !ok {
		return fmt.Errorf("%q must be ID@HOST:PORT, such as d@10.0.0.4:7000", cmd.Flags().Arg(0))
	}
	m.peer = core.Peer{ID: core.NodeID(id), Addr: addr}
	if cfg.nodeKey == nil || len(cfg.raftify.Peers) < minMachines {
		return errors.New("cannot add a machine to a single-machine cluster: export its chains, and import them into " +
			"a new cluster")
	}
	seed := randomKey()
	if m.out != "" {
		m.publicKey = publicKeyOf(seed)
	}
	peers, keys := slices.Clone(cfg.raftify.Peers), maps.Clone(cfg.PeerKeys)
	if !slices.Contains(peers, m.peer) || keys[id] != m.publicKey { // skip if an earlier run already added this machine
		if _, taken := keys[id]; taken {
			return fmt.Errorf("machine %s already exists: run `baton-validator member remove` first", id)
		}
		peers = append(peers, m.peer)
		keys[id] = m.publicKey
	}
	request := memberRequest{ID: id}
	if m.out == "" {
		return changeMembers(cmd, cfg, request, peers, keys)
	}
	files, err := m.generateFiles(cfg, seed, peers, keys)
	if err != nil {
		return err
	}
	if err := os.Mkdir(m.out, 0o700); err != nil {
		return fmt.Errorf("--out must be a new directory: %w", err)
	}
	written, err := writeMachine(m.out, files)
	if err == nil {
		err = changeMembers(cmd, cfg, request, peers, keys)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(m.out))
	}
	return printLine(cmd, "on the other machines run: baton-validator member add %s --public-key %s\n"+
		"%sits node, sentries, rpc and metrics settings were copied from this machine: edit them if they should differ",
		shellquote.Word(fmt.Sprintf("%s@%s", id, m.peer.Addr)), m.publicKey, describeMachine(m.out, written))
}

// generateFiles returns the config and key files for the new machine. Its config is derived from this machine's config.
func (m *newMember) generateFiles(
	cfg *config, seed []byte, peers []core.Peer, keys map[string]string,
) (map[string][]byte, error) {
	next, election, err := editConfig(cfg, peers, keys)
	if err != nil {
		return nil, err
	}
	files := map[string][]byte{nodeKeyFile: hexKeyLine(seed)}
	next.NodeKey = nodeKeyFile
	election["id"] = m.peer.ID
	_, bound := election["bind_addr"]
	for _, own := range []string{"bind_addr", "bind_port", "advertise_addr"} {
		delete(election, own)
	}
	if own, err := netip.ParseAddrPort(m.peer.Addr); err == nil && bound {
		election["bind_addr"] = own.Addr()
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
	files[configFile], err = encodeConfig(next, election)
	return files, err
}

// changeMembers applies a membership change to the cluster, if this machine is the leader, and then rewrites this
// machine's config file with the new peers and keys.
func changeMembers(cmd *cobra.Command, cfg *config, r memberRequest, peers []core.Peer, keys map[string]string) error {
	next, election, err := editConfig(cfg, peers, keys)
	if err != nil {
		return err
	}
	text, err := encodeConfig(next, election)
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
	return printLine(cmd, "%s now lists %d machines%s\nonce all configs are updated, restart the signers one at a time",
		cfg.path, len(peers), pending)
}

// editConfig parses the original config file again and replaces its peers and peer keys. The raftify section is
// returned separately as election, so that callers can modify it before they call encodeConfig.
func editConfig(cfg *config, peers []core.Peer, keys map[string]string) (next config, election map[string]any,
	err error,
) {
	if err := errors.Join(json.Unmarshal(cfg.text, &next), json.Unmarshal(cfg.Raftify, &election)); err != nil {
		return next, nil, err
	}
	delete(election, "encrypt") // it is ignored, so do not copy a pasted key to other machines
	next.PeerKeys = keys
	setPeers(election, peers)
	return next, election, nil
}

// setPeers stores the peer list in the raftify section of a config. It sets expect to the number of peers, so that a
// new cluster forms only when all machines are present.
func setPeers(election map[string]any, peers []core.Peer) {
	var list []string
	for _, p := range peers {
		list = append(list, fmt.Sprintf("%s@%s", p.ID, p.Addr))
	}
	election["peer_list"] = list
	election["max_nodes"] = len(peers)
	election["expect"] = len(peers)
}

func encodeConfig(c config, election map[string]any) (text []byte, err error) {
	if c.Raftify, err = json.Marshal(election); err != nil {
		return nil, err
	}
	text, err = json.MarshalIndent(c, "", "  ")
	return append(text, '\n'), err
}

func publicKeyOf(seed []byte) string {
	return hex.EncodeToString(ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey))
}

func hexKeyLine(key []byte) []byte { return fmt.Appendf(nil, "%x\n", key) }
