package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cometbft/cometbft/crypto/encoding"
	"github.com/cometbft/cometbft/libs/protoio"
	"github.com/cometbft/cometbft/proto/tendermint/privval"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/driver"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// maxRequestBytes limits the size of a request from the node. The largest request is a vote with an extension,
	// which CometBFT limits to 1 MiB.
	maxRequestBytes = 2 << 20
	// redialInterval is the delay between attempts to connect to the node. It is short because a starting node waits
	// only 3 seconds for its signer.
	redialInterval = 50 * time.Millisecond
	// idleTimeout is how long we wait for a request before we treat the connection as dead. CometBFT pings every 3.3
	// seconds.
	idleTimeout = 10 * time.Second
)

// errOtherChain is returned when a node's sign request or RPC response has a different chain ID than the config.
var errOtherChain = errors.New("chain ID mismatch")

// connection serves the remote signer (privval) requests of one CometBFT node.
type connection struct {
	addr     nodeAddress
	identity ed25519.PrivateKey // this signer's key for noise://; may be nil
	signer   *signer
	log      zerolog.Logger

	mu      sync.Mutex
	down    error // why the node is disconnected; nil while it is connected
	refusal error // error of the last sign request; nil if it succeeded
}

// errNotDialed is the initial error of a connection or watcher, until its first attempt to reach the node completes.
var errNotDialed = errors.New("no response yet")

// lastErrors returns the reason why the node is disconnected and the error of its last sign request. Either may be nil.
func (c *connection) lastErrors() (down, refusal error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.down, c.refusal
}

// swapError stores err in field, which is &c.down or &c.refusal, and returns the previous value.
func (c *connection) swapError(field *error, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := *field
	*field = err
	return old
}

// serve connects to the node and handles its requests, reconnecting after every failure, until ctx is canceled.
func (c *connection) serve(ctx context.Context) {
	if c.addr.isSpoofable() {
		c.log.Warn().Msg("node address is unauthenticated, so any process that listens there can obtain signatures; " +
			"use noise:// or a private network")
	}
	for ctx.Err() == nil {
		err := c.serveOnce(ctx)
		c.signer.setLatestHRS(signstate.HRS{})
		if old := c.swapError(&c.down, err); ctx.Err() == nil && (old == nil || errors.Is(old, errNotDialed)) {
			c.log.Warn().Err(err).Msg("no connection to the node; check that it is running and that its " +
				"priv_validator_laddr matches this address")
		}
		wait.Sleep(ctx, redialInterval)
	}
}

func (c *connection) serveOnce(ctx context.Context) error {
	link, err := c.addr.dial(ctx, c.identity)
	if err != nil {
		return err
	}
	defer link.Close() //nolint:errcheck // all answers were sent
	defer context.AfterFunc(ctx, func() { _ = link.Close() })()
	in, out := protoio.NewDelimitedReader(link, maxRequestBytes), protoio.NewDelimitedWriter(link)
	for {
		if err := link.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
			return err
		}
		var request privval.Message
		if _, err := in.ReadMsg(&request); err != nil {
			return err
		}
		if c.swapError(&c.down, nil) != nil {
			c.log.Info().Msg("connected to the node")
		}
		response, err := c.handle(ctx, &request)
		if err != nil {
			return err
		}
		if _, err := out.WriteMsg(response); err != nil {
			return err
		}
	}
}

// handle returns the response to a request from the node. A refusal to sign is reported inside the response. If handle
// returns an error, the caller must close the connection, which makes the node retry the request.
func (c *connection) handle(ctx context.Context, m *privval.Message) (*privval.Message, error) {
	var response privval.Message
	var err error
	switch r := m.Sum.(type) {
	case *privval.Message_PingRequest:
		response.Sum = &privval.Message_PingResponse{PingResponse: &privval.PingResponse{}}
	case *privval.Message_PubKeyRequest:
		a := &privval.PubKeyResponse{}
		if err = c.checkChain(r.PubKeyRequest.ChainId); err == nil {
			a.PubKey, err = encoding.PubKeyToProto(c.signer.key.PubKey())
		}
		a.Error = remoteError(err)
		response.Sum = &privval.Message_PubKeyResponse{PubKeyResponse: a}
	case *privval.Message_SignVoteRequest:
		a := &privval.SignedVoteResponse{}
		if err = c.checkChain(r.SignVoteRequest.ChainId); err == nil {
			if err = c.signer.signVote(ctx, r.SignVoteRequest.Vote); err == nil {
				a.Vote = *r.SignVoteRequest.Vote
			}
		}
		a.Error = remoteError(err)
		response.Sum = &privval.Message_SignedVoteResponse{SignedVoteResponse: a}
	case *privval.Message_SignProposalRequest:
		a := &privval.SignedProposalResponse{}
		if err = c.checkChain(r.SignProposalRequest.ChainId); err == nil {
			if err = c.signer.signProposal(ctx, r.SignProposalRequest.Proposal); err == nil {
				a.Proposal = *r.SignProposalRequest.Proposal
			}
		}
		a.Error = remoteError(err)
		response.Sum = &privval.Message_SignedProposalResponse{SignedProposalResponse: a}
	default:
		return nil, fmt.Errorf("received unknown request type %T from the node", r)
	}
	if errors.Is(err, driver.ErrClosed) {
		return nil, err
	}
	if err == nil && (m.GetPingRequest() != nil || m.GetPubKeyRequest() != nil) {
		return &response, nil
	}
	if old := c.swapError(&c.refusal, err); err != nil && fmt.Sprint(old) != err.Error() {
		c.log.Info().Err(err).Msg("refused sign request")
	}
	return &response, nil
}

// checkChain returns errOtherChain, and counts the refusal in the metrics, if a request's chain ID is not the one
// configured for this connection.
func (c *connection) checkChain(chain string) error {
	if chain == c.signer.chain {
		return nil
	}
	err := fmt.Errorf("%w: the node is on chain %q, but its signer is configured for %q", errOtherChain, chain,
		c.signer.chain)
	c.signer.report(err, 0)
	return err
}

func remoteError(err error) *privval.RemoteSignerError {
	if err == nil {
		return nil
	}
	return &privval.RemoteSignerError{Description: err.Error()}
}

// validator holds this machine's runtime state for one chain: its node connections and its RPC watchers.
type validator struct {
	chainConfig
	connections []*connection
	watchers    []*watcher
	decisions   signstate.DecisionCache
	advanced    atomic.Pointer[time.Time] // when this machine last saw a new HRS in the register
	behindSince atomic.Pointer[time.Time] // when the nodes fell behind that HRS; nil if they have reached it
}

// isConnected reports whether at least one node is connected.
func (v *validator) isConnected() bool {
	return slices.ContainsFunc(v.connections, func(c *connection) bool {
		down, _ := c.lastErrors()
		return down == nil
	})
}

// isBehind reports whether all nodes have lagged behind the latest entry of an open chain for more than [maxBehind].
func (v *validator) isBehind(chain signstate.Chain) bool {
	since := v.behindSince.Load()
	return since != nil && time.Since(*since) > maxBehind && chain.Entries[0].Compare(v.latestHRS()) > 0
}

// latestHRS returns the highest height/round/step among the most recent sign requests of the connected nodes.
func (v *validator) latestHRS() (p signstate.HRS) {
	for _, c := range v.connections {
		p = signstate.MaxHRS(p, c.signer.latestHRS())
	}
	return p
}
