package statesync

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

// readerBuffer is the size of the send buffer of a connection. It is large enough for distant clients.
const readerBuffer = 512 << 10

// Readers serves a [Server] to clients that are no members, on a listener of its own.
type Readers struct {
	// Handler is the Server, behind the checks of the node.
	Handler http.Handler
	// MaxConns bounds the open connections.
	MaxConns int
	// TLS has the certificate for HTTPS. Nil means plain HTTP.
	TLS    *tls.Config
	Logger zerolog.Logger
}

// Serve serves until ctx ends, and then closes the listener and all connections. It returns an error if it has to end
// earlier.
func (r *Readers) Serve(ctx context.Context, l net.Listener) error {
	conns := &fairshare.Listener{Listener: l, Pool: fairshare.NewPool(int64(r.MaxConns)), WriteBuffer: readerBuffer}
	config := r.TLS.Clone()
	if config != nil {
		config.NextProtos = []string{ALPN, "http/1.1"}
	}
	srv := httpserver.New(r.Handler, httpserver.Timeouts{Header: 5 * time.Second, Idle: time.Minute}, 16<<10, r.Logger)
	r.Logger.Info().Stringer("addr", l.Addr()).Msg("serving states and final blocks to readers")
	srv.Start(conns, config)
	var err error
	select {
	case err = <-srv.Failed():
		err = fmt.Errorf("serve readers: %w", err)
	case <-ctx.Done():
	}
	ended, cancel := context.WithCancel(context.WithoutCancel(ctx))
	cancel()
	_ = srv.Shutdown(ended) // closes all connections, since the context has ended
	return err
}
