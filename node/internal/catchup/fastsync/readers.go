package fastsync

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
)

// readerBuffer is the size of each connection's TCP send buffer. It is large enough for clients on high-latency links.
const readerBuffer = 512 << 10

// ReadOnlyServer exposes a [Server] to non-member clients on a dedicated listener.
type ReadOnlyServer struct {
	// Handler is the Server, wrapped in the node's access checks.
	Handler http.Handler
	// MaxConns limits the number of open connections.
	MaxConns int
	// TLS is the configuration for HTTPS. If it is nil, plain HTTP is served.
	TLS    *tls.Config
	Logger zerolog.Logger
}

// Serve serves requests on l until ctx is done, and then closes the listener and all connections. It returns an error
// if the server fails before that.
func (r *ReadOnlyServer) Serve(ctx context.Context, l net.Listener) error {
	conns := &fairshare.Listener{Listener: l, Pool: fairshare.NewPool(int64(r.MaxConns)), WriteBuffer: readerBuffer}
	config := r.TLS.Clone()
	if config != nil {
		config.NextProtos = []string{ALPN, "http/1.1"}
	}
	srv := httpserver.New(r.Handler, httpserver.Timeouts{Header: 5 * time.Second, Idle: time.Minute}, 16<<10, r.Logger)
	r.Logger.Info().Stringer("addr", l.Addr()).Msg("serving snapshots and blocks on the read-only sync listener")
	srv.Start(conns, config)
	var err error
	select {
	case err = <-srv.Failed():
		err = fmt.Errorf("read-only sync listener: %w", err)
	case <-ctx.Done():
	}
	ended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	cancel()
	_ = srv.Shutdown(ended) // the context is already cancelled, so all connections are closed immediately
	return err
}
