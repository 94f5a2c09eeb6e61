package fastsync

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
	"github.com/baton-ha/baton/node/internal/catchup/pace"
	"github.com/baton-ha/baton/node/internal/transport/fairshare"
	"github.com/baton-ha/baton/node/internal/transport/httpserver"
)

// ServerConfig configures a Server.
type ServerConfig struct {
	// Store is the store to read from. The caller keeps ownership.
	Store *blockstore.Store
	// Chain supplies final blocks, and may have the latest blocks before the store does. It may be nil if the store's
	// states are never pruned.
	Chain Chain
	// Signers supplies the rotations of the processor key. If it is nil, the server reports no rotations.
	Signers SignerList
	// Cluster supplies the cluster ID that is included in every response to a member. It may be nil.
	Cluster Cluster
	// ChainID and Genesis identify the chain. Genesis is the hash of block 0.
	ChainID string
	Genesis block.Hash
	// Rate limits the total bytes per second sent to all clients, where 0 means unlimited. Members' repair requests
	// are exempt.
	Rate int64
	// CPU is the machine on which the server paces its reads. If it is nil, the real CPU is used.
	CPU pace.CPU
	// MaxRequests limits the number of concurrent requests. It applies separately to members and to other clients.
	// Excess requests receive status 503. The default is 8.
	MaxRequests int
	Logger      zerolog.Logger
	// Repairer is notified of corruption errors, and is normally a *repair.Repairer. If it is nil, the errors are only
	// logged.
	Repairer interface{ Report(err error) bool }
}

// Chain provides access to a node's final blocks and stored states. See execution.FinalChain.
type Chain interface {
	Final(h block.Height) (block.Final, error)
	// HoldStates prevents stored states, and the blocks that follow them, from being pruned until release is called.
	// The server calls it when a client starts to download a state.
	HoldStates() (release func())
	// RequestCheckpoint requests a checkpoint of the latest final state, without waiting for it to be written.
	// It returns an error if the checkpoint may not fit on the disk.
	RequestCheckpoint() error
}

// storedChain implements Chain for a store that is not attached to a running node.
type storedChain struct{ *blockstore.Store }

func (storedChain) HoldStates() (release func()) { return func() {} }

func (storedChain) RequestCheckpoint() error { return nil }

const (
	// A client must read a response at a rate of at least minRate bytes per second, after a grace period, or the write
	// times out.
	minRate = 16 << 10
	grace   = 20 * time.Second
	// Stored states are protected from pruning until pruneLockIdle after the last request, but for no longer than
	// pruneLockMax in total. After pruneLockMax, the server leaves them unprotected for pruneLockIdle so that old
	// states can be pruned.
	pruneLockIdle, pruneLockMax = time.Minute, time.Hour
)

// Server serves the states, final blocks and headers of one store. It is read-only and safe for concurrent use, and it
// does not authenticate clients.
//
// [Server.ServeConn] serves members, and [Server.ServeHTTP] serves all other clients. The two groups have separate
// concurrency limits. When the limit for non-members is reached, the client with the most running requests has a
// request evicted.
type Server struct {
	cfg         ServerConfig
	mux         *http.ServeMux
	rate        *rateLimiter
	readRate    *rateLimiter // limits state reads; see readThrottle
	pacer       *pace.Pacer
	pruneLock   *pruneLock
	cache       *stateCache
	bodies      sync.Pool // reusable response buffers, of type *[]byte
	encoder     *zstd.Encoder
	maxResponse int // response size limit; chunkBytes except in tests

	members, others *fairshare.Pool // limit the concurrent requests of members and non-members
	// bodyTimeout is how long a client may take to send the request body.
	bodyTimeout time.Duration

	reading sync.RWMutex // read-locked by each request while it reads the store
	closed  bool

	conns *connListener
	http  *http.Server
	start sync.Once
	sent  atomic.Uint64
	wg    sync.WaitGroup
}

// NewServer returns a server. The caller must close it.
func NewServer(cfg ServerConfig) *Server {
	cfg.MaxRequests = cmp.Or(cfg.MaxRequests, 8)
	if cfg.Chain == nil {
		cfg.Chain = storedChain{cfg.Store}
	}
	zip, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(2),
		zstd.WithWindowSize(maxWindow))
	invariant(err == nil, "compressor: %v", err)
	s := &Server{
		cfg: cfg, mux: http.NewServeMux(), rate: newRateLimiter(cfg.Rate),
		readRate: newRateLimiter(readRateFor(cfg.Rate)), pacer: pace.New(cfg.CPU),
		members: fairshare.NewPool(int64(cfg.MaxRequests)), others: fairshare.NewPool(int64(cfg.MaxRequests)),
		pruneLock: &pruneLock{chain: cfg.Chain, idle: pruneLockIdle, max: pruneLockMax},
		cache:     &stateCache{store: cfg.Store}, encoder: zip, conns: newConnListener(), maxResponse: chunkBytes,
		bodyTimeout: grace,
		bodies:      sync.Pool{New: func() any { return new([]byte) }},
	}
	s.mux.HandleFunc("GET "+pathStates, s.newHandler(s.serveStates))
	s.mux.HandleFunc("GET "+pathState+"{hash}", s.newHandler(s.serveSubtree))
	s.mux.HandleFunc("POST "+pathNodes, s.newHandler(s.serveNodes))
	s.mux.HandleFunc("GET "+pathBlocks, s.newHandler(s.serveBlocks))
	s.mux.HandleFunc("GET "+pathHeaders, s.newHandler(s.serveHeaders))
	s.mux.HandleFunc("GET "+pathKeys, s.newHandler(s.serveKeys))
	repair, store := s.newHandler(s.serveRepair), s.newHandler(s.storeState)
	fromMember := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cfg.Cluster != nil {
			w.Header().Set(headerCluster, cfg.Cluster.ClusterName())
		}
		if r.URL.Path == pathRepair {
			callHandler(repair, w, r)
			return
		}
		if r.URL.Path == pathStates && r.Method == http.MethodPost {
			callHandler(store, w, r)
			return
		}
		// The pool counts all members as one client, so that no member displaces another.
		s.serve(w, r, s.members, "")
	})
	s.http = &http.Server{
		Handler: fromMember, ConnState: s.conns.onConnState, ReadHeaderTimeout: grace, IdleTimeout: 2 * time.Minute,
		MaxHeaderBytes: 16 << 10,
		ErrorLog:       httpserver.ErrorLog(cfg.Logger),
	}
	return s
}

func (s *Server) serveMembers() {
	if err := s.http.Serve(s.conns); !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
		s.cfg.Logger.Error().Err(err).Msg("fast sync server on the peer port stopped unexpectedly")
	}
}

// ServeHTTP serves a request from a non-member client.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.serve(w, r, s.others, fairshare.ParseClient(r.RemoteAddr))
}

func (s *Server) serve(w http.ResponseWriter, r *http.Request, pool *fairshare.Pool, client fairshare.Client) {
	req := fairshare.NewRequest(w, r, client)
	defer req.End()
	place := req.Hold(pool, 1)
	if place == nil {
		w.Header().Set("Retry-After", "1")
		http.Error(w, "busy", http.StatusServiceUnavailable)
		return
	}
	defer place.Release()
	callHandler(s.mux, w, req.Request)
}

// callHandler calls h, and terminates the process if h panics because of a broken invariant.
func callHandler(h http.Handler, w http.ResponseWriter, r *http.Request) {
	defer func() {
		if fault := recover(); fault != nil {
			httpserver.CrashOnBrokenInvariant(fault)
			panic(fault) // net/http logs it and closes the connection
		}
	}()
	h.ServeHTTP(w, r)
}

// ServeConn serves a member's connection, which must have negotiated [ALPN]. It blocks until the connection is closed,
// as peer.Config.ALPN requires.
func (s *Server) ServeConn(conn net.Conn, _ string) {
	s.start.Do(func() { s.wg.Go(s.serveMembers) })
	s.conns.serve(conn)
}

// BytesSent returns the total number of response body bytes sent.
func (s *Server) BytesSent() uint64 { return s.sent.Load() }

// SetRate changes ServerConfig.Rate.
func (s *Server) SetRate(bytesPerSecond int64) {
	s.rate.set(bytesPerSecond)
	s.readRate.set(readRateFor(bytesPerSecond))
}

// Close closes the connections passed to ServeConn and allows stored states to be pruned again. No request reads the
// store after Close returns, but ServeHTTP may still be sending responses.
func (s *Server) Close() error {
	err := errors.Join(s.conns.Close(), s.http.Close())
	s.wg.Wait()
	s.reading.Lock() // http.Server.Close does not wait for requests
	s.closed = true
	s.reading.Unlock()
	s.pruneLock.close()
	if err != nil {
		return fmt.Errorf("close fast sync server: %w", err)
	}
	return nil
}

// reply is a response that has been assembled but not yet sent.
type reply struct {
	body         []byte
	etag         string // set if the response is immutable
	compressible bool   // false for states, which consist mostly of hashes and keys
	urgent       bool   // exempt from ServerConfig.Rate
}

// statusError is an error that carries the HTTP status code for the response.
type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

func statusErrorf(status int, format string, args ...any) error {
	return &statusError{status, fmt.Sprintf(format, args...)}
}

// newHandler wraps fn in an HTTP handler. fn appends the response body to buf, and the handler sends it.
func (s *Server) newHandler(fn func(r *http.Request, h http.Header, buf []byte) (reply, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := s.readBody(w, r); err != nil {
			s.writeError(w, r, err)
			return
		}
		buf := s.bodies.Get().(*[]byte)
		defer func() {
			if cap(*buf) <= 4*chunkBytes {
				s.bodies.Put(buf)
			}
		}()
		s.reading.RLock()
		out, err := reply{}, statusErrorf(http.StatusServiceUnavailable, "node is shutting down")
		if !s.closed {
			out, err = fn(r, w.Header(), (*buf)[:0])
		}
		s.reading.RUnlock()
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		*buf = out.body
		s.send(w, r, out)
	}
}

// readBody buffers the request body in memory. It fails if the body is too large or does not arrive within
// bodyTimeout.
func (s *Server) readBody(w http.ResponseWriter, r *http.Request) error {
	if r.ContentLength == 0 {
		return nil
	}
	control := http.NewResponseController(w)
	if err := control.SetReadDeadline(time.Now().Add(s.bodyTimeout)); err != nil &&
		!errors.Is(err, http.ErrNotSupported) {
		return fmt.Errorf("set the read deadline: %w", err)
	}
	body, err := readAtMost(r.Body, maxPositionsBytes)
	if err != nil {
		return statusErrorf(http.StatusBadRequest, "read request body: %v", err)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	if err := control.SetReadDeadline(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return fmt.Errorf("clear the read deadline: %w", err)
	}
	return nil
}

// writeError sends an error response. Internal errors are logged, or passed to the Repairer if they indicate
// corruption, and their details are hidden from the client.
func (s *Server) writeError(w http.ResponseWriter, r *http.Request, err error) {
	if no, ok := errors.AsType[*statusError](err); ok {
		http.Error(w, no.text, no.status)
		return
	}
	if r.Context().Err() != nil {
		return // the client is gone
	}
	_, blockCorruption := errors.AsType[*blockstore.CorruptionError](err)
	_, stateCorruption := errors.AsType[*merkle.CorruptionError](err)
	switch {
	case (blockCorruption || stateCorruption) && s.cfg.Repairer != nil:
		s.cfg.Repairer.Report(err)
	default:
		s.cfg.Logger.Error().Err(err).Str("path", r.URL.Path).Msg("failed to serve fast sync request")
	}
	http.Error(w, "internal error", http.StatusInternalServerError)
}

func (s *Server) send(w http.ResponseWriter, r *http.Request, out reply) {
	head := w.Header()
	head.Set("Content-Type", "application/octet-stream")
	head.Set("Cache-Control", "no-store")
	if out.etag != "" {
		head.Set("Cache-Control", "public, max-age=31536000, immutable")
		head.Set("Etag", out.etag)
		if r.Header.Get("If-None-Match") == out.etag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	body := out.body
	if out.compressible && r.Header.Get("Accept-Encoding") == "zstd" {
		packed := s.bodies.Get().(*[]byte)
		defer s.bodies.Put(packed)
		*packed = s.encoder.EncodeAll(body, (*packed)[:0])
		body = *packed
		head.Set("Content-Encoding", "zstd")
	}
	head.Set("Content-Length", strconv.Itoa(len(body)))
	s.write(r.Context(), w, body, out.urgent)
}

// write sends the response body, throttled to the configured rate unless urgent is set. It gives up if the client
// reads more slowly than minRate.
func (s *Server) write(ctx context.Context, w http.ResponseWriter, body []byte, urgent bool) {
	control := http.NewResponseController(w)
	sent := 0
	defer func() { s.sent.Add(uint64(sent)) }()
	for part := range slices.Chunk(body, minBurst) {
		if !urgent && s.rate.wait(ctx, len(part)) != nil {
			return
		}
		// Ignore ErrNotSupported: not every ResponseWriter supports deadlines, although those from net/http do.
		if err := control.SetWriteDeadline(time.Now().Add(grace + minBurst*time.Second/minRate)); err != nil &&
			!errors.Is(err, http.ErrNotSupported) {
			return
		}
		if ctx.Err() != nil { // The request may have been evicted just before we replaced its write deadline.
			return
		}
		n, err := w.Write(part)
		sent += n
		if err != nil {
			return
		}
	}
}

// parseRange parses the from and to query parameters of a request.
func parseRange(r *http.Request) (from, to block.Height, err error) {
	var n [2]uint64
	for i, name := range []string{"from", "to"} {
		if n[i], err = strconv.ParseUint(r.URL.Query().Get(name), 10, 64); err != nil {
			return 0, 0, statusErrorf(http.StatusBadRequest, "parameter %s is not a valid height", name)
		}
	}
	if n[0] == 0 || n[1] < n[0] {
		return 0, 0, statusErrorf(http.StatusBadRequest, "invalid block range %d to %d", n[0], n[1])
	}
	return block.Height(n[0]), block.Height(n[1]), nil
}

// readAtMost reads all of r, and returns an error if it contains more than limit bytes.
func readAtMost(r io.Reader, limit int) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err == nil && len(b) > limit {
		err = malformedError("body exceeds the limit of %d bytes", limit)
	}
	return b, err
}

func invariant(ok bool, format string, args ...any) {
	if !ok {
		panic("fastsync: invariant broken: " + fmt.Sprintf(format, args...))
	}
}
