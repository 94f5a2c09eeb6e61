package fullnode

import (
	"context"
	"crypto/ed25519"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// NewSender returns a sender that signs transactions with key and submits them directly to this node, bypassing HTTP.
func (b *Backend) NewSender(key client.PrivateKey) *client.NodeSender {
	return client.NewNodeSender(senderBackend{b}, key)
}

// senderBackend adapts Backend to [client.Backend].
type senderBackend struct{ *Backend }

func (s senderBackend) Chain(context.Context) (client.Chain, error) {
	return client.Chain{ID: s.node.cfg.Genesis.ChainID, Genesis: s.node.Final.Genesis().Hash()}, nil
}

func (s senderBackend) Account(ctx context.Context, pub ed25519.PublicKey) (api.Account, error) {
	return s.Backend.Account(ctx, [32]byte(pub), false)
}
