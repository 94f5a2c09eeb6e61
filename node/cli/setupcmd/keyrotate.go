package setupcmd

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/cli/cmdutil"
	"github.com/baton-ha/baton/node/cli/internal/operator"
	"github.com/baton-ha/baton/node/cli/terminal/output"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// rotateFlags are the flags of `key rotate-processor`.
type rotateFlags struct {
	admin          cmdutil.AdminFlags
	request, grant string
	force          bool
}

func newKeyRotateCmd(p *cmdutil.Program) *cobra.Command {
	var f rotateFlags
	cmd := &cobra.Command{
		Use:   "rotate-processor [--request FILE | --grant FILE]",
		Short: "Replace the key that signs blocks", Args: cobra.NoArgs,
		Long: "rotate-processor generates a new processor key on a running node, sends it to all members over the\n" +
			"peer connections, and switches to it in a single block. Clients see no interruption. The nodes\n" +
			"store the key in meta_dir, so no config file changes.\n\n" +
			"Normally the current processor key authorizes the new one. If it has leaked, authorize the new key\n" +
			"with the root key instead, because only that makes the old key useless to an attacker. The root\n" +
			"key never has to be on a node: write a request, which contains no secrets, with --request; sign it\n" +
			"with `baton key grant` on the machine that holds the root key; and submit it with --grant.",
		Example: "  baton key rotate-processor --request request.json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			req, err := f.prepareRequest(cmd.Context())
			if err != nil {
				return err
			}
			if f.request != "" {
				return f.writeRequest(cmd, req)
			}
			req.Force = f.force
			keys, err := f.admin.RotateProcessor(cmd.Context(), req)
			if err != nil {
				return err
			}
			now := keys.Keys[len(keys.Keys)-1]
			err = output.Result(cmd, f.admin.AsJSON, keys, "%s signs from block %d on, granted by the %s key\n",
				now.PublicKey, now.From, now.GrantedBy)
			output.Remark(cmd, "Existing backups do not contain this key: run `%s backup` now.\n", p.Name)
			return err
		},
	}
	f.admin.Add(cmd, p)
	cmd.Flags().StringVar(&f.request, "request", "",
		"only generate the key, and write a request for the root keys to this file")
	cmd.Flags().StringVar(&f.grant, "grant", "", "request file that the root keys have signed")
	cmd.Flags().BoolVar(&f.force, "force", false,
		"switch once a majority of the voters has the key, instead of waiting for all")
	cmd.MarkFlagsMutuallyExclusive("request", "grant")
	return cmdutil.Signing(cmd)
}

// prepareRequest reads the signed rotation request from the --grant file. Without that flag, it asks the node for a new
// request.
func (f *rotateFlags) prepareRequest(ctx context.Context) (req adminapi.RotationRequest, err error) {
	if f.grant == "" {
		return f.admin.Client().PrepareRotation(ctx, f.request != "")
	}
	err = cmdutil.ReadJSONFile(f.grant, &req)
	return req, err
}

func (f *rotateFlags) writeRequest(cmd *cobra.Command, req adminapi.RotationRequest) error {
	if err := cmdutil.WriteJSONFile(f.request, req); err != nil {
		return err
	}
	err := output.Result(cmd, f.admin.AsJSON, req, "wrote %s, a request to authorize the key %s.\n", f.request,
		req.Grant.PublicKey)
	output.Remark(cmd, "Nothing has changed yet. Run\n"+
		"  %[1]s key grant --key ROOT_KEY_FILE %[3]s    # on the machine with the root key\n"+
		"  %[1]s key rotate-processor --config %[2]s --grant %[3]s\n",
		f.admin.Program.Program, shellquote.Word(f.admin.ConfigFile), shellquote.Path(f.request))
	return err
}

// grantFlags are the flags of `key grant`. Exactly one field is set.
type grantFlags struct{ key, bytes, signature string }

func newKeyGrantCmd(p *cmdutil.Program) *cobra.Command {
	var f grantFlags
	cmd := &cobra.Command{
		Use:   "grant (--key ROOT_KEY_FILE | --bytes FILE | --signature FILE) REQUEST",
		Short: "Authorize a new processor key with a root key",
		Args:  cmdutil.WithUsage(cobra.ExactArgs(1)),
		Long: "grant adds a root key's signature to a request written by `baton key rotate-processor --request`.\n" +
			"It works offline. The authorized key will be able to sign any block, so check that the key that\n" +
			"grant prints matches the one printed when the request was created.\n\n" +
			"If the root key is in an HSM, write the message with --bytes, sign that file with Ed25519, and add\n" +
			"the result with --signature.",
		Example: "  baton key grant --key root1.json request.json",
		RunE: func(cmd *cobra.Command, args []string) error {
			var req adminapi.RotationRequest
			if err := cmdutil.ReadJSONFile(args[0], &req); err != nil {
				return err
			}
			if err := operator.CheckSerial(&req); err != nil {
				return err
			}
			if f.bytes != "" {
				if err := cmdutil.WritePublicFile(f.bytes, req.Grant.SignedBytes(req.Genesis)); err != nil {
					return err
				}
				return output.Text(cmd, "wrote %s; signing it lets %s sign chain %s (genesis %s)\n", f.bytes,
					req.Grant.PublicKey, req.ChainID, req.Genesis)
			}
			if err := f.sign(p, &req); err != nil {
				return err
			}
			if err := cmdutil.WriteJSONFile(args[0], req); err != nil {
				return err
			}
			return output.Text(cmd, "granted: %s may sign chain %s (genesis %s); signatures in %s: %d\n",
				req.Grant.PublicKey, req.ChainID, req.Genesis, args[0], len(req.Grant.Signatures))
		},
	}
	cmd.Flags().StringVar(&f.key, "key", "", "root key file to sign with")
	cmd.Flags().StringVar(&f.bytes, "bytes", "", "only write the message to be signed to this file")
	cmd.Flags().StringVar(&f.signature, "signature", "", "file with a raw 64-byte Ed25519 signature of that message")
	cmd.MarkFlagsOneRequired("key", "bytes", "signature")
	cmd.MarkFlagsMutuallyExclusive("key", "bytes", "signature")
	return cmdutil.Signing(cmd)
}

// sign adds the signature from --signature or --key to a request.
func (f *grantFlags) sign(p *cmdutil.Program, req *adminapi.RotationRequest) error {
	if f.signature != "" {
		signature, err := os.ReadFile(f.signature)
		if err != nil {
			return err
		}
		return operator.AddSignature(req, signature)
	}
	key, err := p.LoadKey(f.key)
	if err != nil {
		return err
	}
	return operator.SignGrant(req, key)
}
