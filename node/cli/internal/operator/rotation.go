package operator

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"slices"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client/keyfile"
	"github.com/baton-ha/baton/node/internal/consensus/keyring"
	"github.com/baton-ha/baton/node/internal/processor"
	"github.com/baton-ha/baton/node/internal/transport/adminapi"
)

// CheckSerial rejects a request whose serial, which is its creation time, is more than a day in the future. Once
// granted, such a request would outrank legitimate requests made before that time. Call CheckSerial before signing
// with a root key.
func CheckSerial(req *adminapi.RotationRequest) error {
	if now, serial := time.Now(), req.Grant.Serial; serial > uint64(now.Add(24*time.Hour).Unix()) {
		return fmt.Errorf("the request's serial %d is more than a day ahead of this machine's time, %d, so the node "+
			"may be compromised: check the clocks", serial, now.Unix())
	}
	return nil
}

// SignGrant signs a request with a root key.
func SignGrant(req *adminapi.RotationRequest, root ed25519.PrivateKey) error {
	if key := block.KeyOf(root); !slices.Contains(req.Roots, key) {
		return fmt.Errorf("%s is not a root key of the chain %s", key, req.ChainID)
	}
	req.Grant.Sign(req.Genesis, root)
	return nil
}

// AddSignature adds a root-key signature that was produced externally, for example by an HSM, to req.
func AddSignature(req *adminapi.RotationRequest, signature []byte) error {
	for _, root := range req.Roots {
		if req.Grant.AddSignature(req.Genesis, root, signature) {
			return nil
		}
	}
	return fmt.Errorf("the signature matches no root key of the chain %s: want a raw 64-byte Ed25519 signature of "+
		"the file that --bytes wrote for this request, not of its hash", req.ChainID)
}

// RotateProcessor switches the chain to the processor key in a signed request. It returns all processor keys of the
// chain, ending with the new key.
func (n *Node) RotateProcessor(ctx context.Context, req adminapi.RotationRequest) (api.Keys, error) {
	keys, err := n.Client().RotateProcessor(ctx, req)
	if err != nil {
		return keys, err
	}
	if key := req.Grant.PublicKey; len(keys.Keys) == 0 || keys.Keys[len(keys.Keys)-1].PublicKey != key {
		return keys, fmt.Errorf("the key %s has since been replaced: create a new request", key)
	}
	return keys, nil
}

// CurrentKeyFile returns the contents of a key file for the node's latest processor key, and the public key. The
// contents are encrypted if the node's own key file is, and marked if the chain has started.
func (b *Binary) CurrentKeyFile(configFile string) ([]byte, block.Key, error) {
	files, err := b.Open(configFile)
	if err != nil {
		return nil, block.Key{}, err
	}
	if files.Config.IsReplica() {
		return nil, block.Key{}, fmt.Errorf("%s is a replica and has no keys: use the config of a processor",
			files.Config.ID)
	}
	ring, err := keyring.Open(processor.NewConfig(files).KeyRing())
	if err != nil {
		return nil, block.Key{}, err
	}
	key, from := ring.Current()
	stored, _ := readStoredPeers(files.Config) // a recovery may need the key even if this file is unreadable
	f := keyfile.File{Key: key, From: from, Started: files.ChainStarted || hasFormed(files.Config, stored)}
	data, err := files.Config.MatchEncryption(files.Config.Paths().ProcessorKey, f.Encode())
	return data, block.KeyOf(key), err
}
