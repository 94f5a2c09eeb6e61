package roles

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/chain/ethsig"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/fullnode"
	"github.com/baton-ha/baton/node/internal/health"
	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/modules/bridge/ethkey"
)

// Node is the processor or replica that hosts the bridge service. Both embed *fullnode.Backend, which provides most of
// these methods.
type Node interface {
	Chain
	StateSource
	UpgradeNode
	TxSubmitter
	Started() <-chan struct{}
	NewSender(key client.PrivateKey) *client.NodeSender
	AddService(fullnode.Service) error
}

// ServiceConfig contains a node's bridge keys and contract connections. Each key enables a role, and may be nil.
type ServiceConfig struct {
	// Processor is the key that signs payments. It is nil on a replica, which fetches signed payments from the
	// processors.
	Processor *ethkey.PrivateKey
	Listener  *ethkey.PrivateKey
	Approver  *ethkey.PrivateKey
	// Submitter is the external account that pays the gas. Its private key is set in each link's Providers.
	Submitter *ethsig.Address
	// Links configures the connection to each bridge's contract.
	Links []Link
	// DataDir is the node's data directory, in which the service records the approver. "" disables the record.
	DataDir string
	Logger  zerolog.Logger
}

// service is the off-chain part of the bridge. It serves client queries and runs the node's roles.
type service struct {
	*reader
	roles      *Roles // nil if the node has no role
	confirmers []*confirmer
	claimer    *dirClaimer // nil unless the node is an approver
	started    <-chan struct{}
}

var _ interface {
	fullnode.Service
	fullnode.Watcher
	fullnode.RouteProvider
	health.Source
} = (*service)(nil)

// Attach adds the bridge service to a node, and must be called before the node runs. Every node of a chain with
// bridges needs the service, even if it has no role.
func Attach(n Node, cfg ServiceConfig) error {
	s := &service{reader: &reader{node: n, payments: &paymentSigner{PrivateKey: cfg.Processor}, log: cfg.Logger}}
	s.started = n.Started()
	var submitter TxSubmitter = n
	if replica, ok := n.(interface{ Upstream() *client.Client }); ok {
		s.payments = upstreamPayments{replica.Upstream()}
		// A replica that only observes accepts no transactions (internals/execution.md U12).
		submitter = replica.Upstream()
	}
	for _, key := range []*ethkey.PrivateKey{cfg.Listener, cfg.Approver} {
		if key != nil {
			log := cfg.Logger.With().Stringer("address", key.Address()).Logger()
			s.confirmers = append(s.confirmers, &confirmer{node: n, submitter: submitter, key: key, log: log})
		}
	}
	if cfg.DataDir != "" && (cfg.Approver == nil || n.State().Height() == 0) {
		// The directory is new, or may be a copy of an approver's.
		if err := writeOwner(cfg.DataDir, ""); err != nil {
			return err
		}
	}
	if cfg.DataDir != "" && cfg.Approver != nil {
		account := chain.EVMAccount(cfg.Approver.Address())
		s.claimer = &dirClaimer{chain: n, dir: cfg.DataDir, account: account, log: cfg.Logger}
	}
	voter := func(key *ethkey.PrivateKey) *Voter {
		if key == nil {
			return nil
		}
		return &Voter{Key: key, Sender: n.NewSender(key)}
	}
	if cfg.Listener != nil || cfg.Approver != nil || cfg.Submitter != nil {
		s.roles = New(Config{
			Chain: n, Withdrawals: s.reader, Logger: cfg.Logger, Links: cfg.Links,
			Listener: voter(cfg.Listener), Approver: voter(cfg.Approver), Submitter: cfg.Submitter,
		})
	}
	return n.AddService(s)
}

// Run waits for the node to start, and then runs the roles and the confirmers until ctx is canceled.
func (s *service) Run(ctx context.Context) {
	if s.roles == nil {
		return
	}
	select {
	case <-s.started:
		var tasks sync.WaitGroup
		defer tasks.Wait()
		for _, c := range s.confirmers {
			tasks.Go(func() { c.run(ctx) })
		}
		if s.claimer != nil {
			tasks.Go(func() { s.claimer.run(ctx) })
		}
		s.roles.Run(ctx)
	case <-ctx.Done():
	}
}

// Routes implements [fullnode.RouteProvider].
func (s *service) Routes() []server.ReadRoute { return Routes(s.reader) }

// CheckHealth implements health.Source.
func (s *service) CheckHealth(now time.Time) []api.Problem {
	if s.roles == nil {
		return nil
	}
	return s.roles.problems(now)
}

// HasWatcher implements fullnode.Watcher. It returns true if the node has any role, because every such node also
// monitors the contracts (PROTOCOL B14).
func (s *service) HasWatcher() bool { return s.roles != nil }

// Close does nothing: the roles close their connections when Run ends.
func (*service) Close() error { return nil }

// Describe implements prometheus.Collector.
func (s *service) Describe(ch chan<- *prometheus.Desc) {
	if s.roles != nil {
		s.roles.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (s *service) Collect(ch chan<- prometheus.Metric) {
	if s.roles != nil {
		s.roles.Collect(ch)
	}
}
