//go:build linux

package testnet

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/cometbft/cometbft/crypto"
	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/libs/protoio"
	"github.com/cometbft/cometbft/p2p/conn"
	"github.com/cometbft/cometbft/proto/tendermint/privval"
	cmtproto "github.com/cometbft/cometbft/proto/tendermint/types"
	"github.com/cometbft/cometbft/types"
)

// hrs is a height, round and step, where 1 is a proposal, 2 a prevote and 3 a precommit.
type hrs [3]int64

// signature is a signature that a signer has returned to its node.
type signature struct {
	machine string
	hrs     hrs
	message string // the sign bytes, excluding a vote's timestamp
	bytes   string
}

// remoteSigner is a node's end of the connection to its signer.
type remoteSigner struct {
	in  protoio.Reader
	out protoio.Writer
}

// maxRequest limits the size of a privval request or response.
const maxRequest = 2 << 20

// errNotSigned is returned if the signer refuses a request.
var errNotSigned = errors.New("not signed")

func newRemoteSigner(link net.Conn) (*remoteSigner, error) {
	secret, err := conn.MakeSecretConnection(link, ed25519.GenPrivKey())
	if err != nil {
		return nil, err
	}
	return &remoteSigner{protoio.NewDelimitedReader(secret, maxRequest), protoio.NewDelimitedWriter(secret)}, nil
}

func (s *remoteSigner) request(request *privval.Message) (*privval.Message, error) {
	var response privval.Message
	if _, err := s.out.WriteMsg(request); err != nil {
		return nil, err
	}
	_, err := s.in.ReadMsg(&response)
	return &response, err
}

// vote asks the signer to sign v, and returns the signed vote.
func (s *remoteSigner) vote(chain string, v cmtproto.Vote) (*cmtproto.Vote, error) {
	a, err := s.request(&privval.Message{Sum: &privval.Message_SignVoteRequest{
		SignVoteRequest: &privval.SignVoteRequest{Vote: &v, ChainId: chain},
	}})
	if err != nil {
		return nil, err
	}
	signed := a.GetSignedVoteResponse()
	if signed == nil {
		return nil, fmt.Errorf("unexpected response type %T", a.Sum)
	}
	if signed.Error != nil {
		return nil, fmt.Errorf("%w: %s", errNotSigned, signed.Error.Description)
	}
	return &signed.Vote, nil
}

// witness is a proxy between nodes and their signers that records every signature and refusal.
type witness struct {
	chain string
	key   crypto.PubKey

	mu         sync.Mutex
	signatures []signature
	extensions map[hrs]map[string]bool
	refusals   map[string]int // number of refused requests per machine
	problems   []string
}

// forward relays requests and responses between a machine's signer and the node at addr, and records them. It returns
// when either connection fails.
func (w *witness) forward(ctx context.Context, machine string, signer net.Conn, addr string) error {
	node, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer node.Close() //nolint:errcheck // a test
	defer context.AfterFunc(ctx, func() { _ = node.Close() })()
	toNode, err := conn.MakeSecretConnection(node, ed25519.GenPrivKey())
	if err != nil {
		return err
	}
	toSigner, err := newRemoteSigner(signer)
	if err != nil {
		return err
	}
	requests, responses := protoio.NewDelimitedReader(toNode, maxRequest), protoio.NewDelimitedWriter(toNode)
	for {
		var request privval.Message
		if _, err := requests.ReadMsg(&request); err != nil {
			return err
		}
		response, err := toSigner.request(&request)
		if err != nil {
			return err
		}
		w.record(machine, &request, response)
		if _, err := responses.WriteMsg(response); err != nil {
			return err
		}
	}
}

func (w *witness) record(machine string, request, response *privval.Message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var err error
	var failed *privval.RemoteSignerError
	switch a := response.Sum.(type) {
	case *privval.Message_SignedVoteResponse:
		if failed = a.SignedVoteResponse.Error; failed == nil {
			err = w.vote(machine, request.GetSignVoteRequest().GetVote(), &a.SignedVoteResponse.Vote)
		}
	case *privval.Message_SignedProposalResponse:
		if failed = a.SignedProposalResponse.Error; failed == nil {
			err = w.proposal(machine, request.GetSignProposalRequest().GetProposal(),
				&a.SignedProposalResponse.Proposal)
		}
	}
	if failed != nil {
		w.refusals[machine]++
	}
	if err != nil {
		w.problems = append(w.problems, fmt.Sprintf("%s: %v", machine, err))
	}
}

func (w *witness) vote(machine string, asked, v *cmtproto.Vote) error {
	at := hrs{v.Height, int64(v.Round), 2}
	if v.Type == cmtproto.PrecommitType {
		at[2] = 3
	}
	if !w.key.VerifySignature(types.VoteSignBytes(w.chain, v), v.Signature) {
		return fmt.Errorf("the signature of the vote at %v is not valid", at)
	}
	if extended := v.Type == cmtproto.PrecommitType && !types.ProtoBlockIDIsNil(&v.BlockID); extended {
		if !w.key.VerifySignature(types.VoteExtensionSignBytes(w.chain, v), v.ExtensionSignature) {
			return fmt.Errorf("the signature of the extension at %v is not valid", at)
		}
		if w.extensions[at] == nil {
			w.extensions[at] = map[string]bool{}
		}
		w.extensions[at][string(v.Extension)] = true
	}
	timeless := *v
	timeless.Timestamp = time.Time{}
	message := types.VoteSignBytes(w.chain, &timeless)
	wanted := *asked
	wanted.Timestamp = time.Time{}
	if !bytes.Equal(message, types.VoteSignBytes(w.chain, &wanted)) {
		return fmt.Errorf("the vote signed at %v differs from the request", at)
	}
	w.signatures = append(w.signatures, signature{machine, at, string(message), string(v.Signature)})
	return nil
}

func (w *witness) proposal(machine string, asked, p *cmtproto.Proposal) error {
	at := hrs{p.Height, int64(p.Round), 1}
	message := types.ProposalSignBytes(w.chain, asked)
	if !w.key.VerifySignature(message, p.Signature) {
		return fmt.Errorf("the signature of the proposal at %v does not match the request", at)
	}
	w.signatures = append(w.signatures, signature{machine, at, string(message), string(p.Signature)})
	return nil
}

func (w *witness) all() []signature {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.signatures)
}

func (w *witness) refused(machine string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.refusals[machine]
}

var (
	errTwoMessages   = errors.New("double sign: two messages")
	errTwoSignatures = errors.New("two signatures of one message")
)

// checkSignatures detects double signs. It returns an error for each HRS at which different messages were signed, or at
// which the same message has different signatures.
func checkSignatures(all []signature) error {
	var errs []error
	first := map[hrs]signature{}
	for _, s := range all {
		have, ok := first[s.hrs]
		switch {
		case !ok:
			first[s.hrs] = s
		case have.message != s.message:
			errs = append(errs, fmt.Errorf("%w at %v, by %s and %s", errTwoMessages, s.hrs, have.machine, s.machine))
		case have.bytes != s.bytes:
			errs = append(errs, fmt.Errorf("%w at %v, by %s and %s", errTwoSignatures, s.hrs, have.machine,
				s.machine))
		}
	}
	return errors.Join(errs...)
}
