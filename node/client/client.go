package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/internal/hedge"
	"github.com/baton-ha/baton/raftify/reachable"
)

var (
	// ErrUnavailable is returned when ctx ended before any node accepted the request. A transaction was certainly not
	// proposed.
	ErrUnavailable = errors.New("no node accepted the request")
	// ErrUnknownOutcome is returned when ctx ended before a final answer, but a node may have accepted the transaction.
	// It may or may not become final. Submit the same transaction again to get the result. It is also returned when,
	// after such an attempt, a node refuses the request without a look at the transaction, as with bad_token.
	ErrUnknownOutcome = errors.New("the outcome of the transaction is unknown: submit the same transaction again")
	// ErrEarlierAttempt is joined to an [*APIError] that refuses a transaction, such as rejected or bad_nonce, when
	// another node, which did not answer, may still have the transaction. That copy could still be executed, until its
	// nonce is used or its max_height has passed. A [Sender] cancels the copy instead of returning this error.
	ErrEarlierAttempt = errors.New("a node that did not answer may still hold the transaction")
)

// These types are those of the API's JSON.
type (
	// Height is the position of a block in the chain.
	Height = block.Height
	// Receipt is the position of a final transaction in the chain.
	Receipt = api.Receipt
	// Outcome is the result of one transaction of [Client.SubmitAll].
	Outcome = api.Outcome
	// Account is the state of an account.
	Account = api.Account
	// Status is a node's status and its view of the cluster.
	Status = api.Status
	// Block is a final block.
	Block = api.Block
	// Event is one entry of the event stream.
	Event = api.Event
	// BlockEvents has the events that the application emitted in a block.
	BlockEvents = api.BlockEvents
	// StreamPosition identifies the last block that a subscriber has processed.
	StreamPosition = api.StreamPosition
	// APIError is an error answer with its status, code, message and, for bad_nonce, the expected nonce.
	APIError = api.Error
)

// Options configure a [Client]. A zero field means the default.
type Options struct {
	// HTTP sends the requests. It must not follow redirects and needs no timeout. The default is a client of this
	// package. With a transport that does not report connections through net/http/httptrace, as [http.Transport] does,
	// every failed request counts as possibly delivered.
	HTTP *http.Client
	// Token is the bearer token for nodes with api.auth. All nodes of the client receive it.
	Token string
	// Chain is the chain's identity from a trusted source, such as the genesis file. The default is what the nodes
	// report. See [Client.Chain].
	Chain Chain
	// Signers has the keys that sign blocks: chain.Genesis.Signers, or an earlier result of [Client.Signers]. Only the
	// methods that verify need it.
	Signers block.Signers
	// Hedge is the time without an answer after which the request is also sent to the next node. It doubles with each
	// further node. The default follows the latency that the client has seen, between 40 ms and 3 s. Before the first
	// answer it is 250 ms.
	Hedge time.Duration
	// AttemptTimeout bounds the request to one node. It should exceed the 30 s after which a node answers
	// unknown_outcome. The default is 40 s.
	AttemptTimeout time.Duration
	// BackoffMin and BackoffMax bound the wait before a node is used again. The wait doubles each time, and up to half
	// of it is random. The defaults are 100 ms and 3 s.
	BackoffMin, BackoffMax time.Duration
	// StreamSilence is the time without data after which an event stream counts as broken. The default is 1.2 s, which
	// is three heartbeats of a node. While no node answers at all, the time to connect doubles with each round,
	// for slow networks and name servers.
	StreamSilence time.Duration
}

// Client sends requests to the nodes of one cluster. Make one with [New].
type Client struct {
	urls    []string
	opts    Options
	signers knownSigners
	chain   atomic.Pointer[Chain] // as reported by the nodes
	next    atomic.Uint64         // index of the first node to use: the last one that gave a final answer

	oneName  bool          // the only URL has a host name, which may have an address for each node
	rotation atomic.Uint32 // selects the address of that name that new connections try first

	latencies [kinds]hedge.Estimator

	gatherers map[string]*gatherer // by the URL to which they post; never changed
}

// New returns a client for the nodes at urls, such as "http://10.0.0.1:7002". It does not connect yet.
func New(urls []string, opts Options) (*Client, error) {
	if len(urls) == 0 {
		return nil, errors.New("client: no API address")
	}
	c := &Client{opts: opts, gatherers: map[string]*gatherer{}}
	c.signers.list = opts.Signers
	for _, text := range urls {
		if strings.ContainsAny(text, "@?#") { // errors name a node by its address, so that must have no secret
			return nil, errors.New("client: an API address must have no user and no query: use a token")
		}
		u, err := url.Parse(strings.TrimSpace(text))
		if err != nil || (u.Scheme != "http" && u.Scheme != "https") || u.Host == "" {
			return nil, fmt.Errorf("client: API address %q: must look like http://host:port", text)
		}
		c.oneName = len(urls) == 1 && net.ParseIP(u.Hostname()) == nil
		c.urls = append(c.urls, strings.TrimRight(u.String(), "/"))
	}
	for _, base := range c.urls {
		for _, wait := range []api.Wait{api.WaitFinal, api.WaitAccepted} {
			to := submitURL(base, wait)
			c.gatherers[to] = &gatherer{client: c, url: to}
		}
	}
	c.opts.AttemptTimeout = orDefault(opts.AttemptTimeout, 40*time.Second)
	c.opts.BackoffMin = orDefault(opts.BackoffMin, 100*time.Millisecond)
	c.opts.BackoffMax = max(orDefault(opts.BackoffMax, 3*time.Second), c.opts.BackoffMin)
	c.opts.StreamSilence = orDefault(opts.StreamSilence, 3*api.StreamHeartbeat)
	if c.opts.HTTP == nil {
		c.opts.HTTP = DefaultHTTP()
	}
	return c, nil
}

// URLs returns the addresses of the nodes in the given order.
func (c *Client) URLs() []string { return slices.Clone(c.urls) }

// Prefer has the next requests begin with the node at url, if that is one of [Client.URLs].
func (c *Client) Prefer(url string) {
	if i := slices.Index(c.urls, strings.TrimRight(url, "/")); i >= 0 {
		c.next.Store(uint64(i))
	}
}

// Close closes idle connections. The client can still be used.
func (c *Client) Close() { c.opts.HTTP.CloseIdleConnections() }

// DefaultHTTP returns an HTTP client that detects unreachable hosts within seconds. It does not follow redirects,
// because nodes send none.
func DefaultHTTP() *http.Client {
	h := NewHTTP((&net.Dialer{KeepAlive: 10 * time.Second}).DialContext)
	h.Transport.(*http.Transport).Proxy = http.ProxyFromEnvironment
	return h
}

const dialTimeout = 2 * time.Second

// NewHTTP returns a client for Options.HTTP that opens its connections with dial, without a proxy. Apart from that it
// is like the default.
func NewHTTP(dial func(ctx context.Context, network, address string) (net.Conn, error)) *http.Client {
	return &http.Client{
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				// the transport goes on after the end of the request
				return reachable.Dial(ctx, dial, network, address, dialTimeout)
			},
			TLSHandshakeTimeout:   5 * time.Second,
			ExpectContinueTimeout: time.Second,
			MaxIdleConnsPerHost:   256,
			IdleConnTimeout:       time.Minute,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

func orDefault(d, def time.Duration) time.Duration {
	if d <= 0 {
		return def
	}
	return d
}

// outcome is the result of one attempt.
type outcome int

const (
	// final: the answer counts, whether it is a receipt or a rejection.
	final outcome = iota + 1
	// notProposed: the node did nothing with the request.
	notProposed
	// unknown: the node may have accepted the request.
	unknown
)

// errNotSent is returned when there was no connection, so that the node did not receive the request.
var errNotSent = errors.New("not sent")

// classify maps an error to an outcome. An answer about the request itself is final. After an error of a node, or of
// something between client and node, the request is sent to another node.
func classify(err error) outcome {
	var answer *APIError
	switch {
	case err == nil:
		return final
	case errors.Is(err, errNotSent):
		return notProposed
	case !errors.As(err, &answer):
		return unknown
	}
	switch {
	case answer.Code == api.CodeNoLeader || answer.Code == api.CodeOverloaded || answer.Code == api.CodeNoSpace:
		return notProposed
	case answer.Code == "" || answer.Status >= 500 || answer.Status == http.StatusRequestTimeout:
		return unknown
	default:
		return final
	}
}

// leaveAddress moves a client that has a single host name to the next address of that name, if err is the failure of a
// node. Otherwise the client would keep using a node that accepts connections but is frozen or cut off. rotation is the
// value at the start of the failed request, so that concurrent failures advance by only one address.
func (c *Client) leaveAddress(rotation uint32, err error) {
	if !c.oneName || classify(err) == final || IsCode(err, api.CodeOverloaded) || errors.Is(err, context.Canceled) {
		return
	}
	if c.rotation.CompareAndSwap(rotation, rotation+1) {
		c.Close()
	}
}

// backoff returns the wait before a node is used for the n-th time again, from 0. It is never shorter than the node's
// Retry-After. After many failures it also closes the idle connections: they may all be dead, or lead through a
// balancer to a node that is cut off.
func (c *Client) backoff(n int, err error) time.Duration {
	const reconnectAfter = 5
	answer, answered := errors.AsType[*APIError](err)
	if n >= reconnectAfter && (!answered || answer.Code != api.CodeOverloaded) {
		c.Close()
	}
	wait := c.opts.BackoffMax
	if n < 16 { // the doubling exceeds every bound before
		wait = min(c.opts.BackoffMin<<n, c.opts.BackoffMax)
	}
	half := int64(wait / 2)
	wait = time.Duration(half + rand.Int64N(half+1))
	if answered && answer.RetryAfter > wait {
		// A random addition spreads the clients that got the same Retry-After.
		wait = answer.RetryAfter + time.Duration(rand.Int64N(int64(c.opts.BackoffMin)+1))
	}
	return wait
}
