package statesync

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
	// maxWindow bounds the memory for decompressing an answer.
	maxWindow = 1 << 20
	// headTimeout bounds the time until the header of an answer arrives, answerTimeout the time for the whole answer.
	headTimeout   = 15 * time.Second
	answerTimeout = 60 * time.Second
	// firstPause is how long the client does not use a peer after a failure. It doubles with each further failure, up
	// to longestPause.
	firstPause, longestPause = 250 * time.Millisecond, 15 * time.Second
	// banFor is how long the client does not use a peer after a protocol violation.
	banFor = 10 * time.Minute
)

var (
	// errProtocolViolation matches errors about wrong data of a peer.
	errProtocolViolation = errors.New("wrong data")
	// errNotFound matches errors of a peer that does not have the requested data.
	errNotFound = errors.New("not found")
	// errBusy matches errors of an overloaded peer.
	errBusy = errors.New("busy")
)

func protocolViolation(format string, args ...any) error {
	return fmt.Errorf("%w: %w", errProtocolViolation, fmt.Errorf(format, args...))
}

// source is a peer with its recent faults and its speed. It is safe for concurrent use.
type source struct {
	Peer
	client  *http.Client
	token   string
	cluster Cluster
	log     zerolog.Logger

	mu          sync.Mutex
	fault       error     // the last fault
	faults      int       // number of consecutive faults
	pausedUntil time.Time // the source is not used before
	banned      bool      // banned until pausedUntil
	rate        float64   // bytes a second, moving average
}

// pauseLeft returns how long the source may not be used yet, or 0.
func (s *source) pauseLeft(now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := s.pausedUntil.Sub(now); left > 0 {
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

func (s *source) lastFault() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fault
}

func (s *source) onSuccess() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = 0
}

// onFailure records a failed request and pauses the source accordingly.
func (s *source) onFailure(err error, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fault = err
	switch {
	case errors.Is(err, errProtocolViolation):
		if !s.banned {
			s.log.Warn().Err(err).Str("peer", s.Name).Dur("for", banFor).
				Msg("sync: peer sent wrong data and is not used for a while")
		}
		s.banned, s.pausedUntil = true, now.Add(banFor)
	case errors.Is(err, errNotFound):
	case errors.Is(err, errBusy):
		s.pausedUntil = now.Add(firstPause)
	default:
		if s.pausedUntil.After(now) {
			return // several requests failed at the same time
		}
		wait := min(longestPause, firstPause<<min(s.faults, 10))
		s.faults++
		s.client.CloseIdleConnections() // a balancer may choose another server for a new connection
		s.pausedUntil = now.Add(wait)
		s.log.Warn().Err(err).Str("peer", s.Name).Dur("pause", wait).
			Msg("sync: peer failed and is not used for a while")
	}
}

// answer is the decompressed body of an answer. The caller must close it.
type answer struct {
	next string // headerNext
	// certified is true if the terms of the commit certificates in the answer count.
	certified bool

	begun  time.Time
	src    *source
	wire   countingBody
	zip    *zstd.Decoder // nil if the body is not compressed
	plain  io.Reader     // reads from zip or wire, up to the limit of the request
	cancel context.CancelFunc
}

// request sends a request, a POST if body is not empty. limit bounds the decompressed size of the answer.
func (s *source) request(ctx context.Context, path string, q url.Values, body string, limit int64) (*answer, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	slow := time.AfterFunc(headTimeout, cancel)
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

func (s *source) roundTrip(ctx context.Context, path string, q url.Values, body string, limit int64) (*answer, error) {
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
	begun := time.Now()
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
		}
		return nil, err
	}
	a := &answer{
		begun: begun, src: s, wire: countingBody{ReadCloser: resp.Body}, next: resp.Header.Get(headerNext),
		certified: s.certifies(resp.Header.Get(headerCluster)),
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
		return nil, protocolViolation("content encoding %q", enc)
	}
	return a, nil
}

// Read returns a protocol violation for more than the allowed bytes and for invalid compressed data. If the connection
// has failed, it returns that error.
func (a *answer) Read(b []byte) (int, error) {
	n, err := a.plain.Read(b)
	if err == nil || err == io.EOF {
		return n, err
	}
	if _, tooLong := errors.AsType[*http.MaxBytesError](err); tooLong {
		return n, protocolViolation("the answer is too long")
	}
	if a.wire.err != nil {
		return n, a.wire.err
	}
	return n, protocolViolation("decompress: %w", err)
}

// Close ends the request. The answer need not be read to its end.
func (a *answer) Close() {
	a.cancel()
	a.discard()
	a.src.measureRate(a.wire.bytes, time.Since(a.begun))
}

func (a *answer) discard() {
	_ = a.wire.Close()
	if a.zip != nil {
		a.zip.Close()
	}
}

// measureRate updates the average speed of the source.
func (s *source) measureRate(n int, took time.Duration) {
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

// errLost is returned when an answer ends before its declared length.
var errLost = errors.New("connection lost during the answer")

// estimate returns how long the transfer of n bytes would take, or 0 if the speed is unknown.
func (s *source) estimate(n int) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rate <= 0 {
		return 0
	}
	return time.Duration(float64(n) / s.rate * float64(time.Second))
}

// countingBody is the body of an answer as it arrives. It counts the compressed bytes.
type countingBody struct {
	io.ReadCloser
	bytes int
	err   error // why the connection has failed
}

func (c *countingBody) Read(b []byte) (int, error) {
	n, err := c.ReadCloser.Read(b)
	c.bytes += n
	if errors.Is(err, io.ErrUnexpectedEOF) {
		err = errLost
	}
	if err != nil && err != io.EOF {
		c.err = err
	}
	return n, err
}

// certifies returns true if the commit certificates of a cluster count that this source sends.
func (s *source) certifies(cluster string) bool {
	return s.Member && s.cluster != nil && cluster != "" && cluster == s.cluster.ClusterName()
}

// fetchStates requests the stored states of the source, around a height unless at is 0. It checks the chain, and no
// signature.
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
		return stateList{}, protocolViolation("the peer serves chain %q with genesis %v", got.chainID, got.genesis)
	}
	if !a.certified {
		for i := range got.list {
			got.list[i].cterm = 0
		}
	}
	return got, nil
}

// verify returns a protocol violation unless each block of the list has the signature of its height's key.
func (l *stateList) verify(signers block.Signers) error {
	all := l.list
	if l.tip != nil {
		all = append([]signedHeader{*l.tip}, all...)
	}
	for i := range all {
		h := &all[i]
		if h.ChainID != l.chainID || h.Genesis != l.genesis || h.Height == 0 ||
			!signers.Verify(h.Height, h.hash, h.sig) {
			return protocolViolation("block %d (%v) is not signed by the processor of this chain", h.Height, h.hash)
		}
	}
	return nil
}
