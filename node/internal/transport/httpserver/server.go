package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/internal/transport/fairshare"
)

// Timeouts bounds the time that a client of a [Server] may take. 0 is no limit.
type Timeouts struct {
	Header time.Duration // to send the header of a request
	Read   time.Duration // to send a request, header and body
	Write  time.Duration // to receive an answer, from the end of the request's header on
	Idle   time.Duration // between two requests of a connection
}

// Server is an HTTP server on a [fairshare.Listener], with bounds on time and memory for every connection. Call
// [Server.Start] once, then [Server.Shutdown].
type Server struct {
	http    *http.Server
	failed  chan error
	serving sync.WaitGroup
}

// New returns a server that does not serve yet. It logs errors of connections with [ErrorLog].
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

// Start serves the connections of l in the background. With a config it serves TLS.
func (s *Server) Start(l *fairshare.Listener, config *tls.Config) {
	s.http.ConnState = l.ConnState
	var in net.Listener = l
	if config != nil {
		in = tls.NewListener(l, config)
	}
	s.serving.Go(func() {
		if err := s.http.Serve(in); !errors.Is(err, http.ErrServerClosed) {
			s.failed <- fmt.Errorf("serve on %s: %w", l.Addr(), err)
		}
	})
}

// Failed receives one error if the server stops without [Server.Shutdown].
func (s *Server) Failed() <-chan error { return s.failed }

// Shutdown stops listening and waits for the running requests until ctx ends. It then closes the remaining connections
// and returns ctx's error. It may be called more than once, and without [Server.Start].
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	if err != nil {
		err = errors.Join(fmt.Errorf("shut down: %w", err), s.http.Close())
	}
	s.serving.Wait()
	return err
}
