package peer

import (
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/mtls"
)

var (
	// errWrongKey is returned when the other side authenticates with a key that does not match the configuration.
	errWrongKey = errors.New("node key does not match the configuration")
	// errNoElection is returned when a client asks for the election while this process is not taking part in it, as
	// during a shutdown or a recovery.
	errNoElection = errors.New("the election is not running")
)

// requireKey returns a check for [mtls.Config] that accepts only the key want.
func requireKey(want ed25519.PublicKey) func(mtls.Credential) error {
	return func(c mtls.Credential) error {
		if !c.Key.Equal(want) {
			return wrongKeyError(c)
		}
		return nil
	}
}

// requirePeer is a check for [mtls.Config] that accepts the key of any configured peer.
func (l *Link) requirePeer(c mtls.Credential) error {
	if l.peerByKey(c.Key) == nil {
		return wrongKeyError(c)
	}
	return nil
}

func wrongKeyError(c mtls.Credential) error {
	return fmt.Errorf("key %x: %w", []byte(c.Key), errWrongKey)
}

// configForClient returns the TLS settings for a client of the election or of the [SharedProtocol]. For any other
// client it returns nil, which selects the link's own settings.
func (l *Link) configForClient(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if offered := hello.SupportedProtos; len(offered) == 1 && driver.IsElectionProtocol(offered[0]) {
		if l.election != nil {
			if c := l.election.TLSConfig(offered[0]); c != nil {
				return c, nil
			}
		}
		return nil, errNoElection
	}
	if l.cfg.Shared != nil {
		return l.cfg.Shared.serverTLS(hello)
	}
	return nil, nil
}
