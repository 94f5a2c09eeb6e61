package fastsync

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/client/hedge"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

var (
	// errNoPeer is returned when no peer can serve a request. The error message lists each peer's last failure.
	errNoPeer = errors.New("no peer can serve the request")
	// ErrUntrusted is returned when the peers' chain does not contain the trusted block, or when no peer can prove that
	// it does.
	ErrUntrusted = errors.New("the chain contradicts the trusted block (sync.pin)")
	// errForked is returned when peers present two different signed blocks at the same height. This means that the
	// processor key is compromised or the chain has forked, so the client accepts neither block.
	errForked = errors.New("fork detected: two different signed blocks at the same height")
	// errSnapshotGone is returned by [Client.Transfer] when the offered state is no longer available from any peer. The
	// parts downloaded so far are kept, and a later transfer reuses those that its state has in common.
	errSnapshotGone = errors.New("snapshot is no longer available from any peer")
)

// Peer is a [Server] that the client can reach over HTTP.
type Peer struct {
	// Name identifies the peer in logs and errors. It must be unique.
	Name string
	// URL is the base URL to which the protocol's paths are appended, for example https://node2 or
	// http://10.0.0.1:7004/some/directory.
	URL string
	// Client is the HTTP client for this peer. If it is nil, a default client is used.
	Client *http.Client
	// Member is true if the peer is an authenticated cluster member. The term of a commit certificate is not signed,
	// so the client accepts it only from members of ClientConfig.Cluster. See [Offer].
	Member bool
}

// TrustedBlock is a block that an operator knows to be on the chain. The zero value means no block.
type TrustedBlock struct {
	Height block.Height
	Hash   block.Hash
}

// TrustedBlockFromPin converts a validated sync.pin setting into a TrustedBlock.
func TrustedBlockFromPin(pin settings.Pin) TrustedBlock {
	hash, _ := block.ParseHash(pin.Hash) // pin.Hash is empty if no pin is configured
	return TrustedBlock{block.Height(pin.Height), hash}
}

// Check returns ErrUntrusted if the given block is at the trusted block's height but has a different hash.
func (t TrustedBlock) Check(h block.Height, hash block.Hash) error {
	if t.Height == 0 || t.Height != h || t.Hash == hash {
		return nil
	}
	return fmt.Errorf("%w: block %d has hash %v, but the trusted hash is %v", ErrUntrusted, h, hash, t.Hash)
}

// ClientConfig configures a Client.
type ClientConfig struct {
	// ChainID and Genesis identify the chain. Genesis is the hash of block 0. If Genesis is zero, the client can fetch
	// blocks but not states.
	ChainID string
	Genesis block.Hash
	// Cluster identifies the cluster whose commit certificates the client accepts (PROTOCOL R3). It may be nil.
	Cluster Cluster
	// Signers supplies the known processor keys, which must include those in the genesis file. The client learns later
	// key rotations from its peers.
	Signers SignerList
	// Trusted is an optional trusted block. If it is set, the client accepts only snapshots whose block is linked to
	// it by a chain of headers, and rejects any other block at its height.
	Trusted TrustedBlock
	Peers   PeerList
	// Net dials the peers that have no Peer.Client. If it is nil, the system's network is used, through the proxy
	// configured in the environment.
	Net Dialer
	// Token is an optional bearer token, sent to the peers that have no Peer.Client.
	Token string
	// RootCAs are the certificate authorities to trust for those peers. If it is nil, the system's are used.
	RootCAs *x509.CertPool
	// Streams is the number of concurrent requests per peer. The default is 4.
	Streams int
	// StallTimeout is how long a transfer may go without progress before it fails. The default is 30 seconds.
	StallTimeout time.Duration
	Logger       zerolog.Logger
}

// Cluster provides the ID of the cluster that this node belongs to, or "" if it belongs to none.
type Cluster interface{ ClusterName() string }

// PeerList provides the current set of peers. Its method is called frequently, so it should be cheap.
type PeerList interface{ Peers() []Peer }

// FixedPeers is a PeerList that never changes.
type FixedPeers []Peer

// Peers implements PeerList.
func (f FixedPeers) Peers() []Peer { return f }

// Dialer opens connections, as [net.Dialer] does.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// maxStreams limits the total number of concurrent requests across all peers.
const maxStreams = 16

// Client fetches states and blocks from peers. It is safe for concurrent use, but only one Transfer may run at a time.
type Client struct {
	cfg           ClientConfig
	defaultClient *http.Client // used for peers that have no Peer.Client
	progress      progressTracker
	chunk         int // chunkBytes; tests use a smaller value
	peak          int // peak number of queued tasks in the last transfer, for tests

	followed        atomic.Pointer[source] // peer that served the last NextBlocks call
	followLatencies hedge.Estimator        // response times of NextBlocks requests

	keysRequested atomic.Bool
	keysMu        sync.Mutex
	learned       block.Signers // key rotations learned from peers; empty until a peer reports one

	mu      sync.Mutex
	sources map[string]*source
	trusted TrustedBlock // highest block known to be on the same chain as cfg.Trusted
}

// NewClient returns a Client. It does not start any goroutines.
func NewClient(cfg ClientConfig) *Client {
	cfg.Streams = cmp.Or(cfg.Streams, 4)
	cfg.StallTimeout = cmp.Or(cfg.StallTimeout, 30*time.Second)
	t := &http.Transport{
		ForceAttemptHTTP2: true, DisableCompression: true, MaxIdleConnsPerHost: cfg.Streams,
		IdleConnTimeout: time.Minute, TLSClientConfig: &tls.Config{RootCAs: cfg.RootCAs},
		// Without pings, HTTP/2 would keep reusing a dead connection after a request has timed out.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 10 * time.Second, PingTimeout: 10 * time.Second},
	}
	if cfg.Net == nil {
		t.Proxy = http.ProxyFromEnvironment
	} else {
		t.DialContext = cfg.Net.DialContext
	}
	return &Client{
		cfg: cfg, sources: map[string]*source{}, trusted: cfg.Trusted, chunk: chunkBytes,
		defaultClient: &http.Client{Transport: t},
	}
}

// Progress returns the progress of the current or most recent transfer. It may be called at any time.
func (c *Client) Progress() Progress { return c.progress.snapshot(time.Now()) }

// currentSources returns the current peers in the order of cfg.Peers.
func (c *Client) currentSources() []*source {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []*source
	names := map[string]bool{}
	for _, p := range c.cfg.Peers.Peers() {
		if names[p.Name] {
			continue
		}
		names[p.Name] = true
		if p.Client == nil {
			p.Client = c.defaultClient
		}
		s := c.sources[p.Name]
		if s == nil || s.Peer != p {
			client := *p.Client
			client.CheckRedirect = noRedirects
			s = &source{Peer: p, client: &client, cluster: c.cfg.Cluster, log: c.cfg.Logger}
			if p.Client == c.defaultClient {
				s.token = c.cfg.Token
			}
			c.sources[p.Name] = s
		}
		out = append(out, s)
	}
	maps.DeleteFunc(c.sources, func(name string, _ *source) bool { return !names[name] })
	return out
}

// noRedirects prevents a peer from redirecting requests to other servers.
func noRedirects(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// recordResult records the outcome of a request to s. Missing the caller's deadline counts as a failure of the peer,
// because otherwise every call would try the same unresponsive peer first and time out. Cancellation by the caller
// says nothing about the peer and is ignored.
func (c *Client) recordResult(ctx context.Context, s *source, err error) {
	switch {
	case err == nil:
		s.onSuccess()
	case !errors.Is(ctx.Err(), context.Canceled):
		s.onFailure(err, time.Now())
	}
}

// tryPeers calls try for each of the named peers in turn, fastest first, until a call succeeds. If names is nil, it
// tries all peers.
func (c *Client) tryPeers(ctx context.Context, names []string, try func(ctx context.Context, s *source) error) error {
	for round := range 2 { // the second round gives busy and paused peers another chance
		for _, s := range c.peersBySpeed(names) {
			if round > 0 && !s.isBanned() && !wait.Sleep(ctx, s.backoffRemaining(time.Now())) {
				return ctx.Err()
			}
			if s.isBanned() || s.backoffRemaining(time.Now()) > 0 {
				continue
			}
			err := try(ctx, s)
			c.recordResult(ctx, s, err)
			if err == nil {
				return nil
			}
			if err := ctx.Err(); err != nil {
				return err
			}
		}
	}
	return c.noPeerError()
}

// peersBySpeed returns the named peers, or all peers if names is nil, sorted by measured throughput with the fastest
// first.
func (c *Client) peersBySpeed(names []string) []*source {
	all := c.currentSources()
	if names != nil {
		all = slices.DeleteFunc(all, func(s *source) bool { return !slices.Contains(names, s.Name) })
	}
	rates := make(map[*source]float64, len(all))
	for _, s := range all {
		s.mu.Lock()
		rates[s] = s.rate
		s.mu.Unlock()
	}
	slices.SortStableFunc(all, func(a, b *source) int { return cmp.Compare(rates[b], rates[a]) })
	return all
}

var errNoUsableResponse = errors.New("no usable response")

// noPeerError returns an error that wraps errNoPeer and lists each peer's last failure.
func (c *Client) noPeerError() error {
	all := c.currentSources()
	if len(all) == 0 {
		return fmt.Errorf("%w: no known peers", errNoPeer)
	}
	err := errNoPeer
	for _, s := range all {
		err = fmt.Errorf("%w; %s: %w", err, s.Name, cmp.Or(s.lastError(), errNoUsableResponse))
	}
	return err
}
