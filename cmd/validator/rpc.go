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

// This file contains the client for a node's RPC endpoint, which may be hostile. Every response is limited in time and
// size, and is decoded into our own flat types, because CometBFT's decoder can allocate gigabytes for a small but
// deeply nested response.

const (
	rpcTimeout = 5 * time.Second
	// maxRPCResponse limits the size of a /commit response. It is large enough for a commit with 3,000 validators.
	maxRPCResponse = 1 << 20
	// maxStatusResponse limits the size of a /status response, which the watchers poll frequently. A genuine response
	// is smaller than 2 KiB.
	maxStatusResponse = 16 << 10
	// maxConsensusResponse limits the size of a /consensus_state response, which can contain the votes of many rounds.
	// Only the import command requests it.
	maxConsensusResponse = 32 << 20
)

// rpcClient is a client for the RPC endpoint of one CometBFT node.
type rpcClient struct {
	base   *url.URL
	client *http.Client
}

// parseRPCURL returns a client for an RPC URL, which may include a password, a path and a query. The error omits the
// URL because it may contain secrets.
func parseRPCURL(text string) (rpcClient, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return rpcClient{}, errors.New("must be a URL, such as http://127.0.0.1:26657")
	}
	// Disable compression and HTTP/2. With either, a hostile server could cause unbounded work with only a few bytes
	// of response.
	var plain http.Protocols
	plain.SetHTTP1(true)
	return rpcClient{base: u, client: &http.Client{
		Timeout: rpcTimeout,
		Transport: &http.Transport{
			Protocols: &plain, DisableCompression: true, MaxResponseHeaderBytes: maxStatusResponse,
			// net/http keeps dialing after the request has been canceled, so the dial and the TLS handshake need their
			// own timeouts.
			DialContext: (&net.Dialer{Timeout: rpcTimeout}).DialContext, TLSHandshakeTimeout: rpcTimeout,
			Proxy: http.ProxyFromEnvironment, IdleConnTimeout: time.Minute,
		},
		// Never follow redirects. A hostile server could use one to make us call any RPC route on our own node.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

// String returns only the host, because the rest of the URL may contain a password or an API key.
func (r rpcClient) String() string { return r.base.Host }

// get requests an RPC route and returns the response body, which must not exceed limit bytes. A height of 0 omits the
// height parameter. Errors never quote the body, because it could echo secrets from the URL.
func (r rpcClient) get(ctx context.Context, route string, height, limit int64) ([]byte, error) {
	u := r.base.JoinPath(route)
	if height > 0 {
		if u.RawQuery != "" {
			u.RawQuery += "&"
		}
		u.RawQuery += "height=" + strconv.FormatInt(height, 10)
	}
	body, err := r.fetch(ctx, u, limit)
	if err != nil {
		return nil, fmt.Errorf("request /%s from %v: %w", route, r, err)
	}
	return body, nil
}

func (r rpcClient) fetch(ctx context.Context, u *url.URL, limit int64) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, redactError(err)
	}
	response, err := r.client.Do(request)
	if err != nil {
		return nil, redactError(err)
	}
	defer response.Body.Close() //nolint:errcheck // only read from
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("unexpected HTTP status %d %s", response.StatusCode,
			http.StatusText(response.StatusCode))
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, limit+1))
	if int64(len(body)) > limit {
		return nil, fmt.Errorf("response exceeds %d bytes", limit)
	}
	if err != nil {
		return nil, redactError(err)
	}
	return body, nil
}

// redactError converts a net/http error into one that is safe to log. It drops the URL, which may contain
// credentials, and any bytes sent by the server, which could echo the request.
func redactError(err error) error {
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network
	}
	if certificate, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return certificate
	}
	if late, ok := errors.AsType[net.Error](err); ok && late.Timeout() {
		return fmt.Errorf("no response within %v", rpcTimeout)
	}
	return errors.New("invalid HTTP response")
}

// errBadResponse is returned for a response that is not a valid CometBFT RPC result.
var errBadResponse = errors.New("response contains no valid result")

// decodeResult decodes the result field of a JSON-RPC response.
func decodeResult[T any](body []byte) (T, error) {
	var response struct{ Result *T }
	if json.Unmarshal(body, &response) != nil || response.Result == nil {
		return *new(T), errBadResponse
	}
	return *response.Result, nil
}

// syncInfo describes the range of blocks that a node stores, as reported by /status. The heights are zero before the
// first block.
type syncInfo struct {
	Earliest     int64     `json:"earliest_block_height,string"`
	EarliestTime time.Time `json:"earliest_block_time"`
	Height       int64     `json:"latest_block_height,string"`
	Time         time.Time `json:"latest_block_time"`
	CatchingUp   bool      `json:"catching_up"`
}

// fetchSyncInfo fetches the node's sync status. It returns errOtherChain if the node reports a different chain ID.
func (r rpcClient) fetchSyncInfo(ctx context.Context, chain string) (syncInfo, error) {
	body, err := r.get(ctx, "status", 0, maxStatusResponse)
	if err != nil {
		return syncInfo{}, err
	}
	status, err := decodeResult[struct {
		Node struct{ Network string } `json:"node_info"`
		Sync syncInfo                 `json:"sync_info"`
	}](body)
	if err != nil {
		return syncInfo{}, fmt.Errorf("parse /status response from %v: %w", r, err)
	}
	if status.Node.Network != chain {
		return syncInfo{}, fmt.Errorf("%w: node %v is on chain %.60q, not %q", errOtherChain, r, status.Node.Network,
			chain)
	}
	return status.Sync, nil
}

// readPrecommit fetches the commit at height and returns the given validator's precommit, or nil if the commit
// contains none. It does not verify the signature. size is the length of the response in bytes.
func (r rpcClient) readPrecommit(
	ctx context.Context, height int64, of crypto.Address,
) (_ *cmtproto.Vote, size int, _ error) {
	body, err := r.get(ctx, "commit", height, maxRPCResponse)
	if err != nil {
		return nil, 0, err
	}
	vote, err := decodePrecommit(body, height, of)
	if err != nil {
		return nil, 0, fmt.Errorf("parse commit at height %d from %v: %w", height, r, err)
	}
	return vote, len(body), nil
}

// commitResponse contains the fields of a /commit response that are needed to reconstruct a precommit.
type commitResponse struct {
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
			// Signatures is decoded one element at a time. Decoding it into a slice would let a hostile server make us
			// allocate about 100 bytes for every "{}" that it sends.
			Signatures json.RawMessage
		}
	} `json:"signed_header"`
}

type commitSignature struct {
	Flag      types.BlockIDFlag `json:"block_id_flag"`
	Address   cmtbytes.HexBytes `json:"validator_address"` // empty if the validator did not vote
	Timestamp time.Time
	Signature []byte
}

// decodePrecommit extracts the given validator's precommit from the body of a /commit response. It returns nil if
// there is none, and errBadResponse if the body is malformed or is for a different height.
func decodePrecommit(body []byte, height int64, of crypto.Address) (*cmtproto.Vote, error) {
	response, err := decodeResult[commitResponse](body)
	commit := response.SignedHeader.Commit
	if err != nil || commit.Height != height {
		return nil, errBadResponse
	}
	list := json.NewDecoder(bytes.NewReader(commit.Signatures))
	if first, _ := list.Token(); first != json.Delim('[') {
		return nil, errBadResponse
	}
	for count := 0; list.More(); count++ {
		var s commitSignature
		if count == types.MaxVotesCount || list.Decode(&s) != nil {
			return nil, errBadResponse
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
