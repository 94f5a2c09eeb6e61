package peer

import (
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/baton-ha/baton/blockstore/block"
)

// secretList holds the test keys with the given numbers.
type secretList []int

const validSecret, revokedSecret, unknownSecret = 10, 11, 12

func (l secretList) Keys() (keys []ed25519.PrivateKey) {
	for _, i := range l {
		keys = append(keys, keyOf(i))
	}
	return keys
}

func (secretList) IsRevoked(key block.Key) bool { return key == block.KeyOf(keyOf(revokedSecret)) }

// secretEcho tells each client which secret it has authenticated with.
type secretEcho struct{}

func (secretEcho) ServeConn(_ context.Context, conn net.Conn, secret block.Key) {
	_, _ = conn.Write(secret[:])
}

func newSharedServer(t *testing.T) *node {
	t.Helper()
	cfg := testConfig(1)
	cfg.HandshakeTimeout = testTimeout
	cfg.Shared = NewSharedProtocol("test/1", nil, secretList{validSecret, revokedSecret}).WithServer(secretEcho{})
	return newNode(t, cfg)
}

func TestSharedProtocolSelectsSecret(t *testing.T) {
	n := newSharedServer(t)
	n.Start()
	for name, tt := range map[string]struct {
		client secretList
		want   block.Key
	}{
		"valid after revoked": {secretList{revokedSecret, validSecret}, block.KeyOf(keyOf(validSecret))},
		"only revoked":        {secretList{revokedSecret}, block.KeyOf(keyOf(revokedSecret))},
		"none in common":      {secretList{unknownSecret}, block.Key{}},
	} {
		var got block.Key
		_, err := io.ReadFull(NewSharedProtocol("test/1", nil, tt.client).Client(dialRaw(t, n)), got[:])
		if err != nil || got != tt.want {
			t.Errorf("%s: authenticated with %v, want %v: %v", name, got, tt.want, err)
		}
	}
}

// The protocol name that selects a secret is public, so each side must also verify the other's key.
func TestSharedProtocolRefusesImpostors(t *testing.T) {
	n := newSharedServer(t)
	n.server.NextProtos = nil // Completes the handshake for an unknown protocol, without selecting it.
	n.Start()
	connect := func(name, salt string) error {
		p := NewSharedProtocol(name, []byte(salt), secretList{validSecret})
		return p.Client(dialRaw(t, n)).HandshakeContext(ctxFor(t))
	}
	if err := connect("test/1", ""); err != nil {
		t.Errorf("genuine server: %v", err)
	}
	if err := connect("test/1", "another chain"); !errors.Is(err, errWrongKey) {
		t.Errorf("server with another key: %v", err)
	}
	if err := connect("test/2", ""); !errors.Is(err, refusedError("the server does not support test/2")) {
		t.Errorf("server without the protocol: %v", err)
	}
	conn, _ := tlsClient(t, n, func(c *tls.Config) { c.NextProtos = []string{n.cfg.Shared.alpn(keyOf(validSecret))} })
	if got, _ := io.ReadAll(conn); len(got) > 0 {
		t.Error("a client with another key was served")
	}
}
