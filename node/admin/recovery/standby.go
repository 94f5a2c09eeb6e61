package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/server"
	"github.com/baton-ha/baton/node/internal/transport/peer"
)

// logEvery is how often a Standby logs the reason of the halt.
const logEvery = 30 * time.Second

// Standby runs in the place of a node whose directory is halted (PROTOCOL F4). It exchanges statuses on the peer port,
// and answers all clients with 503 and the reason. Make one with NewStandby, and call Run once.
type Standby struct {
	agent *Agent
	link  *peer.Link
	api   *server.Placeholder
}

// NewStandby opens the data directory and listens on the ports of peers and API, and on the admin socket.
func NewStandby(ctx context.Context, cfg Config) (_ *Standby, err error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, store.Close())
		}
	}()
	s := &Standby{}
	if s.agent, err = newAgent(cfg, store); err != nil {
		return nil, err
	}
	cfg.Peer.Peers = s.agent.recorded.Contacts(cfg.Peer)
	cfg.Peer.Shared = s.agent.Protocol()
	s.link, err = peer.New(cfg.Peer, peer.NoopHandler{}, zerolog.Nop()) //nolint:contextcheck // see Run
	if err != nil {
		return nil, fmt.Errorf("peer link: %w", err)
	}
	listener := server.Config{API: cfg.API, Limits: cfg.Limits, Net: cfg.Peer.Net, Machines: cfg.Peer.Hosts()}
	if s.api, err = server.StartPlaceholder(ctx, listener, cfg.SocketDir, s, cfg.Logger); err != nil {
		return nil, errors.Join(err, s.link.Close())
	}
	return s, nil
}

// Waiting returns what the node waits for.
func (s *Standby) Waiting() string {
	a := s.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state.idle()
}

// Run returns nil when a node may run on the directory, or when ctx ends. It closes the directory and the ports.
func (s *Standby) Run(ctx context.Context) error {
	s.link.Start()
	err := s.awaitDecision(ctx)
	s.api.Close(ctx)
	return errors.Join(err, s.link.Close(), s.agent.store.Close())
}

// awaitDecision logs the reason of the halt until the halt or ctx ends.
func (s *Standby) awaitDecision(ctx context.Context) (err error) {
	for why := s.Waiting(); why != "" && err == nil && ctx.Err() == nil; why = s.Waiting() {
		s.agent.cfg.Logger.Error().Msg(why)
		period, cancel := context.WithTimeout(ctx, logEvery)
		err = s.agent.watchUntil(period, false)
		cancel()
	}
	return err
}
