package fastsync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
)

const (
	// maxWindow is the maximum zstd window size, which limits the memory needed to decompress a response.
	maxWindow = 1 << 20
	// headerTimeout limits the wait for the response headers, and responseTimeout limits the time for the entire
	// response.
	headerTimeout   = 15 * time.Second
	responseTimeout = 60 * time.Second
	// minBackoff is how long the client backs off from a peer after a failure. The backoff doubles with each
	// consecutive failure, up to maxBackoff.
	minBackoff, maxBackoff = 250 * time.Millisecond, 15 * time.Second
	// banDuration is how long a peer is banned after a protocol violation.
	banDuration = 10 * time.Minute
)

var (
	// errProtocolViolation is wrapped by errors caused by invalid data from a peer.
	errProtocolViolation = errors.New("peer sent invalid data")
	// errNotFound indicates that the peer does not have the requested data.
	errNotFound = errors.New("not found")
	// errBusy indicates that the peer is overloaded.
	errBusy = errors.New("busy")
)

func protocolViolation(format string, args ...any) error {
	return fmt.Errorf("%w: %w", errProtocolViolation, fmt.Errorf(format, args...))
}

// source tracks a peer's recent failures and throughput. It is safe for concurrent use.
type source struct {
	Peer
	client  *http.Client
	token   string
	cluster Cluster
	log     zerolog.Logger

	mu           sync.Mutex
	lastErr      error     // most recent failure
	failures     int       // number of consecutive failures
	backoffUntil time.Time // the peer is not used until this time
	banned       bool      // the pause is a ban for a protocol violation
	rate         float64   // moving average of the throughput, in bytes per second
}

// backoffRemaining returns the remaining time of the peer's backoff or ban, or 0 if the peer can be used now.
func (s *source) backoffRemaining(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := s.backoffUntil.Sub(now); left > 0 {
		return left
	}
	s.banned = false
	return 0
}

func (s *source) isBanned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.banned
}

func (s *source) lastError() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastErr
}

func (s *source) onSuccess() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failures = 0
}

// onFailure records a failed request, and backs off from the peer or bans it depending on the error.
func (s *source) onFailure(err error, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastErr = err
	switch {
	case errors.Is(err, errProtocolViolation):
		if !s.banned {
			s.log.Warn().Err(err).Str("peer", s.Name).Dur("for", banDuration).
				Msg("temporarily banned fast sync peer for sending invalid data")
		}
		s.banned, s.backoffUntil = true, now.Add(banDuration)
	case errors.Is(err, errNotFound):
	case errors.Is(err, errBusy):
		s.backoffUntil = now.Add(minBackoff)
	default:
		if s.backoffUntil.After(now) {
			return // already backing off; concurrent failures count only once
		}
		wait := min(maxBackoff, minBackoff<<min(s.failures, 10))
		s.failures++
		s.client.CloseIdleConnections() // a load balancer may route a new connection to a healthy server
		s.backoffUntil = now.Add(wait)
		s.log.Warn().Err(err).Str("peer", s.Name).Dur("pause", wait).
			Msg("fast sync request to peer failed; backing off")
	}
}

// response is a peer's response. Reading from it yields the decompressed body. The caller must close it.
type response struct {
	next string // value of the Baton-Next header
	// certified is true if the response comes from a member of our cluster, so that its commit certificate terms can
	// be trusted.
	certified bool

	started time.Time
	src     *source
	wire    countingBody
	zip     *zstd.Decoder // nil if the body is not compressed
	plain   io.Reader     // reads from zip or wire, up to the limit of the request
	cancel  context.CancelFunc
}

// request sends a GET request to the peer, or a POST if body is not empty. limit is the maximum decompressed size of
// the response.
func (s *source) request(ctx context.Context, path string, q url.Values, body string, limit int64) (*response, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	slow := time.AfterFunc(headerTimeout, cancel)
	a, err := s.roundTrip(ctx, path, q, body, limit)
	if !slow.Stop() && err == nil {
		a.discard()
		err = context.DeadlineExceeded
	}
	if err != nil {
		cancel()
		return nil, err
	}
	a.cancel = cancel
	return a, nil
}

func (s *source) roundTrip(
	ctx context.Context, path string, q url.Values, body string, limit int64,
) (*response, error) {
	method, in := http.MethodGet, io.Reader(http.NoBody)
	if body != "" {
		method, in = http.MethodPost, strings.NewReader(body)
	}
	addr := strings.TrimSuffix(s.URL, "/") + path
	if len(q) > 0 {
		addr += "?" + q.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, method, addr, in)
	if err != nil {
		return nil, fmt.Errorf("request to %s: %w", s.Name, err)
	}
	req.Header.Set("Accept-Encoding", "zstd")
	api.SetToken(req.Header, s.token)
	started := time.Now()
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("request: %w", err)
	}
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		_ = resp.Body.Close()
		err := fmt.Errorf("%s: %s", resp.Status, strings.TrimSpace(string(text)))
		switch resp.StatusCode {
		case http.StatusNotFound, http.StatusGone:
			return nil, fmt.Errorf("%w: %w", errNotFound, err)
		case http.StatusServiceUnavailable, http.StatusTooManyRequests:
			return nil, fmt.Errorf("%w: %w", errBusy, err)
		case http.StatusInsufficientStorage:
			return nil, fmt.Errorf("%w: %w", errPeerDiskFull, err)
		}
		return nil, err
	}
	a := &response{
		started: started, src: s, wire: countingBody{ReadCloser: resp.Body}, next: resp.Header.Get(headerNext),
		certified: s.trustsCommitTerms(resp.Header.Get(headerCluster)),
	}
	switch enc := resp.Header.Get("Content-Encoding"); enc {
	case "":
		a.plain = http.MaxBytesReader(nil, &a.wire, limit)
	case "zstd":
		if a.zip, err = zstd.NewReader(&a.wire, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
			zstd.WithDecoderMaxWindow(maxWindow), zstd.WithDecoderMaxMemory(uint64(limit)+maxWindow)); err != nil {
			_ = resp.Body.Close()
			return nil, fmt.Errorf("decompress: %w", err)
		}
		a.plain = http.MaxBytesReader(nil, a.zip.IOReadCloser(), limit)
	default:
		_ = resp.Body.Close()
		return nil, protocolViolation("unsupported content encoding %q", enc)
	}
	return a, nil
}

// Read reads the decompressed body. It returns a protocol violation if the body exceeds the size limit or cannot be
// decompressed, and the underlying error if the connection fails.
func (r *response) Read(b []byte) (int, error) {
	n, err := r.plain.Read(b)
	if err == nil || err == io.EOF {
		return n, err
	}
	if _, tooLong := errors.AsType[*http.MaxBytesError](err); tooLong {
		return n, protocolViolation("response exceeds the size limit")
	}
	if r.wire.err != nil {
		return n, r.wire.err
	}
	return n, protocolViolation("decompress: %w", err)
}

// Close releases the request and updates the peer's measured throughput. The body does not have to be read to the end.
func (r *response) Close() {
	r.cancel()
	r.discard()
	r.src.updateThroughput(r.wire.bytes, time.Since(r.started))
}

func (r *response) discard() {
	_ = r.wire.Close()
	if r.zip != nil {
		r.zip.Close()
	}
}

// updateThroughput updates the moving average of the peer's throughput. It ignores very small responses.
func (s *source) updateThroughput(n int, took time.Duration) {
	if n < 4<<10 || took <= 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	rate := float64(n) / took.Seconds()
	if s.rate == 0 {
		s.rate = rate
	}
	s.rate += (rate - s.rate) / 8
}

// errConnectionLost is returned when a response ends before its declared length.
var errConnectionLost = errors.New("connection lost while reading the response")

// estimateDuration returns how long the transfer of n bytes would take, or 0 if the speed is unknown.
func (s *source) estimateDuration(n int) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rate <= 0 {
		return 0
	}
	return time.Duration(float64(n) / s.rate * float64(time.Second))
}

// countingBody wraps a raw response body and counts the bytes received, before decompression.
type countingBody struct {
	io.ReadCloser
	bytes int
	err   error // read error from the connection itself, if any
}

func (c *countingBody) Read(b []byte) (int, error) {
	n, err := c.ReadCloser.Read(b)
	c.bytes += n
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errConnectionLost
	}
	if err != nil && err != io.EOF {
		c.err = err
	}
	return n, err
}

// trustsCommitTerms reports whether the commit certificate terms sent by this peer can be trusted. That requires the
// peer to be an authenticated member, and the cluster ID in its response to match ours.
func (s *source) trustsCommitTerms(cluster string) bool {
	return s.Member && s.cluster != nil && cluster != "" && cluster == s.cluster.ClusterName()
}

// fetchStates requests the peer's list of stored states: the latest states if at is 0, and otherwise the states around
// that height. It checks the chain ID and genesis hash, but not the signatures.
func (s *source) fetchStates(ctx context.Context, c *ClientConfig, at block.Height) (stateList, error) {
	q := url.Values{}
	if at > 0 {
		q.Set("at", fmt.Sprint(uint64(at)))
	}
	a, err := s.request(ctx, pathStates, q, "", maxStatesBytes)
	if err != nil {
		return stateList{}, err
	}
	defer a.Close()
	got, err := decodeStates(a)
	if err != nil {
		return stateList{}, readError("read states: %w", err)
	}
	if got.chainID != c.ChainID || got.genesis != c.Genesis {
		return stateList{}, protocolViolation("wrong chain: ID %q, genesis hash %v", got.chainID, got.genesis)
	}
	if !a.certified {
		for i := range got.list {
			got.list[i].cterm = 0
		}
	}
	return got, nil
}

// verify returns a protocol violation unless every header in the list is signed by the processor key in effect at its
// height.
func (l *stateList) verify(signers block.Signers) error {
	all := l.list
	if l.tip != nil {
		all = append([]signedHeader{*l.tip}, all...)
	}
	for i := range all {
		h := &all[i]
		if h.ChainID != l.chainID || h.Genesis != l.genesis || h.Height == 0 ||
			!signers.Verify(h.Height, h.hash, h.sig) {
			return protocolViolation("block %d (%v) is not signed by this chain's processor key", h.Height, h.hash)
		}
	}
	return nil
}
