package statesync

import (
	"cmp"
	"context"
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
	"github.com/baton-ha/baton/node/internal/hedge"
	"github.com/baton-ha/baton/node/settings"
	"github.com/baton-ha/baton/raftify/wait"
)

var (
	// ErrNoPeer is returned when no peer can serve a request. The error lists each peer with its last fault.
	ErrNoPeer = errors.New("no peer can serve it")
	// ErrUntrusted is returned when the peers' chain does not contain the trusted block, or when no peer can prove that
	// it does.
	ErrUntrusted = errors.New("the chain contradicts the trusted block (sync.pin)")
	// ErrForked is returned when peers have two different signed blocks of one height. Then the processor's key is
	// compromised or the chain has forked, and the client accepts nothing.
	ErrForked = errors.New("two signed blocks of one height")
	// ErrGone is returned by [Client.Transfer] when no peer has the offered state any more. The transferred parts are
	// kept: with another offer, the common parts are not fetched again.
	ErrGone = errors.New("no peer has that state any more")
)

// Peer is a [Server] that the client can reach over HTTP.
type Peer struct {
	// Name identifies the peer in logs and errors. It must be unique.
	Name string
	// URL is the prefix of the protocol's paths: https://node2, http://10.0.0.1:7004/some/directory.
	URL string
	// Client sends the requests. Use [LinkClient] for a node's peer port. Nil means a default client.
	Client *http.Client
	// Member is true if the peer is an authenticated member. No signature covers the term of a commit certificate, so
	// the client accepts it only from members that belong to ClientConfig.Cluster. See [Offer].
	Member bool
}

// TrustedBlock is a block that an operator knows to be on the chain. The zero value means no block.
type TrustedBlock struct {
	Height block.Height
	Hash   block.Hash
}

// Pinned returns the trusted block of a valid section sync.pin.
func Pinned(pin settings.Pin) TrustedBlock {
	hash, _ := block.ParseHash(pin.Hash) // empty without a pin
	return TrustedBlock{block.Height(pin.Height), hash}
}

// Check compares a block of a chain with the trusted block. It returns ErrUntrusted if they are two blocks of one
// height.
func (t TrustedBlock) Check(h block.Height, hash block.Hash) error {
	if t.Height == 0 || t.Height != h || t.Hash == hash {
		return nil
	}
	return fmt.Errorf("%w: block %d is %v, the trusted one is %v", ErrUntrusted, h, hash, t.Hash)
}

// ClientConfig configures a Client.
type ClientConfig struct {
	// ChainID and Genesis identify the chain. Genesis is the hash of block 0. Without it the client can fetch blocks,
	// but no states.
	ChainID string
	Genesis block.Hash
	// Cluster is the cluster whose commit certificates count (PROTOCOL R3). It may be nil.
	Cluster Cluster
	// Signers has at least the keys of the genesis file. The client learns of later keys from the peers.
	Signers SignerList
	// Trusted is the trusted block. The client accepts only blocks that are linked to it by headers.
	Trusted TrustedBlock
	Peers   PeerList
	// Net opens the connections to peers without a client. Nil means connections of this machine, through the
	// configured proxy.
	Net Dialer
	// Token is the bearer token for peers without a client, "" for none.
	Token string
	// Streams is the number of concurrent requests to one peer. The default is 4.
	Streams int
	// Patience is how long the client continues without progress. The default is 30 seconds.
	Patience time.Duration
	Logger   zerolog.Logger
}

// Cluster returns the id of the cluster that this node belongs to, "" for none.
type Cluster interface{ ClusterName() string }

// PeerList returns the current peers. It is asked often.
type PeerList interface{ Peers() []Peer }

// FixedPeers is a PeerList that never changes.
type FixedPeers []Peer

// Peers implements PeerList.
func (f FixedPeers) Peers() []Peer { return f }

// Dialer opens connections, as [net.Dialer] does.
type Dialer interface {
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// maxStreams bounds the concurrent requests to all peers together.
const maxStreams = 16

// Client fetches states and blocks from peers. It is safe for concurrent use, but only one Transfer may run at a time.
type Client struct {
	cfg           ClientConfig
	defaultClient *http.Client // for peers without a client
	progress      progress
	sizes         sizes
	peak          int // most tasks that the last transfer had at a time, for tests

	followed        atomic.Pointer[source] // has given the last answer of NextBlocks
	followLatencies hedge.Estimator        // of NextBlocks

	askedForKeys atomic.Bool
	keysMu       sync.Mutex
	learned      block.Signers // without rotations until a peer has shown one

	mu      sync.Mutex
	sources map[string]*source
	trusted TrustedBlock // the newest block that is known to be on one chain with the trusted block
}

// NewClient returns a client. It starts nothing in the background.
func NewClient(cfg ClientConfig) *Client {
	cfg.Streams = cmp.Or(cfg.Streams, 4)
	cfg.Patience = cmp.Or(cfg.Patience, 30*time.Second)
	t := &http.Transport{
		ForceAttemptHTTP2: true, DisableCompression: true, MaxIdleConnsPerHost: cfg.Streams,
		IdleConnTimeout: time.Minute,
		// HTTP/2 keeps a silent connection after a request has timed out.
		HTTP2: &http.HTTP2Config{SendPingTimeout: 10 * time.Second, PingTimeout: 10 * time.Second},
	}
	if cfg.Net == nil {
		t.Proxy = http.ProxyFromEnvironment
	} else {
		t.DialContext = cfg.Net.DialContext
	}
	return &Client{
		cfg: cfg, sources: map[string]*source{}, trusted: cfg.Trusted, sizes: sizes{chunkBytes, partBytes},
		defaultClient: &http.Client{Transport: t},
	}
}

// Progress returns the progress of the transfer. It may be called at any time.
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

// recordResult records the result of a request to s. A peer that did not answer before the deadline of the caller has
// failed: otherwise each call would ask the same silent peer first, and time out. A caller that gives up proves
// nothing.
func (c *Client) recordResult(ctx context.Context, s *source, err error) {
	switch {
	case err == nil:
		s.onSuccess()
	case !errors.Is(ctx.Err(), context.Canceled):
		s.onFailure(err, time.Now())
	}
}

// askInTurn sends a request to one peer after the other until one succeeds. It starts with the fastest. Nil names means
// all peers.
func (c *Client) askInTurn(ctx context.Context, names []string, ask func(ctx context.Context, s *source) error) error {
	for round := range 2 { // the second round gives busy and paused peers another chance
		for _, s := range c.fastestFirst(names) {
			if round > 0 && !s.isBanned() && !wait.Sleep(ctx, s.pauseLeft(time.Now())) {
				return ctx.Err()
			}
			if s.isBanned() || s.pauseLeft(time.Now()) > 0 {
				continue
			}
			err := ask(ctx, s)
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

// fastestFirst returns the peers with these names, fastest first. Nil means all peers.
func (c *Client) fastestFirst(names []string) []*source {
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

var errNoFault = errors.New("no useful answer")

// noPeerError returns ErrNoPeer with the last fault of each peer.
func (c *Client) noPeerError() error {
	all := c.currentSources()
	if len(all) == 0 {
		return fmt.Errorf("%w: no peer is known", ErrNoPeer)
	}
	err := ErrNoPeer
	for _, s := range all {
		err = fmt.Errorf("%w; %s: %w", err, s.Name, cmp.Or(s.lastFault(), errNoFault))
	}
	return err
}
