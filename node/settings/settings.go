// Package settings has the sections of config.json that processors and replicas share. Each section is declared once,
// with its keys, its defaults and its bounds. Package config fills the structs from the file, and the parts of a node
// read the same structs.
//
// Fields with the tag `json:"-"` have no key: only a program that embeds a node can change them. The comments and tags
// of the other fields are the source of node/docs/CONFIG.md, as package config describes.
package settings

import (
	"crypto/tls"
	"errors"
	"fmt"
	"math"
	"regexp"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

// Sections has all sections. Start from [Default].
type Sections struct {
	API       API
	Limits    Limits
	State     State
	Retention Retention
	Scrub     Scrub
	Sync      Sync
}

// Default returns the settings for a machine with a few gigabytes of memory. API.Listen is empty.
func Default() Sections {
	return Sections{
		API: API{
			Page:          true,
			Hosts:         []string{},
			Origins:       []string{},
			Proxies:       []string{},
			Indexers:      []string{},
			HeaderTimeout: 5 * time.Second,
			BodyTimeout:   15 * time.Second,
			WriteTimeout:  15 * time.Second,
			IdleTimeout:   2 * time.Minute,
			SubmitTimeout: 30 * time.Second,
			QueryTimeout:  10 * time.Second,
			Heartbeat:     api.StreamHeartbeat,
		},
		Limits: Limits{
			BodyBytes:    maxBodyBytes,
			Connections:  8192,
			OpenRequests: 4096,
			OpenReads:    512,
			EventStreams: 512,
			MempoolTxs:   50_000,
			MempoolBytes: 64 << 20,
			BlockTxs:     4096,
			BlockBytes:   2 << 20,
			BlockWork:    Duration(10 * time.Millisecond),
			ChainBytes:   DefaultChainBytes,
			ChainBurst:   DefaultChainBurst,
			PeerQueue:    4096,
			FreeBytes:    256 << 20,

			StoreCacheBytes: 64 << 20,
			StateCacheBytes: 192 << 20,

			HeldBytes:    128 << 20,
			HeaderBytes:  16 << 10,
			Inflight:     16,
			PendingTxs:   16384,
			PendingBytes: 64 << 20,
			PendingFor:   30 * time.Second,
			AheadTxs:     64,
			AheadWait:    2 * time.Second,
		},
		State: State{Keep: 4, CheckpointBlocks: 1000, CheckpointBytes: 64 << 20},
		Scrub: Scrub{Interval: Duration(24 * time.Hour), BytesPerSecond: 4 << 20},
		Sync:  Sync{Mode: ModeState, Rate: 8 << 20, Sources: []string{}},
	}
}

// Validate returns all problems of s, joined, each a [FieldError]. Addresses to listen on are checked by listening.
func (s *Sections) Validate() error {
	var p Problems
	s.API.Check(&p)
	s.Limits.Check(&p)
	s.State.Check(&p)
	s.Retention.Check(&p)
	s.Scrub.Check(&p)
	s.Sync.Check(&p)
	return errors.Join(p...)
}

const (
	maxBodyBytes  = block.MaxPayloadBytes
	maxBlockBytes = block.MaxBlockBytes
	maxBlockWork  = 250 * time.Millisecond // the followers need as long, and the leader waits about a second for them
	maxQueue      = 1 << 24
	minCacheBytes = 1 << 20
	maxCacheBytes = min(1<<40, math.MaxInt)
	minRetention  = 1000           // blocks; nodes need them after a short absence
	minReceipts   = 24 * time.Hour // a client that was offline for a night still gets its answer
)

// API is the api section.
type API struct {
	// Listen is the address and port of the HTTP API. An embedding program may use port 0 for a free port.
	Listen string `json:"listen"`
	// Page enables the status page at / of api.listen.
	Page bool `json:"page"`
	// RequireGenesis rejects transactions that do not name the genesis block, because they would also be valid on other
	// chains with the same id. It should be the same on all nodes: any node without it accepts such transactions.
	RequireGenesis bool `json:"require_genesis"`
	// TLSCert is the PEM file of the certificate chain. Without it the API uses plain HTTP. A reload replaces the
	// certificate, but switching TLS on or off needs a restart.
	TLSCert string `json:"tls_cert" reload:"yes"`
	// TLSKey is the PEM file of the certificate's private key.
	TLSKey string `json:"tls_key" reload:"yes"`
	// Auth is the file of the bearer tokens that clients need, here and at sync.listen. Without it nobody needs one.
	Auth string `json:"auth" reload:"yes"`
	// RateLimit is how many requests a second one client may make; 0 means no limit. Further requests are
	// answered 429. Each transaction of a list counts. Health checks, metrics and the files of the page do not.
	RateLimit int `json:"rate_limit" unit:"requests a second" reload:"yes"`
	// RateBurst is how many requests a client may make at once after a pause. 0 means api.rate_limit.
	RateBurst int `json:"rate_burst" unit:"requests" reload:"yes"`
	// Hosts are additional host names, without ports, that requests to a loopback address may carry in their Host
	// header. Loopback addresses and localhost are always accepted. Other names are answered 421.
	Hosts []string `json:"hosts"`
	// Origins are the web pages that may use the API from a browser, such as https://shop.example.com. The port may be
	// *, as in http://localhost:*, and * alone allows all pages. By default only the node's own page may.
	Origins []string `json:"origins"`
	// Proxies are the load balancers and replicas in front of the node, as IP addresses or networks such as
	// 10.0.0.0/24. The node identifies clients behind them by X-Forwarded-For.
	Proxies []string `json:"proxies"`
	// Indexers are the URLs of the APIs of nodes with an index. A node without one passes requests for it on to them.
	Indexers []string `json:"indexers"`

	// Certificate enables HTTPS. Package config reads it from TLSCert and TLSKey. It may be nil.
	Certificate *tls.Certificate `json:"-"`
	// ValidTokens is the content of Auth, which package config reads. Nil means that nobody needs a token.
	ValidTokens Tokens `json:"-"`
	// HeaderTimeout is the time for sending the header of a request.
	HeaderTimeout time.Duration `json:"-"`
	// BodyTimeout is the time for sending a request, header and body. After it the answer is 408.
	BodyTimeout time.Duration `json:"-"`
	// WriteTimeout is how long a client may read nothing of an answer. On average it must read 64 KiB a second.
	WriteTimeout time.Duration `json:"-"`
	// IdleTimeout is how long a connection may be idle between two requests.
	IdleTimeout time.Duration `json:"-"`
	// SubmitTimeout is how long a client waits for a transaction before the answer is 504.
	SubmitTimeout time.Duration `json:"-"`
	// QueryTimeout is how long a read may take before the answer is 503.
	QueryTimeout time.Duration `json:"-"`
	// Heartbeat is the time between two comments on an idle event stream.
	Heartbeat time.Duration `json:"-"`
}

// Check adds the problems of the section to p.
func (a *API) Check(p *Problems) {
	for i, url := range a.Indexers {
		if err := CheckSource(url); err != nil {
			p.Add(fmt.Sprintf("api.indexers[%d]", i), url, "the http or https URL of an indexer's API")
		}
	}
	if (a.TLSCert == "") != (a.TLSKey == "") {
		p.Add("api.tls_cert", a.TLSCert, "both api.tls_cert and api.tls_key, or neither")
	}
	p.InRange("api.rate_limit", a.RateLimit, 0, maxQueue)
	p.InRange("api.rate_burst", a.RateBurst, 0, maxQueue)
	for i, host := range a.Hosts {
		if !ValidHost(host) {
			p.Add(fmt.Sprintf("api.hosts[%d]", i), host, "a host name or IP address without a port")
		}
	}
	// Browsers compare origins as texts, so only the form that they send can match.
	origin := regexp.MustCompile(`^(\*|[a-z][a-z0-9+.-]*://([a-z0-9._-]+|\[[0-9a-f:]+\])(:\*|:[1-9][0-9]{0,4})?)$`)
	defaultPort := regexp.MustCompile(`^(http://.*:80|https://.*:443)$`)
	for i, text := range a.Origins {
		if !origin.MatchString(text) || defaultPort.MatchString(text) {
			p.Add(fmt.Sprintf("api.origins[%d]", i), text, "an origin in lower case without a path and without a "+
				"default port, such as https://shop.example.com or http://localhost:*, or * for all")
		}
	}
	for i, proxy := range a.Proxies {
		if _, err := ParseNetwork(proxy); err != nil {
			p.Add(fmt.Sprintf("api.proxies[%d]", i), proxy, "an IP address, or a network such as 10.0.0.0/24")
		}
	}
	positive(p, "API.HeaderTimeout", a.HeaderTimeout)
	positive(p, "API.WriteTimeout", a.WriteTimeout)
	positive(p, "API.IdleTimeout", a.IdleTimeout)
	positive(p, "API.SubmitTimeout", a.SubmitTimeout)
	positive(p, "API.QueryTimeout", a.QueryTimeout)
	positive(p, "API.Heartbeat", a.Heartbeat)
	if a.HeaderTimeout > a.BodyTimeout {
		p.Add("API.HeaderTimeout", a.HeaderTimeout, "at most BodyTimeout (%v)", a.BodyTimeout)
	}
}

// Limits is the limits section. All values except ChainBytes must be at least 1, and caches at least 1 MiB.
type Limits struct {
	// Connections bounds the open API connections. When this limit or one of the next three is reached, the client
	// that holds the most gives way to one that holds less, or is itself answered 429.
	Connections int `json:"connections" unit:"connections"`
	// OpenRequests bounds the transactions that clients wait for.
	OpenRequests int `json:"open_requests" unit:"transactions"`
	// OpenReads bounds the other running requests.
	OpenReads int `json:"open_reads" unit:"requests"`
	// EventStreams bounds the open /v1/events streams.
	EventStreams int `json:"event_streams" unit:"streams"`
	// BlockWork is the time after which the leader executes no further transaction for a block. Rejected ones count,
	// too. A client that keeps the leader busy delays the others by a few times as much.
	BlockWork Duration `json:"block_work"`
	// ChainBytes bounds the average growth of the chain: its blocks, their writes and their events. 0 means no limit.
	// Near the limit, transactions are answered 429, large ones first.
	ChainBytes int `json:"chain_bytes" unit:"bytes a second" reload:"yes"`
	// ChainBurst bounds how much the chain may grow at once after a pause, in addition to limits.chain_bytes.
	ChainBurst int `json:"chain_burst" unit:"bytes" reload:"yes"`
	// FreeBytes is the free space that the disk of data_dir should have. With less, the node transfers leadership. With
	// less than a quarter of it, a leader answers new transactions with 507 (PROTOCOL R24).
	FreeBytes int `json:"free_bytes" unit:"bytes"`
	// StoreCacheBytes is the memory for recent blocks and for the cache of the database.
	StoreCacheBytes int `json:"store_cache_bytes" unit:"bytes"`
	// StateCacheBytes is the memory for state nodes that are also on the disk. New state since the last checkpoint is
	// not included.
	StateCacheBytes int `json:"state_cache_bytes" unit:"bytes"`

	// BodyBytes is the largest request body in bytes. Larger ones are answered 413.
	BodyBytes int `json:"-"`
	// MempoolTxs bounds the transactions that wait to be proposed, and MempoolBytes their size.
	MempoolTxs   int `json:"-"`
	MempoolBytes int `json:"-"`
	// BlockTxs is the largest number of transactions in a block, and BlockBytes their largest size.
	BlockTxs   int `json:"-"`
	BlockBytes int `json:"-"`
	// PeerQueue bounds the messages that wait to be sent to one peer.
	PeerQueue int `json:"-"`
	// HeldBytes bounds the memory for received bodies and for answers that are being sent.
	HeldBytes int `json:"-"`
	// HeaderBytes bounds the header of a request.
	HeaderBytes int `json:"-"`
	// Inflight is how many blocks may be proposed and not yet committed. If the majority is near, 4 are the most.
	Inflight int `json:"-"`
	// PendingTxs and PendingBytes bound the transactions that this node took from clients and that are not final yet.
	// PendingFor is how long such a transaction may wait for its answer.
	PendingTxs   int           `json:"-"`
	PendingBytes int           `json:"-"`
	PendingFor   time.Duration `json:"-"`
	// AheadTxs bounds the transactions of one account that wait for an earlier nonce, and AheadWait their time.
	AheadTxs  int           `json:"-"`
	AheadWait time.Duration `json:"-"`
}

// Check adds the problems of the section to p.
func (l *Limits) Check(p *Problems) {
	p.InRange("Limits.BodyBytes", l.BodyBytes, 1024, maxBodyBytes)
	p.InRange("limits.connections", l.Connections, 1, maxQueue)
	p.InRange("limits.open_requests", l.OpenRequests, 1, maxQueue)
	p.InRange("limits.open_reads", l.OpenReads, 1, maxQueue)
	p.InRange("limits.event_streams", l.EventStreams, 1, maxQueue)
	p.InRange("Limits.MempoolTxs", l.MempoolTxs, 1, maxQueue)
	p.InRange("Limits.MempoolBytes", l.MempoolBytes, maxBodyBytes, 1<<31-1)
	p.InRange("Limits.BlockTxs", l.BlockTxs, 1, block.MaxTxs)
	p.InRange("Limits.BlockBytes", l.BlockBytes, maxBodyBytes, maxBlockBytes)
	if l.BlockWork.Std() < time.Millisecond || l.BlockWork.Std() > maxBlockWork {
		p.Add("limits.block_work", l.BlockWork.Std(), "1ms to %v", maxBlockWork)
	}
	p.InRange("limits.chain_bytes", l.ChainBytes, 0, 1<<40)
	p.InRange("limits.chain_burst", l.ChainBurst, 2*maxBlockBytes, 1<<50)
	p.InRange("Limits.PeerQueue", l.PeerQueue, 16, maxQueue)
	p.InRange("limits.free_bytes", l.FreeBytes, 1, 1<<50)
	p.InRange("limits.store_cache_bytes", l.StoreCacheBytes, minCacheBytes, maxCacheBytes)
	p.InRange("limits.state_cache_bytes", l.StateCacheBytes, minCacheBytes, maxCacheBytes)
	if l.BodyBytes > l.BlockBytes && l.BlockBytes >= maxBodyBytes {
		p.Add("Limits.BodyBytes", l.BodyBytes, "at most Limits.BlockBytes (%d)", l.BlockBytes)
	}
	p.InRange("Limits.HeldBytes", l.HeldBytes, min(l.BodyBytes, maxBodyBytes), math.MaxInt)
	positive(p, "Limits.HeaderBytes", l.HeaderBytes)
	positive(p, "Limits.Inflight", l.Inflight)
	positive(p, "Limits.PendingTxs", l.PendingTxs)
	positive(p, "Limits.PendingBytes", l.PendingBytes)
	positive(p, "Limits.PendingFor", l.PendingFor)
	positive(p, "Limits.AheadTxs", l.AheadTxs)
	positive(p, "Limits.AheadWait", l.AheadWait)
}

// The default limits of the chain's growth: at full speed the burst lasts for more than two hours.
const (
	DefaultChainBytes = 3 << 20
	DefaultChainBurst = 8 << 30
)
