package peerapi

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/raftify/pkg/strictjson"
)

// The requests in this file carry private keys. They rely on the peer link's TLS encryption, which ensures that only
// the holder of the receiver's node key can read them.

// SendKey sends a processor key to a member, and returns once the member has stored it durably.
func (c *Client) SendKey(ctx context.Context, id string, key ed25519.PrivateKey) error {
	return c.sendCommand(ctx, id, kindSendKey, encode(key.Seed()))
}

// FetchKey requests from a member the private key for the given processor public key. It returns nil if the member does
// not have it.
func (c *Client) FetchKey(ctx context.Context, id string, key block.Key) (ed25519.PrivateKey, error) {
	return request(ctx, c, id, kindFetchKey, encode(key[:]), func(b []byte) (ed25519.PrivateKey, error) {
		d := newReader(b, 1)
		seed := d.Bytes(ed25519.SeedSize)
		if err := d.End(); err != nil || len(seed) != ed25519.SeedSize {
			return nil, err
		}
		return ed25519.NewKeyFromSeed(seed), nil
	})
}

// Rotate asks the leader to switch to the processor key authorized by grant g in its next block. It does not wait for
// that block.
func (c *Client) Rotate(ctx context.Context, leader string, g block.Grant) error {
	body, err := json.Marshal(g)
	if err != nil {
		return fmt.Errorf("encode a grant: %w", err)
	}
	return c.sendCommand(ctx, leader, kindRotate, body)
}

// KeyService serves the requests that concern processor keys. from is the ID of the requesting member. It is
// implemented by *membership.KeyRotation.
type KeyService interface {
	StoreKey(from string, key ed25519.PrivateKey) error
	ServeKey(from string, key block.Key) (ed25519.PrivateKey, error)
	RotateForPeer(ctx context.Context, g block.Grant) error
}

func serveKeys(ctx context.Context, s KeyService, from string, kind byte, payload []byte) ([]byte, error) {
	switch kind {
	case kindSendKey:
		d := newReader(payload, 1)
		seed := d.Bytes(ed25519.SeedSize)
		if len(seed) != ed25519.SeedSize {
			d.Fail("invalid key length %d", len(seed))
		}
		if err := d.End(); err != nil {
			return nil, err
		}
		return encodeResult(s.StoreKey(from, ed25519.NewKeyFromSeed(seed)))
	case kindFetchKey:
		var key block.Key
		d := newReader(payload, 1)
		copy(key[:], d.Bytes(len(key)))
		if err := d.End(); err != nil {
			return nil, err
		}
		private, err := s.ServeKey(from, key)
		seed := []byte{}
		if private != nil {
			seed = private.Seed()
		}
		return encode(seed), err
	}
	var g block.Grant
	if err := strictjson.Decode(payload, &g); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return encodeResult(s.RotateForPeer(ctx, g))
}
