package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/crypto/encoding"
	"github.com/cometbft/cometbft/libs/protoio"
	"github.com/cometbft/cometbft/p2p/conn"
	"github.com/cometbft/cometbft/proto/tendermint/privval"
	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/raftify/driver"
)

const (
	// maxRequest is the largest request: a vote with an extension, which CometBFT limits to 1 MiB.
	maxRequest = 2 << 20
	// redial is the time between two attempts to reach the node. A node that starts waits for its signer for 3 seconds.
	redial = 50 * time.Millisecond
	// silence is how long a working connection has no request at most. The node sends a ping every 3.3 seconds.
	silence = 10 * time.Second
)

// connection answers the requests of one CometBFT node.
type connection struct {
	addr   string
	signer *signer
	log    zerolog.Logger
	up     atomic.Bool
	said   string // the last error of a request that was logged
}

// serve connects to the node again and again, until ctx ends.
func (c *connection) serve(ctx context.Context) {
	for reported := false; ctx.Err() == nil; {
		err := c.serveOnce(ctx)
		if lost := c.up.Swap(false); ctx.Err() == nil && (lost || !reported) {
			c.log.Warn().Err(err).Msg("no connection to the node; is it running, with this priv_validator_laddr?")
			reported = true
		}
		select {
		case <-ctx.Done():
		case <-time.After(redial):
		}
	}
}

func (c *connection) serveOnce(ctx context.Context) error {
	link, err := dial(ctx, c.addr)
	if err != nil {
		return err
	}
	defer link.Close() //nolint:errcheck // all answers were sent
	defer context.AfterFunc(ctx, func() { _ = link.Close() })()
	in, out := protoio.NewDelimitedReader(link, maxRequest), protoio.NewDelimitedWriter(link)
	for {
		if err := link.SetReadDeadline(time.Now().Add(silence)); err != nil {
			return err
		}
		var request privval.Message
		if _, err := in.ReadMsg(&request); err != nil {
			return err
		}
		if !c.up.Swap(true) {
			c.log.Info().Msg("the node is connected")
		}
		answer, err := c.answer(ctx, &request)
		if err != nil {
			return err
		}
		if _, err := out.WriteMsg(answer); err != nil {
			return err
		}
	}
}

func dial(ctx context.Context, addr string) (net.Conn, error) {
	network, address, _ := strings.Cut(addr, "://")
	d := net.Dialer{Timeout: 2 * time.Second}
	link, err := d.DialContext(ctx, network, address)
	if err != nil || network == "unix" {
		return link, err
	}
	// The handshake has no time limit. The node may accept the connection much later.
	defer context.AfterFunc(ctx, func() { _ = link.Close() })()
	secret, err := conn.MakeSecretConnection(link, ed25519.GenPrivKey())
	if err != nil {
		return nil, errors.Join(fmt.Errorf("handshake: %w", err), link.Close())
	}
	return secret, nil
}

// answer returns the answer to a request. After an error the connection must be closed, and the node repeats the
// request.
func (c *connection) answer(ctx context.Context, m *privval.Message) (*privval.Message, error) {
	var answer privval.Message
	var err error
	switch r := m.Sum.(type) {
	case *privval.Message_PingRequest:
		answer.Sum = &privval.Message_PingResponse{PingResponse: &privval.PingResponse{}}
	case *privval.Message_PubKeyRequest:
		a := &privval.PubKeyResponse{}
		if err = c.checkChain(r.PubKeyRequest.ChainId); err == nil {
			a.PubKey, err = encoding.PubKeyToProto(c.signer.key.PubKey())
		}
		a.Error = remoteError(err)
		answer.Sum = &privval.Message_PubKeyResponse{PubKeyResponse: a}
	case *privval.Message_SignVoteRequest:
		a := &privval.SignedVoteResponse{}
		if err = c.checkChain(r.SignVoteRequest.ChainId); err == nil {
			if err = c.signer.signVote(ctx, r.SignVoteRequest.Vote); err == nil {
				a.Vote = *r.SignVoteRequest.Vote
			}
		}
		a.Error = remoteError(err)
		answer.Sum = &privval.Message_SignedVoteResponse{SignedVoteResponse: a}
	case *privval.Message_SignProposalRequest:
		a := &privval.SignedProposalResponse{}
		if err = c.checkChain(r.SignProposalRequest.ChainId); err == nil {
			if err = c.signer.signProposal(ctx, r.SignProposalRequest.Proposal); err == nil {
				a.Proposal = *r.SignProposalRequest.Proposal
			}
		}
		a.Error = remoteError(err)
		answer.Sum = &privval.Message_SignedProposalResponse{SignedProposalResponse: a}
	default:
		return nil, fmt.Errorf("the node has sent an unknown request %T", r)
	}
	if errors.Is(err, driver.ErrClosed) {
		return nil, err
	}
	if text := fmt.Sprint(err); err != nil && text != c.said {
		c.said = text
		c.log.Info().Err(err).Msg("not signed")
	}
	return &answer, nil
}

func (c *connection) checkChain(id string) error {
	if id != c.signer.chain {
		return fmt.Errorf("the node has the chain %q, the config of its signer has %q", id, c.signer.chain)
	}
	return nil
}

func remoteError(err error) *privval.RemoteSignerError {
	if err == nil {
		return nil
	}
	return &privval.RemoteSignerError{Description: err.Error()}
}
