package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// Timeouts limits how long a client of a [Server] may take in each phase of a request. 0 means no limit.
type Timeouts struct {
	Header time.Duration // time to send the request headers
	Read   time.Duration // time to send the entire request, including the body
	Write  time.Duration // time to receive the response, measured from the end of the request headers
	Idle   time.Duration // time between requests on the same connection
}

// Server is an HTTP server that runs on a [fairshare.Listener] and limits the time and memory used by each connection.
// Call [Server.Start] once, and then [Server.Shutdown].
type Server struct {
	http     *http.Server
	listener net.Listener // nil before Start
	closed   atomic.Bool  // set by StopListening
	failed   chan error
	serving  sync.WaitGroup
}

// New returns a Server that has not been started yet. It logs connection errors through [ErrorLog].
func New(handler http.Handler, t Timeouts, maxHeaderBytes int, log zerolog.Logger) *Server {
	return &Server{
		http: &http.Server{
			Handler: handler, ReadHeaderTimeout: t.Header, ReadTimeout: t.Read, WriteTimeout: t.Write,
			IdleTimeout:    t.Idle,
			MaxHeaderBytes: maxHeaderBytes, ErrorLog: ErrorLog(log),
		},
		failed: make(chan error, 1),
	}
}

// Start serves connections from l in the background, using TLS if config is not nil.
func (s *Server) Start(l *fairshare.Listener, config *tls.Config) {
	s.listener = l
	s.http.ConnState = l.ConnState
	var in net.Listener = l
	if config != nil {
		in = tls.NewListener(l, config)
	}
	s.serving.Go(func() {
		if err := s.http.Serve(in); !errors.Is(err, http.ErrServerClosed) && !s.closed.Load() {
			s.failed <- fmt.Errorf("serve on %s: %w", l.Addr(), err)
		}
	})
}

// StopListening closes the listener. Unlike [Server.Shutdown], it keeps serving the open connections, including the
// idle ones.
func (s *Server) StopListening() {
	if s.listener == nil {
		return
	}
	s.closed.Store(true)
	_ = s.listener.Close() // fails only if it is already closed
	s.serving.Wait()
}

// Failed returns a channel that receives an error if the server stops without being asked to.
func (s *Server) Failed() <-chan error { return s.failed }

// Shutdown stops listening and waits for in-flight requests to finish. If ctx is done first, it closes the remaining
// connections and returns the context's error. It may be called more than once, and without a prior [Server.Start].
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = errors.Join(fmt.Errorf("shut down: %w", err), s.http.Close())
	}
	s.serving.Wait()
	return err
}
