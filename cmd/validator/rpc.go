package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/cometbft/cometbft/crypto"
	cmtbytes "github.com/cometbft/cometbft/libs/bytes"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
)

// This file reads the answers of a node's RPC, which may be hostile. Each answer is bounded in time and size, and is
// decoded into flat types of our own: CometBFT's decoder needs gigabytes for a small, deeply nested answer.

const (
	rpcTime = 5 * time.Second
	// maxRPCAnswer has room for the commit of 3,000 validators.
	maxRPCAnswer = 1 << 20
	// maxStatusAnswer bounds /status, which the watch asks for often. It has less than 2 KiB.
	maxStatusAnswer = 16 << 10
	// maxConsensusAnswer has room for the votes of many rounds. Only an import asks for them.
	maxConsensusAnswer = 32 << 20
)

// rpc is the RPC of one node.
type rpc struct {
	base   *url.URL
	client *http.Client
}

// parseRPC reads the URL of an RPC. It may have a password, a path and a query. The error does not repeat it.
func parseRPC(text string) (rpc, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return rpc{}, errors.New("must be a URL, such as http://127.0.0.1:26657")
	}
	// Compression and HTTP/2 let a server cause any amount of work for few bytes of an answer.
	var plain http.Protocols
	plain.SetHTTP1(true)
	return rpc{base: u, client: &http.Client{
		Timeout: rpcTime,
		Transport: &http.Transport{
			Protocols: &plain, DisableCompression: true, MaxResponseHeaderBytes: maxStatusAnswer,
			// A connection attempt goes on after the end of its request, so it needs limits of its own.
			DialContext: (&net.Dialer{Timeout: rpcTime}).DialContext, TLSHandshakeTimeout: rpcTime,
			Proxy: http.ProxyFromEnvironment, IdleConnTimeout: time.Minute,
		},
		// A redirect could make this machine call any route of its own node.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// String returns only the host, because the other parts of the URL may have a password or an API key.
func (r rpc) String() string { return r.base.Host }

// get returns the body of the answer to a route, which has at most limit bytes. height 0 is left out. The errors have
// nothing of the body, which may repeat the URL.
func (r rpc) get(ctx context.Context, route string, height, limit int64) ([]byte, error) {
	u := r.base.JoinPath(route)
	if height > 0 {
		if u.RawQuery != "" {
			u.RawQuery += "&"
		}
		u.RawQuery += "height=" + strconv.FormatInt(height, 10)
	}
	body, err := r.fetch(ctx, u, limit)
	if err != nil {
		return nil, fmt.Errorf("/%s of %v: %w", route, r, err)
	}
	return body, nil
}

func (r rpc) fetch(ctx context.Context, u *url.URL, limit int64) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, withoutSecrets(err)
	}
	answer, err := r.client.Do(request)
	if err != nil {
		return nil, withoutSecrets(err)
	}
	defer answer.Body.Close() //nolint:errcheck // only read from
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("status %d %s", answer.StatusCode, http.StatusText(answer.StatusCode))
	}
	body, err := io.ReadAll(io.LimitReader(answer.Body, limit+1))
	if int64(len(body)) > limit {
		return nil, fmt.Errorf("the answer has more than %d bytes", limit)
	}
	if err != nil {
		return nil, withoutSecrets(err)
	}
	return body, nil
}

// withoutSecrets returns an error of package http without the URL, and without the bytes of the server, which may be an
// echo of the request.
func withoutSecrets(err error) error {
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network
	}
	if certificate, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return certificate
	}
	if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() {
		return fmt.Errorf("no answer within %v", rpcTime)
	}
	return errors.New("no valid answer of HTTP")
}

// errBadAnswer is returned for an answer that is not that of a CometBFT node.
var errBadAnswer = errors.New("the answer has no valid result")

// decodeResult reads the result of an answer of JSON-RPC.
func decodeResult[T any](body []byte) (T, error) {
	var answer struct{ Result *T }
	if json.Unmarshal(body, &answer) != nil || answer.Result == nil {
		return *new(T), errBadAnswer
	}
	return *answer.Result, nil
}

// syncInfo describes the blocks of a node. Its heights are zero before the first block.
type syncInfo struct {
	Earliest     int64     `json:"earliest_block_height,string"`
	EarliestTime time.Time `json:"earliest_block_time"`
	Height       int64     `json:"latest_block_height,string"`
	Time         time.Time `json:"latest_block_time"`
	CatchingUp   bool      `json:"catching_up"`
}

// readSync returns errOtherChain for a node with another chain id.
func (r rpc) readSync(ctx context.Context, chain string) (syncInfo, error) {
	body, err := r.get(ctx, "status", 0, maxStatusAnswer)
	if err != nil {
		return syncInfo{}, err
	}
	status, err := decodeResult[struct {
		Node struct{ Network string } `json:"node_info"`
		Sync syncInfo                 `json:"sync_info"`
	}](body)
	if err != nil {
		return syncInfo{}, fmt.Errorf("/status of %v: %w", r, err)
	}
	if status.Node.Network != chain {
		return syncInfo{}, fmt.Errorf("%w: %v has the chain %.60q, not %q", errOtherChain, r, status.Node.Network,
			chain)
	}
	return status.Sync, nil
}

// readPrecommit returns a validator's vote in the commit of a height, nil if that has none. It does not verify the
// signature. size is the length of the answer.
func (r rpc) readPrecommit(ctx context.Context, height int64, of crypto.Address) (_ *cmtproto.Vote, size int, _ error) {
	body, err := r.get(ctx, "commit", height, maxRPCAnswer)
	if err != nil {
		return nil, 0, err
	}
	vote, err := decodePrecommit(body, height, of)
	if err != nil {
		return nil, 0, fmt.Errorf("the commit of height %d at %v: %w", height, r, err)
	}
	return vote, len(body), nil
}

// commitAnswer has the fields of the answer to /commit that a precommit consists of.
type commitAnswer struct {
	SignedHeader struct {
		Commit struct {
			Height  int64 `json:"height,string"`
			Round   int32
			BlockID struct {
				Hash  cmtbytes.HexBytes
				Parts struct {
					Total uint32
					Hash  cmtbytes.HexBytes
				}
			} `json:"block_id"`
			// Signatures are decoded one at a time: as a slice, each "{}" would take a hundred bytes.
			Signatures json.RawMessage
		}
	} `json:"signed_header"`
}

type commitSignature struct {
	Flag      types.BlockIDFlag `json:"block_id_flag"`
	Address   cmtbytes.HexBytes `json:"validator_address"` // an absent vote has none
	Timestamp time.Time
	Signature []byte
}

// decodePrecommit is readPrecommit for the body of an answer. It returns errBadAnswer.
func decodePrecommit(body []byte, height int64, of crypto.Address) (*cmtproto.Vote, error) {
	answer, err := decodeResult[commitAnswer](body)
	commit := answer.SignedHeader.Commit
	if err != nil || commit.Height != height {
		return nil, errBadAnswer
	}
	list := json.NewDecoder(bytes.NewReader(commit.Signatures))
	if first, _ := list.Token(); first != json.Delim('[') {
		return nil, errBadAnswer
	}
	for count := 0; list.More(); count++ {
		var s commitSignature
		if count == types.MaxVotesCount || list.Decode(&s) != nil {
			return nil, errBadAnswer
		}
		if !bytes.Equal(s.Address, of) {
			continue
		}
		vote := &cmtproto.Vote{
			Type: cmtproto.PrecommitType, Height: height, Round: commit.Round, Timestamp: s.Timestamp,
			Signature: s.Signature,
		}
		if id := commit.BlockID; s.Flag == types.BlockIDFlagCommit {
			vote.BlockID = cmtproto.BlockID{
				Hash: id.Hash, PartSetHeader: cmtproto.PartSetHeader{Total: id.Parts.Total, Hash: id.Parts.Hash},
			}
		}
		return vote, nil
	}
	return nil, nil
}
