package fastsync

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// serveStates responds with a list of the latest stored states. If the request specifies a height, it lists the latest
// states up to that height and the first state above it.
func (s *Server) serveStates(r *http.Request, _ http.Header, buf []byte) (reply, error) {
	at := uint64(math.MaxUint64)
	if text := r.URL.Query().Get("at"); text != "" {
		var err error
		if at, err = strconv.ParseUint(text, 10, 64); err != nil {
			return reply{}, statusErrorf(http.StatusBadRequest, "parameter at is not a valid height")
		}
	}
	out := stateList{chainID: s.cfg.ChainID, genesis: s.cfg.Genesis}
	tip, err := s.tip()
	if err != nil {
		return reply{}, err
	}
	list, err := s.cache.checkpoints()
	if err != nil {
		return reply{}, err
	}
	out.tip = tip
	if tip == nil {
		list = nil
	}
	up := sort.Search(len(list), func(i int) bool { return uint64(list[i].Height) > at })
	for _, cp := range list[up:] {
		found, err := s.addState(&out, cp)
		if err != nil {
			return reply{}, err
		}
		if found {
			break
		}
	}
	for _, cp := range slices.Backward(list[:up]) {
		if len(out.list) == maxStates {
			break
		}
		if _, err := s.addState(&out, cp); err != nil {
			return reply{}, err
		}
	}
	return reply{body: append(buf, out.encode()...)}, nil
}

// storeState handles a member's request for a new checkpoint. It does nothing if a checkpoint already exists at or
// above the height given in the request body.
func (s *Server) storeState(r *http.Request, _ http.Header, buf []byte) (reply, error) {
	var least block.Height
	if _, err := fmt.Fscan(r.Body, &least); err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "request body is not a valid height")
	}
	if cp, _ := s.cfg.Store.Checkpoint(); cp.Height < least {
		if err := s.cfg.Chain.RequestCheckpoint(); err != nil {
			return reply{}, statusErrorf(http.StatusInsufficientStorage, "%v", err)
		}
	}
	return reply{body: buf}, nil
}

// addState adds a checkpoint to the list if its block is final and intact, and reports whether it did.
func (s *Server) addState(out *stateList, cp blockstore.Checkpoint) (bool, error) {
	f, err := s.cfg.Store.Final(cp.Height)
	if errors.Is(err, blockstore.ErrNotFinal) || errors.Is(err, blockstore.ErrPruned) {
		return false, nil
	}
	if s.cfg.Repairer != nil && s.cfg.Repairer.Report(err) {
		return false, nil // the other checkpoints are still useful, and no peer may be left to repair this block
	}
	if err != nil {
		return false, err
	}
	if f.Block.Hash() != cp.Hash || f.Block.Header.StateRoot != cp.Root {
		return false, nil
	}
	out.list = append(out.list, newSignedHeader(f))
	return true, nil
}

// tip returns the header of the latest final block, or nil if there is none.
func (s *Server) tip() (*signedHeader, error) {
	h, _ := s.cfg.Store.SignerRecord()
	f, err := s.cfg.Store.FinalWithoutEvents(h)
	if errors.Is(err, blockstore.ErrNotFinal) || errors.Is(err, blockstore.ErrPruned) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return new(newSignedHeader(f)), nil
}

// serveSubtree responds with the nodes of the subtree that has the requested hash, in pre-order. The response to a
// given request never changes, so it can be cached.
func (s *Server) serveSubtree(r *http.Request, head http.Header, buf []byte) (reply, error) {
	q := r.URL.Query()
	hash, err := block.ParseHash(r.PathValue("hash"))
	if err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "path does not end in a valid node hash")
	}
	root, err := block.ParseHash(q.Get("root"))
	if err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "parameter root is not a valid hash")
	}
	pos, err := parsePosition(q.Get("pos"))
	if err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "invalid parameter pos: %v", err)
	}
	from, err := parsePosition(q.Get("from"))
	if err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "invalid parameter from: %v", err)
	}
	if len(pos)+len(from) > maxNibbles {
		return reply{}, statusErrorf(http.StatusBadRequest, "parameters pos and from together exceed %d nibbles",
			maxNibbles)
	}
	s.pruneLock.renew(time.Now())
	all, err := s.cache.find(root)
	if err != nil {
		return reply{}, err
	}
	for _, st := range all {
		have, _, ok, err := st.m.At(pos)
		if err == nil && ok && block.Hash(have) == hash {
			var next position
			if buf, next, err = s.appendSubtree(r.Context(), st, pos, from, buf); err == nil {
				if next != nil {
					head.Set(headerNext, next[len(pos):].String())
				}
				return reply{body: buf, etag: fmt.Sprintf("%q", hash.String()+"-"+from.String())}, nil
			}
		}
		if err := s.ignorePruned(err, st.Checkpoint); err != nil {
			return reply{}, err
		}
		buf = buf[:0]
	}
	return reply{}, statusErrorf(http.StatusNotFound, "subtree not found in any stored snapshot")
}

// appendSubtree appends to buf the nodes of the subtree at pos, starting at the relative position from, until the
// response is full. It returns the position at which to resume, or nil if the subtree is complete.
func (s *Server) appendSubtree(ctx context.Context, st *openState, pos, from position, buf []byte) (
	_ []byte, next position, err error,
) {
	nodes := s.cfg.Store.NewNodeReader()
	defer func() { err = errors.Join(err, nodes.Close()) }()
	m, err := merkle.Load(nodes, merkle.Hash(st.Root), st.RootNode, merkle.WithCacheBytes(0))
	if err != nil {
		return buf, nil, err
	}
	first, most := len(buf), s.maxResponse
	throttle := readThrottle{rate: s.readRate, pacer: s.pacer}
	defer throttle.close()
	var ended error
	err = m.Walk(pos, slices.Concat(pos, from), func(at, enc []byte) bool {
		if len(buf) > first && len(buf)+4+len(enc)-first > most {
			next = bytes.Clone(at)
			return false
		}
		buf = appendFrame(buf, enc)
		ended = throttle.charge(ctx, len(enc))
		return ended == nil
	})
	return buf, next, errors.Join(err, ended)
}

// ignorePruned returns nil if the read failed because the state was pruned while it was being read. Any other error
// indicates corruption and is returned.
func (s *Server) ignorePruned(err error, cp blockstore.Checkpoint) error {
	if err == nil {
		return nil
	}
	pruned, listErr := s.cache.isPruned(cp)
	if pruned {
		return nil
	}
	return errors.Join(err, listErr)
}

// serveNodes responds with individual nodes of one state. The request body lists one position per line, and the nodes
// are returned in the same order. A node that does not exist is sent as an empty frame. The response is truncated when
// it reaches the size limit.
func (s *Server) serveNodes(r *http.Request, _ http.Header, buf []byte) (reply, error) {
	root, err := block.ParseHash(r.URL.Query().Get("root"))
	if err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "parameter root is not a valid hash")
	}
	body, err := io.ReadAll(r.Body) // readBody has already buffered it and limited its size
	if err != nil {
		return reply{}, statusErrorf(http.StatusBadRequest, "read request body: %v", err)
	}
	s.pruneLock.renew(time.Now())
	all, err := s.cache.find(root)
	if err != nil {
		return reply{}, err
	}
	if len(all) == 0 || all[0].Root != root {
		return reply{}, statusErrorf(http.StatusNotFound, "snapshot not found")
	}
	n, throttle := 0, readThrottle{rate: s.readRate, pacer: s.pacer}
	defer throttle.close()
	for line := range strings.Lines(string(body)) {
		if n++; n > maxPositions {
			return reply{}, statusErrorf(http.StatusBadRequest, "request lists more than %d positions", maxPositions)
		}
		pos, err := parsePosition(strings.TrimSuffix(line, "\n"))
		if err != nil {
			return reply{}, statusErrorf(http.StatusBadRequest, "invalid position on line %d: %v", n, err)
		}
		enc, err := all[0].m.NodeAt(pos)
		if err != nil {
			if err := s.ignorePruned(err, all[0].Checkpoint); err != nil {
				return reply{}, err
			}
			return reply{}, statusErrorf(http.StatusNotFound, "snapshot has been pruned")
		}
		if len(buf) > 0 && len(buf)+4+len(enc) > s.maxResponse {
			break
		}
		buf = appendFrame(buf, enc)
		if err := throttle.charge(r.Context(), max(len(enc), lookupBytes)); err != nil {
			return reply{}, err
		}
	}
	return reply{body: buf}, nil
}

// serveBlocks responds with as many final blocks from the requested range as fit, or with 404 if the first block is
// unavailable.
func (s *Server) serveBlocks(r *http.Request, _ http.Header, buf []byte) (reply, error) {
	from, to, err := parseRange(r)
	if err != nil {
		return reply{}, err
	}
	omitEvents := r.URL.Query().Get("events") == "0"
	throttle := readThrottle{pacer: s.pacer}
	defer throttle.close()
	for h := from; h <= to && r.Context().Err() == nil; h++ {
		f, err := s.cfg.Chain.Final(h)
		if errors.Is(err, blockstore.ErrNotFinal) || errors.Is(err, blockstore.ErrPruned) {
			break
		}
		if err != nil {
			return reply{}, err
		}
		if omitEvents {
			f.Events = nil
		}
		if len(buf) > 0 && len(buf)+4+finalFrameBytes(f) > chunkBytes {
			break
		}
		buf = appendFinalBlock(buf, f)
		if h < to && r.URL.Path != pathRepair {
			if err := throttle.charge(r.Context(), finalFrameBytes(f)); err != nil {
				return reply{}, err
			}
		}
	}
	return rangeReply(r, from, buf)
}

// rangeReply builds the response for a range of blocks or headers. An empty buf results in a 404, unless it is empty
// because the request was cancelled.
func rangeReply(r *http.Request, from block.Height, buf []byte) (reply, error) {
	if len(buf) > 0 {
		return reply{body: buf, compressible: true}, nil
	}
	if err := r.Context().Err(); err != nil {
		return reply{}, err
	}
	return reply{}, statusErrorf(http.StatusNotFound, "block %d is not final yet or has been pruned", from)
}

// serveRepair is like serveBlocks, but bypasses the rate limit and the pacer because the requesting member cannot
// proceed without the block.
func (s *Server) serveRepair(r *http.Request, head http.Header, buf []byte) (reply, error) {
	out, err := s.serveBlocks(r, head, buf)
	out.urgent = true
	return out, err
}

// maxHeaderScanBytes limits the total size of the blocks that are read to build one headers response.
const maxHeaderScanBytes = 32 << 20

// serveHeaders responds with as many headers from the requested range as fit, or with 404 if the first header is
// unavailable. Blocks below the latest signed block are included even if they are unsigned, because that block's
// signature covers its ancestors.
func (s *Server) serveHeaders(r *http.Request, _ http.Header, buf []byte) (reply, error) {
	from, to, err := parseRange(r)
	if err != nil {
		return reply{}, err
	}
	tip, err := s.tip()
	if err != nil {
		return reply{}, err
	}
	if tip == nil {
		to = 0
	} else {
		to = min(to, tip.Height)
	}
	read, throttle := 0, readThrottle{pacer: s.pacer}
	defer throttle.close()
	for h := from; h <= to && r.Context().Err() == nil && len(buf) < chunkBytes-block.MaxHeaderBytes &&
		read < maxHeaderScanBytes; h++ {
		b, err := s.cfg.Store.Block(h)
		if errors.Is(err, blockstore.ErrPruned) {
			break
		}
		if err != nil {
			return reply{}, err
		}
		read += b.Size()
		buf = appendFrame(buf, b.Header.Encode())
		if err := throttle.charge(r.Context(), b.Size()); err != nil {
			return reply{}, err
		}
	}
	return rangeReply(r, from, buf)
}
