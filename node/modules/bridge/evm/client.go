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

	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
	"github.com/baton-ha/baton/node/modules/bridge/evm/ethwire"
)

// Config identifies a bridge contract and configures how a [Client] connects to it.
type Config struct {
	// URLs lists the JSON-RPC providers. See the package documentation for how the client fails over between them.
	URLs []string
	// ChainID is the Ethereum chain id of the external chain.
	ChainID uint64
	// Chain is the id of the baton chain. [Client.Check] and [Client.Deploy] need it.
	Chain string
	// Contract is the address of the bridge contract. [Client.Deploy] and [Client.Balance] do not need it.
	Contract ethsig.Address
	// Finality decides which blocks are final: "finalized", "safe", "latest", or a number of confirmations. Default:
	// finalized.
	Finality string
	// Key signs and pays for transactions. It may be nil for a read-only client.
	Key *ethkey.PrivateKey
	// MaxFeeGwei is the maximum fee per unit of gas, in gwei. Default: 200. See [AnyFee].
	MaxFeeGwei uint64
	// ResendAfter is how long the client waits for a transaction to be mined before it raises the fee. Default: 1
	// minute.
	ResendAfter time.Duration
	// Timeout limits each JSON-RPC request. Default: 10 seconds.
	Timeout time.Duration
	// Dial, if not nil, replaces the default dialer for provider connections. Tests use it to run in virtual time.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// AnyFee is a [Config.MaxFeeGwei] that effectively removes the fee cap, for emergency calls. At over 4 Ether per unit
// of gas, it only keeps the fee arithmetic from overflowing.
const AnyFee = math.MaxUint64 / 4 / gwei

// Validate checks the configuration and reports all problems in one error.
func (c *Config) Validate() error {
	var problems []error
	if len(c.URLs) == 0 {
		problems = append(problems, errors.New("rpc: at least one URL is required"))
	}
	for _, u := range c.URLs {
		if p, err := url.Parse(u); err != nil || (p.Scheme != "http" && p.Scheme != "https") || p.Host == "" {
			// Do not include the URL in the error, because it may contain an API key.
			problems = append(problems, errors.New("rpc: every entry must be an http or https URL"))
		}
	}
	if c.ChainID == 0 {
		problems = append(problems, errors.New("chain_id must not be 0"))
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
	calls     atomic.Uint64 // gives each call of execute a unique task id
}

// New validates config and returns a client. It does not contact any provider.
func New(config Config) (*Client, error) {
	if err := config.Validate(); err != nil {
		return nil, err
	}
	config.MaxFeeGwei = cmp.Or(config.MaxFeeGwei, 200)
	config.ResendAfter = cmp.Or(config.ResendAfter, time.Minute)
	config.Timeout = cmp.Or(config.Timeout, 10*time.Second)
	c := &Client{config: config}
	c.finality, _ = parseFinality(config.Finality)
	transport := http.DefaultTransport.(*http.Transport).Clone()
	transport.MaxIdleConnsPerHost = 32 // payments are sent concurrently
	// HTTP/2 keeps reusing a dead connection after a request has timed out, so use pings to detect and close it.
	transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: config.Timeout, PingTimeout: config.Timeout}
	if config.Dial != nil {
		transport.DialContext, transport.Proxy = config.Dial, nil
	}
	c.http = &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	for _, u := range config.URLs {
		c.providers = append(c.providers, &provider{url: u, http: c.http, timeout: config.Timeout})
	}
	c.outbox.inFlight, c.outbox.refreshMu = make(map[uint64]*transaction), make(chan struct{}, 1)
	return c, nil
}

// Close closes idle connections.
func (c *Client) Close() { c.http.CloseIdleConnections() }

// tryProviders runs operation against each provider in turn until one succeeds, and makes that provider the first
// choice for the next operation. If the contract reverts the call, tryProviders returns the [RevertError] immediately,
// but starts the next operation with a different provider in case this one was wrong.
func (c *Client) tryProviders(ctx context.Context, operation func(*provider) error) error {
	first := int(c.first.Load())
	var problems []error
	for i := range c.providers {
		n := (first + i) % len(c.providers)
		p := c.providers[n]
		err := p.checkChainID(ctx, c.config.ChainID)
		if err == nil {
			err = operation(p)
		}
		if err == nil {
			c.preferProvider(n)
			return nil
		}
		if _, refused := errors.AsType[*RevertError](err); refused {
			c.preferProvider(n + 1)
			return err
		}
		c.Close() // on a new connection, the provider's load balancer may pick a healthier server
		problems = append(problems, fmt.Errorf("provider %d: %w", n+1, err))
		// This provider may have used up the whole deadline, so start the next operation with a different one.
		if ctx.Err() != nil {
			c.preferProvider(n + 1)
			break
		}
	}
	return errors.Join(problems...)
}

// query is like [Client.tryProviders], for an operation that returns a value.
func query[T any](ctx context.Context, c *Client, question func(*provider) (T, error)) (resp T, err error) {
	err = c.tryProviders(ctx, func(p *provider) error {
		resp, err = question(p)
		return err
	})
	return resp, err
}

// preferProvider makes provider n, modulo the number of providers, the first choice for the next operation.
func (c *Client) preferProvider(n int) { c.first.Store(int64(n % len(c.providers))) }

type block struct {
	Number  ethwire.Quantity `json:"number"`
	BaseFee ethwire.Quantity `json:"baseFeePerGas"`
}

func (p *provider) block(ctx context.Context, tag string) (b block, err error) {
	err = p.call(ctx, &b, "eth_getBlockByNumber", tag, false)
	return b, err
}

// finalBlock returns the number of the latest block that is final according to f.
func (p *provider) finalBlock(ctx context.Context, f finality) (uint64, error) {
	b, err := p.block(ctx, f.tag)
	n := uint64(b.Number)
	return n - min(n, f.confirmations), err
}

// ChainID returns the Ethereum chain id reported by the first provider in urls. The other providers are checked later,
// when a [Client] first uses them.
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
