package command

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
	"github.com/baton-ha/baton/cmd/cli/internal/output"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/consensus/keyring"
	"github.com/baton-ha/baton/raftify/strictjson"
)

// keyFileBytes is more than the size of any key file.
const keyFileBytes = 8 << 10

// rotateFlags are the flags of `key rotate-processor`.
type rotateFlags struct {
	admin          adminFlags
	roots          []string
	request, grant string
	force          bool
}

func newKeyRotateCmd(p *Program) *cobra.Command {
	var f rotateFlags
	cmd := &cobra.Command{
		Use:   "rotate-processor [--root FILE]... | --request FILE | --grant FILE",
		Short: "Replace the key that signs blocks", Args: cobra.NoArgs,
		Long: "rotate-processor makes a new processor key on a running node, sends it to all members over the\n" +
			"peer link, and switches to it with one block. Clients notice no pause. The nodes keep the key in\n" +
			"state_dir; no config file changes.\n\n" +
			"The present key permits the new one. After a leak the root key must do that: only then is the old\n" +
			"key worthless. Give its file with --root, or keep it offline: --request writes a file without\n" +
			"secrets, `baton key grant` signs that file where the root key is, and --grant uses it.",
		Example: "  baton key rotate-processor --request request.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			req, err := f.prepare(cmd.Context())
			if err != nil {
				return err
			}
			if f.request != "" {
				return f.writeRequest(cmd, req)
			}
			req.Force = f.force
			var keys api.Keys
			if err := f.admin.call(cmd.Context(), http.MethodPost, "/keys/rotate", req, &keys); err != nil {
				return err
			}
			return f.printRotation(cmd, keys, req.Grant.PublicKey)
		},
	}
	f.admin.add(cmd, p)
	cmd.Flags().StringArrayVar(&f.roots, "root", nil, "file of a root key; repeat it until there is a quorum")
	cmd.Flags().StringVar(&f.request, "request", "", "only make the key, and write a file for offline root keys")
	cmd.Flags().StringVar(&f.grant, "grant", "", "file of --request that the root keys have signed")
	cmd.Flags().BoolVar(&f.force, "force", false, "switch when a majority of the voters has the key, not all")
	cmd.MarkFlagsMutuallyExclusive("request", "grant")
	return cmd
}

// prepare returns the request of --grant or a new one, with the signatures of --root.
func (f *rotateFlags) prepare(ctx context.Context) (req api.RotationRequest, err error) {
	roots, err := f.admin.program.loadKeys(f.roots)
	if err != nil {
		return req, fmt.Errorf("--root: %w", err)
	}
	if f.grant != "" {
		err = readJSONFile(f.grant, &req)
	} else {
		forRoot := api.PrepareRequest{Root: len(roots) > 0 || f.request != ""}
		err = f.admin.call(ctx, http.MethodPost, "/keys/prepare", forRoot, &req)
	}
	for _, key := range roots {
		if err == nil {
			err = grant(&req, key)
		}
	}
	return req, err
}

// grant adds the signature of a root key to a request. It refuses one that would outrank those of the next days: the
// serial is the time of the request.
func grant(req *api.RotationRequest, root ed25519.PrivateKey) error {
	if key := block.KeyOf(root); !slices.Contains(req.Roots, key) {
		return fmt.Errorf("%s is no root key of the chain %s", key, req.ChainID)
	}
	if now, serial := time.Now(), req.Grant.Serial; serial > uint64(now.Add(24*time.Hour).Unix()) {
		return fmt.Errorf("the request's serial %d is more than a day after this machine's time, %d: check the "+
			"clocks, and whether the node is hacked", serial, now.Unix())
	}
	req.Grant.Sign(req.Genesis, root)
	return nil
}

func (f *rotateFlags) writeRequest(cmd *cobra.Command, req api.RotationRequest) error {
	if err := writeJSONFile(f.request, req); err != nil {
		return err
	}
	return output.Result(cmd, f.admin.asJSON, req, "%s asks for the key %s. Nothing has changed yet. Run\n"+
		"  %[3]s key grant --key ROOT_KEY_FILE %[1]s    # where the root key is\n"+
		"  %[3]s key rotate-processor --config %[4]s --grant %[1]s\n",
		f.request, req.Grant.PublicKey, f.admin.program.Program, f.admin.config)
}

func (f *rotateFlags) printRotation(cmd *cobra.Command, keys api.Keys, key block.Key) error {
	if len(keys.Keys) == 0 || keys.Keys[len(keys.Keys)-1].PublicKey != key {
		return fmt.Errorf("the key %s has been replaced since: make a new request", key)
	}
	p, now := f.admin.program, keys.Keys[len(keys.Keys)-1]
	return output.Result(cmd, f.admin.asJSON, keys, "%s signs from block %d on, granted by the %s key\n"+
		"Earlier backups lack this key: run `%s backup` now.\n", key, now.From, now.GrantedBy, p.Program)
}

func (p *Program) loadKeys(files []string) (keys []ed25519.PrivateKey, err error) {
	for _, file := range files {
		key, err := p.LoadKey(file)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// readJSONFile decodes a file strictly.
func readJSONFile(path string, v any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	if err := strictjson.Decode(data, v); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// writeJSONFile writes a file without secrets.
func writeJSONFile(path string, v any) error {
	data, err := json.MarshalIndent(v, "", "  ")
	if err := errors.Join(err, spareKeyFile(path)); err != nil {
		return err
	}
	return os.WriteFile(path, append(data, '\n'), 0o644)
}

// spareKeyFile returns an error if the output of a command would overwrite a private key.
func spareKeyFile(path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > keyFileBytes {
		return nil //nolint:nilerr // there is no key, and the write reports other errors
	}
	data, err := os.ReadFile(path)
	if config.Encrypted(data) || bytes.Contains(data, []byte(`"private_key"`)) ||
		bytes.Contains(data, []byte("PRIVATE KEY-----")) {
		return fmt.Errorf("%s has a private key, and is not overwritten: name another file", path)
	}
	return err
}

func newKeyGrantCmd(p *Program) *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use: "grant --key ROOT_KEY_FILE REQUEST", Short: "Permit a new processor key with a root key",
		Args: cobra.ExactArgs(1),
		Long: "grant adds the signature of a root key to a file of `baton key rotate-processor --request`. It\n" +
			"needs no connection. The key that it names can sign the whole chain afterwards: compare it with\n" +
			"the one that the request has printed.",
		Example: "  baton key grant --key root1.json request.json",
		RunE: func(cmd *cobra.Command, args []string) error {
			var req api.RotationRequest
			key, err := p.LoadKey(file)
			if err := errors.Join(err, readJSONFile(args[0], &req)); err != nil {
				return err
			}
			if err := grant(&req, key); err != nil {
				return err
			}
			if err := writeJSONFile(args[0], req); err != nil {
				return err
			}
			return output.Text(cmd, "granted: %s may sign chain %s (genesis %s); signatures in %s: %d\n",
				req.Grant.PublicKey, req.ChainID, req.Genesis, args[0], len(req.Grant.Signatures))
		},
	}
	flagset.AddKey(cmd, &file)
	return cmd
}

func newKeyExportCmd(p *Program) *cobra.Command {
	var file, out string
	cmd := &cobra.Command{
		Use: "export-processor --out FILE", Short: "Write the present processor key to a file",
		Args: cobra.NoArgs,
		Long: "export-processor writes the newest processor key that a node has signed with. The node may run or\n" +
			"not. Put the file in the place of keys/processor.json at a second site (SECOND-SITE.md). A\n" +
			"recovery with an older key needs the root key. The file is encrypted if the\n" +
			"node's own file is. A node that was stopped may have missed a rotation: compare the printed key\n" +
			"with /v1/keys.",
		Example: "  baton key export-processor --out processor.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			data, key, err := p.presentKeyFile(file)
			if err == nil {
				err = createSecret(out, data)
			}
			if err != nil {
				return err
			}
			return output.Text(cmd, "%s\n", key)
		},
	}
	addConfig(cmd, &file)
	flagset.RequireString(cmd, &out, "out", "file to write (required)")
	return cmd
}

// openKeyRing loads the files of a processor, and its processor keys.
func (p *Program) openKeyRing(configFile string) (*config.Node, *keyring.Ring, error) {
	files, err := p.Open(configFile)
	if err != nil {
		return nil, nil, err
	}
	if files.Config.Replica() {
		return nil, nil, fmt.Errorf("%s is a replica and has no keys: use the config of a processor", files.Config.ID)
	}
	ring, err := keyring.Open(nodeConfig(files).KeyRing())
	return files, ring, err
}

// presentKeyFile returns the content of a file with the newest processor key of a node.
func (p *Program) presentKeyFile(configFile string) ([]byte, block.Key, error) {
	files, ring, err := p.openKeyRing(configFile)
	if err != nil {
		return nil, block.Key{}, err
	}
	key, from := ring.Present()
	data, err := files.Config.ProtectLike(files.Config.Paths().ProcessorKey, config.EncodeProcessorKey(key, from))
	return data, block.KeyOf(key), err
}

// writeNewNode writes the files of a new node, with the members and the keys that the node of opts.Like has stored.
func (p *Program) writeNewNode(opts config.JoinOptions) (*config.JoinResult, error) {
	cfg, err := p.Load(opts.Like)
	if err != nil {
		return nil, err
	}
	like := nodeConfig(&config.Node{Config: cfg})
	stored, err := like.PeersFile().Newest(like.DataDir, like.Peer.Peers)
	if err != nil {
		return nil, err
	}
	for _, x := range stored.Peers {
		if x.ID == cfg.ID {
			x.Peer, x.Gossip = like.Peer.Self().Addr, cfg.Raftify.Gossip()
		}
		if !x.Removed && x.Gossip != "" {
			opts.Peers = append(opts.Peers, config.Peer{ID: x.ID, Addr: x.Peer, PublicKey: x.Key.String()})
			opts.PeerList = append(opts.PeerList, x.Gossip)
		}
	}
	if keyring.Stored(blockstore.Disk(), like.StateDir, cfg.ID) { // otherwise no passphrase is needed
		if opts.ProcessorKey, _, err = p.presentKeyFile(opts.Like); err != nil {
			return nil, err
		}
	}
	return p.Join(opts)
}

// withStoredPeers returns the settings of a node with the peers of its newest configuration: the config file does not
// follow the changes of the members.
func withStoredPeers(files *config.Node) node.Config {
	cfg := nodeConfig(files)
	if stored, err := cfg.PeersFile().Read(); err == nil { // `run` reports an unreadable file
		cfg.Peer.Peers = stored.Contacts(cfg.Peer)
	}
	return cfg
}
