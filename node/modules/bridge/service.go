package bridge

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/ethsig"
	"github.com/baton-ha/baton/node/admin/health"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/base"
	"github.com/baton-ha/baton/node/internal/server"
)

// Node is a processor or a replica. Both embed *base.Backend, which has most of the methods.
type Node interface {
	Chain
	States
	Started() <-chan struct{}
	NewSender(key client.PrivateKey) *client.NodeSender
	AddService(base.Service) error
}

// ServiceConfig has the keys and the links of a node. Each key gives it a role, and may be nil.
type ServiceConfig struct {
	// Processor signs payments. A replica has no such key, and asks the processors.
	Processor *ethsig.PrivateKey
	Listener  *ethsig.PrivateKey
	Approver  *ethsig.PrivateKey
	// Submitter is the account that pays the gas. Its key is in the providers of the links.
	Submitter *ethsig.Address
	// Links are the ways of the roles to the external chains.
	Links  []Link
	Logger zerolog.Logger
}

// Service is the part of the bridge that runs beside the chain: it answers clients, and runs the roles of its node.
type Service struct {
	*Reader
	roles   *Roles // nil without any
	started <-chan struct{}
}

var _ interface {
	base.Service
	base.Watcher
	server.Bridges
	health.Source
} = (*Service)(nil)

// Attach gives a node the bridge's service. Call it before the node runs. Every node of a chain with bridges needs it.
func Attach(n Node, cfg ServiceConfig) error {
	s := &Service{Reader: &Reader{node: n, payments: &paymentSigner{PrivateKey: cfg.Processor}, log: cfg.Logger}}
	s.started = n.Started()
	if replica, ok := n.(interface{ Upstream() *client.Client }); ok {
		s.payments = askProcessors{replica.Upstream()}
	}
	voter := func(key *ethsig.PrivateKey) *Voter {
		if key == nil {
			return nil
		}
		return &Voter{Key: key, Sender: n.NewSender(key)}
	}
	if cfg.Listener != nil || cfg.Approver != nil || cfg.Submitter != nil {
		s.roles = New(Config{
			Chain: n, Withdrawals: s.Reader, Logger: cfg.Logger, Links: cfg.Links,
			Listener: voter(cfg.Listener), Approver: voter(cfg.Approver), Submitter: cfg.Submitter,
		})
	}
	return n.AddService(s)
}

// Run runs the roles from the start of the node until ctx ends.
func (s *Service) Run(ctx context.Context) {
	if s.roles == nil {
		return
	}
	select {
	case <-s.started:
		s.roles.Run(ctx)
	case <-ctx.Done():
	}
}

// Examine implements health.Source.
func (s *Service) Examine(now time.Time) []api.Problem {
	if s.roles == nil {
		return nil
	}
	return s.roles.problems(now)
}

// Watches implements base.Watcher: each role watches the contracts (PROTOCOL B14).
func (s *Service) Watches() bool { return s.roles != nil }

// Close does nothing: the roles close their connections when Run ends.
func (*Service) Close() error { return nil }

// Describe implements prometheus.Collector.
func (s *Service) Describe(ch chan<- *prometheus.Desc) {
	if s.roles != nil {
		s.roles.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	if s.roles != nil {
		s.roles.Collect(ch)
	}
}
