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

// logInterval is how often a HaltedNode logs the reason for the halt.
const logInterval = 30 * time.Second

// HaltedNode runs instead of the node while a possible split brain keeps its data directory halted
// (internals/recovery.md F4). It exchanges statuses on the peer port, and responds to every client with 503 and the
// reason for the halt. Create it with NewHaltedNode, and call Run once.
type HaltedNode struct {
	agent *Agent
	link  *peer.Link
	api   *server.Placeholder
}

// NewHaltedNode opens the data directory and listens on the peer port, the API port and the admin socket.
func NewHaltedNode(ctx context.Context, cfg Config) (_ *HaltedNode, err error) {
	store, err := cfg.openStore()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, store.Close())
		}
	}()
	h := &HaltedNode{}
	if h.agent, err = newAgent(cfg, store); err != nil {
		return nil, err
	}
	cfg.Peer.Peers = h.agent.recorded.Contacts(cfg.Peer)
	cfg.Peer.Shared = h.agent.Protocol()
	h.link, err = peer.New(cfg.Peer, peer.NoopHandler{}, zerolog.Nop()) //nolint:contextcheck // see Run
	if err != nil {
		return nil, fmt.Errorf("peer link: %w", err)
	}
	if h.api, err = server.StartPlaceholder(ctx, cfg.serverConfig(), cfg.SocketDir, h, cfg.Logger); err != nil {
		return nil, errors.Join(err, h.link.Close())
	}
	return h, nil
}

// HaltReason returns the reason why the node is halted, or "" once the halt has ended.
func (h *HaltedNode) HaltReason() string {
	a := h.agent
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.state.haltReason()
}

// Run serves requests until the halt ends or ctx is canceled, and returns nil in both cases. It closes the data
// directory and the ports before it returns.
func (h *HaltedNode) Run(ctx context.Context) error {
	h.link.Start()
	err := h.awaitDecision(ctx)
	h.api.Close(ctx)
	return errors.Join(err, h.link.Close(), h.agent.store.Close())
}

// awaitDecision exchanges statuses with other nodes, and periodically logs the reason for the halt, until the halt
// ends or ctx is canceled.
func (h *HaltedNode) awaitDecision(ctx context.Context) (err error) {
	for reason := h.HaltReason(); reason != "" && err == nil && ctx.Err() == nil; reason = h.HaltReason() {
		h.agent.cfg.Logger.Error().Msg(reason)
		period, cancel := context.WithTimeout(ctx, logInterval)
		err = h.agent.watchUntil(period, false)
		cancel()
	}
	return err
}
