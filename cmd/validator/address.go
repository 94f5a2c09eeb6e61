package main

import (
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"strings"
	"time"

	cmted25519 "github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/crypto/tmhash"
	"github.com/cometbft/cometbft/p2p/conn"
	p2pcrypto "github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/security/noise"

	"github.com/baton-ha/baton/raftify/pkg/netutil"
)

const (
	schemeTCP   = "tcp"
	schemeUnix  = "unix"
	schemeNoise = "noise"

	dialTimeout = 2 * time.Second
)

// nodeAddress is the address at which a CometBFT node listens for its remote signer (priv_validator_laddr).
type nodeAddress struct {
	scheme   string
	id       string // expected node ID; set only for noise://
	endpoint string // host:port, or the path of a Unix socket
}

// parseNodeAddress parses tcp://HOST:PORT, unix://PATH or noise://NODE-ID@HOST:PORT. NODE-ID is either the CometBFT
// node ID (40 hex digits) or the node's libp2p peer ID.
func parseNodeAddress(text string) (nodeAddress, error) {
	var a nodeAddress
	a.scheme, a.endpoint, _ = strings.Cut(text, "://")
	if a.scheme == schemeUnix && a.endpoint != "" {
		return a, nil
	}
	if id, endpoint, ok := strings.Cut(a.endpoint, "@"); ok {
		a.id = id
		a.endpoint = endpoint
	}
	if _, _, err := net.SplitHostPort(a.endpoint); err != nil || a.scheme != schemeTCP && a.scheme != schemeNoise {
		return a, errors.New("must match the node's priv_validator_laddr and have the form " +
			"noise://NODE-ID@HOST:PORT, unix://PATH or tcp://HOST:PORT")
	}
	address, notHex := hex.DecodeString(a.id)
	_, notPeer := peer.Decode(a.id)
	switch {
	case a.scheme == schemeTCP && a.id != "":
		return a, errors.New("a node ID cannot be verified over tcp://, where the node uses a new key at every " +
			"start: use noise://")
	case a.scheme == schemeNoise && notPeer != nil && (notHex != nil || len(address) != tmhash.TruncatedSize):
		return a, errors.New("missing or invalid node ID: use noise://NODE-ID@HOST:PORT with the ID that " +
			"`show-node-id` prints")
	}
	return a, nil
}

// String returns the address without the node ID.
func (a nodeAddress) String() string { return a.scheme + "://" + a.endpoint }

// isSpoofable reports whether a process on another machine could impersonate the node, which is the case for a tcp://
// address that is not a loopback address.
func (a nodeAddress) isSpoofable() bool {
	host, _, _ := net.SplitHostPort(a.endpoint)
	ip, _ := netip.ParseAddr(host)
	return a.scheme == schemeTCP && host != "localhost" && !ip.IsLoopback()
}

// listenAddress returns the value that the node needs in its priv_validator_laddr setting. For noise:// that value
// includes the signer's peer ID, which is derived from identity, the signer's private key.
func (a nodeAddress) listenAddress(identity ed25519.PrivateKey) (string, error) {
	if a.scheme != schemeNoise {
		return a.String(), nil
	}
	key, err := p2pcrypto.UnmarshalEd25519PrivateKey(identity)
	if err != nil {
		return "", err
	}
	id, err := peer.IDFromPrivateKey(key)
	return fmt.Sprintf("%s://%s@%s", schemeNoise, id, a.endpoint), err
}

// dial connects to the node and performs the handshake that the address scheme requires. With noise:// both sides are
// authenticated: the signer by its identity key, and the node by the ID in the address.
func (a nodeAddress) dial(ctx context.Context, identity ed25519.PrivateKey) (net.Conn, error) {
	if a.scheme == schemeUnix {
		d := net.Dialer{Timeout: dialTimeout}
		link, err := d.DialContext(ctx, schemeUnix, a.endpoint)
		if errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("%w: add the signer to the socket's group, and run the node with UMask=0007", err)
		}
		return link, err
	}
	link, err := netutil.Dial(ctx, new(net.Dialer).DialContext, schemeTCP, a.endpoint, dialTimeout)
	if err != nil {
		return nil, err
	}
	// The handshake has no timeout, because the node may not accept the connection until much later. Close the
	// connection to abort the handshake when ctx is canceled.
	defer context.AfterFunc(ctx, func() { _ = link.Close() })()
	var secure net.Conn
	if a.scheme == schemeNoise {
		secure, err = a.handshake(ctx, link, identity)
	} else {
		secure, err = conn.MakeSecretConnection(link, cmted25519.GenPrivKey())
	}
	if err != nil {
		_ = link.Close() // the failed handshake may already have closed it
		return nil, fmt.Errorf("handshake: %w", err)
	}
	return secure, nil
}

func (a nodeAddress) handshake(ctx context.Context, link net.Conn, identity ed25519.PrivateKey) (net.Conn, error) {
	key, err := p2pcrypto.UnmarshalEd25519PrivateKey(identity)
	if err != nil {
		return nil, err
	}
	transport, err := noise.New(noise.ID, key, nil)
	if err != nil {
		return nil, err
	}
	// The noise library can only verify libp2p peer IDs. Disable its check and use checkID, which also accepts a
	// CometBFT node ID.
	session, err := transport.WithSessionOptions(noise.DisablePeerIDCheck())
	if err != nil {
		return nil, err
	}
	secure, err := session.SecureOutbound(ctx, link, "")
	if err != nil {
		return nil, err
	}
	return secure, a.checkID(secure)
}

// checkID verifies that the key with which the remote peer authenticated matches the node ID in the address.
func (a nodeAddress) checkID(link sec.SecureConn) error {
	public, err := link.RemotePublicKey().Raw()
	if err != nil {
		return err
	}
	id := hex.EncodeToString(tmhash.SumTruncated(public))
	if !strings.EqualFold(a.id, id) && a.id != link.RemotePeer().String() {
		return fmt.Errorf("node ID mismatch: got %s, expected %s", id, a.id)
	}
	return nil
}
