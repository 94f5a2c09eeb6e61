package evm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// Config describes a contract and the way to it.
type Config struct {
	// URLs of JSON-RPC providers. The package comment explains how several are used.
	URLs []string
	// ChainID is the number of the external chain.
	ChainID uint64
	// Chain is the id of the baton chain. [Client.Check] and [Client.Deploy] need it.
	Chain string
	// Contract is the bridge. It may be zero for [Client.Deploy] and [Client.Balance].
	Contract ethsig.Address
	// Finality decides which blocks are final: "finalized", "safe", "latest", or a number of confirmations. Default:
	// finalized.
	Finality string
	// Key pays for transactions. It may be nil if none are sent.
	Key *ethsig.PrivateKey
	// MaxFeeGwei bounds the fee for a unit of gas. Default: 200. See [AnyFee].
	MaxFeeGwei uint64
	// Patience is the time after which a transaction that is in no block gets a higher fee. Default: 1 minute.
	Patience time.Duration
	// Timeout of a request. Default: 10 seconds.
	Timeout time.Duration
	// Dial connects to the providers. Nil is the network of the machine. Tests use it to run in virtual time.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// AnyFee is the [Config.MaxFeeGwei] of an emergency. It is over 4 Ether for a unit of gas, so it only keeps the sums of
// fees from overflowing.
const AnyFee = math.MaxUint64 / 4 / gwei

// Validate returns all problems of the config.
func (c *Config) Validate() error {
	var problems []error
	if len(c.URLs) == 0 {
		problems = append(problems, errors.New("rpc: no URL"))
	}
	for _, u := range c.URLs {
		if p, err := url.Parse(u); err != nil || (p.Scheme != "http" && p.Scheme != "https") || p.Host == "" {
			// it may contain a secret
			problems = append(problems, errors.New("rpc: a value is not an http or https URL"))
		}
	}
	if c.ChainID == 0 {
		problems = append(problems, errors.New("chain_id is 0"))
	}
	if _, err := parseFinality(c.Finality); err != nil {
		problems = append(problems, err)
	}
	return errors.Join(problems...)
}

// finality is a block tag, or a number of confirmations.
type finality struct {
	tag           string
	confirmations uint64
}

func parseFinality(s string) (finality, error) {
	switch s {
	case "":
		return finality{tag: "finalized"}, nil
	case "finalized", "safe", "latest":
		return finality{tag: s}, nil
	}
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return finality{}, fmt.Errorf("finality %q is not finalized, safe, latest or a number of confirmations", s)
	}
	return finality{tag: "latest", confirmations: n}, nil
}

// Client reads the contract and sends transactions to it. It is safe for concurrent use.
type Client struct {
	config    Config
	finality  finality
	http      *http.Client
	providers []*provider
	outbox    outbox
	first     atomic.Int64  // index of the provider that is used first
	calls     atomic.Uint64 // numbers the calls of execute
}

// New returns a client. It sends no request.
func New(config Config) (*Client, error) {
	if err := config.Validate(); err != nil {
		return nil, err
	}
	config.MaxFeeGwei = cmp.Or(config.MaxFeeGwei, 200)
	config.Patience = cmp.Or(config.Patience, time.Minute)
	config.Timeout = cmp.Or(config.Timeout, 10*time.Second)
	c := &Client{config: config}
	c.finality, _ = parseFinality(config.Finality)
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = 32 // payments are sent concurrently
	// HTTP/2 keeps a silent connection after a request has timed out.
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: config.Timeout, PingTimeout: config.Timeout}
	if config.Dial != nil {
		transport.DialContext, transport.Proxy = config.Dial, nil
	}
	c.http = &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	for _, u := range config.URLs {
		c.providers = append(c.providers, &provider{url: u, http: c.http, timeout: config.Timeout, span: firstSpan})
	}
	c.outbox.flight, c.outbox.asking = make(map[uint64]*transaction), make(chan struct{}, 1)
	return c, nil
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// try runs the operation with one provider after the other, until one succeeds. The next operation begins with that
// provider. If the contract refuses a call, try returns that, and the next operation begins with another provider: this
// one may be wrong.
func (c *Client) try(ctx context.Context, operation func(*provider) error) error {
	first := int(c.first.Load())
	var problems []error
	for i := range c.providers {
		n := (first + i) % len(c.providers)
		p := c.providers[n]
		err := p.check(ctx, c.config.ChainID)
		if err == nil {
			err = operation(p)
		}
		if err == nil {
			c.use(n)
			return nil
		}
		if _, refused := errors.AsType[*RefusedError](err); refused {
			c.use(n + 1)
			return err
		}
		c.Close() // the provider's balancer may choose another server for a new connection
		problems = append(problems, fmt.Errorf("provider %d: %w", n+1, err))
		if ctx.Err() != nil { // this provider may have used all the time, so the next operation begins with another one
			c.use(n + 1)
			break
		}
	}
	return errors.Join(problems...)
}

// ask is [Client.try] for an operation with a result.
func ask[T any](ctx context.Context, c *Client, question func(*provider) (T, error)) (answer T, err error) {
	err = c.try(ctx, func(p *provider) error {
		answer, err = question(p)
		return err
	})
	return answer, err
}

// use lets the next operation begin with provider n. After the last one comes the first.
func (c *Client) use(n int) { c.first.Store(int64(n % len(c.providers))) }

type block struct {
	Number  ethwire.Quantity `json:"number"`
	BaseFee ethwire.Quantity `json:"baseFeePerGas"`
}

func (p *provider) block(ctx context.Context, tag string) (b block, err error) {
	err = p.call(ctx, &b, "eth_getBlockByNumber", tag, false)
	return b, err
}

// final returns the number of the newest final block.
func (p *provider) final(ctx context.Context, f finality) (uint64, error) {
	b, err := p.block(ctx, f.tag)
	n := uint64(b.Number)
	return n - min(n, f.confirmations), err
}

// ChainID returns the number of the external chain that the first provider serves. A [Client] checks the others.
func ChainID(ctx context.Context, urls []string) (uint64, error) {
	c, err := New(Config{URLs: urls, ChainID: 1})
	if err != nil {
		return 0, err
	}
	defer c.Close()
	var id ethwire.Quantity
	err = c.providers[0].call(ctx, &id, "eth_chainId")
	return uint64(id), err
}
