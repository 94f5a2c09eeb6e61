package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/cometbft/cometbft/crypto"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	rpcPoll = 200 * time.Millisecond
	// maxLag is how many heights a node that follows the chain may be behind.
	maxLag = 20
	// maxCommits is how many commits are searched for a signature. An older file is refused anyway (M10).
	maxCommits = 1000
	// settleBlocks is the number of blocks in which votes of a stopped signer may still arrive. The same number of
	// commits is then searched for votes of a running signer.
	settleBlocks = 2
	// minHalt is the shortest time without a block that counts as a halt, however short the operator wants to wait.
	minHalt = 30 * time.Second
)

var (
	// errNoRPC is returned when no node shows the present state of the chain.
	errNoRPC = errors.New("no RPC shows the chain")
	// errNoBlocks is returned when the chain has not made enough blocks in time.
	errNoBlocks = errors.New("the nodes show too few new blocks")
)

// chainReader reads a chain at the RPC of its nodes. It trusts them. A false answer can delay the validator, and
// together with an old file it can cause a double sign.
type chainReader struct {
	chain   string
	address crypto.Address // of the validator
	nodes   []rpc
	dropped error // why some were taken out of nodes, or nil
}

// newChainReader returns a reader of the URLs of --rpc, or of the config's first rpc if there are none. So the operator
// can bypass a node that may be compromised. The config's other entries are only for the watch, which trusts none of
// them, so they may belong to strangers (M11).
func newChainReader(c chainConfig, urls []string) (*chainReader, error) {
	r := &chainReader{chain: c.ID, address: c.key.PubKey().Address()}
	for _, text := range urls {
		node, err := parseRPC(text)
		if err != nil {
			return nil, fmt.Errorf("--rpc %w", err)
		}
		r.nodes = append(r.nodes, node)
	}
	if len(urls) == 0 && len(c.rpcs) > 0 {
		r.nodes = append(r.nodes, c.rpcs[0])
	}
	return r, nil
}

// tip is the state of one node.
type tip struct {
	node      rpc
	earliest  int64 // the first block that the node has
	block     int64
	blockTime time.Time
	now       signstate.HRS // height and round of the consensus
	vote      signstate.HRS // the validator's newest vote at this height, or zero
}

// watch follows the chain until it has the commits of two heights that began after the call, for limit at most. If
// halted is set, watch also accepts a chain that makes no block during limit and has made none for minHalt. It
// searches the commits down to the height from. If from is negative, it searches only the newest ones.
func (r *chainReader) watch(ctx context.Context, from int64, limit time.Duration, halted bool,
) (*signstate.Sight, error) {
	start := time.Now()
	first, err := r.look(ctx)
	if err != nil {
		return nil, err
	}
	s, last := &signstate.Sight{Signature: first.vote}, first
	for s.Fresh == 0 || last.block < s.Fresh+settleBlocks {
		still := halted && last.block == first.block
		late := time.Since(start) > limit
		if late && err == nil && still && max(time.Since(start), time.Since(last.blockTime)) > minHalt {
			break
		}
		switch {
		case late && err != nil: // not errNoRPC, which --force would accept
			return nil, errors.New("the RPC has failed during the import: " + err.Error())
		case late && !still:
			return nil, fmt.Errorf("%w: %d in %v, the last one from %s. If they are slow, raise --wait. If the whole "+
				"chain is stalled, add --halted", errNoBlocks, last.block-first.block, limit,
				last.blockTime.Format(time.RFC3339))
		}
		if !wait.Sleep(ctx, rpcPoll) {
			return nil, ctx.Err()
		}
		var next tip
		if next, err = r.look(ctx); err != nil {
			continue
		}
		s.Signature = signstate.Later(s.Signature, next.vote)
		if next.now.Compare(last.now) >= 0 {
			last = next
		}
		// The time of a block is that of the votes before it. So a node that replays old blocks does not count.
		if s.Fresh == 0 && last.block >= first.block+settleBlocks && last.blockTime.After(start) {
			s.Fresh = last.block
		}
	}
	if s.Fresh == 0 && s.Signature != first.vote {
		return nil, fmt.Errorf("%w: its vote at %v has arrived during the import", signstate.ErrOtherSigner,
			s.Signature)
	}
	if s.Fresh == 0 && r.dropped != nil {
		return nil, fmt.Errorf("--halted needs an answer from every node, because one may have the only copy of a "+
			"vote, or see new blocks. Start it. If it is lost, take it out of --rpc: %w", r.dropped)
	}
	if from < 0 || from > first.block {
		from = first.block
	}
	committed, err := r.newestPrecommit(ctx, last, from)
	s.Signature = signstate.Later(s.Signature, committed)
	s.Height = last.now.Height
	s.Round = last.now.Round
	return s, err
}

// look returns the state of the node that is furthest, with the newest vote that any node has. A node that fails
// while another one answers is not asked again.
func (r *chainReader) look(ctx context.Context) (tip, error) {
	var best tip
	var vote signstate.HRS
	var answered []rpc
	var errs []error
	for _, node := range r.nodes {
		t, err := r.tipOf(ctx, node)
		if errors.Is(err, errOtherChain) {
			return tip{}, err
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		answered = append(answered, node)
		vote = signstate.Later(vote, t.vote)
		if t.now.Compare(best.now) >= 0 {
			best = t
		}
	}
	if len(answered) == 0 {
		return tip{}, errors.Join(errNoRPC, errors.Join(errs...))
	}
	r.nodes = answered
	r.dropped = errors.Join(append(errs, r.dropped)...)
	best.vote = vote
	return best, nil
}

// votePattern matches a vote in /consensus_state: the beginning of the address, height, round and kind.
var votePattern = regexp.MustCompile(`Vote\{\d+:([0-9A-F]{12}) (\d+)/(\d+)/\w+\((Prevote|Precommit)\)`)

func (r *chainReader) tipOf(ctx context.Context, node rpc) (tip, error) {
	blocks, err := node.readSync(ctx, r.chain)
	if err != nil {
		return tip{}, err
	}
	if blocks.CatchingUp {
		return tip{}, fmt.Errorf("%v is catching up, at block %d", node, blocks.Height)
	}
	body, err := node.get(ctx, "consensus_state", 0, maxConsensusAnswer)
	if err != nil {
		return tip{}, err
	}
	consensus, err := decodeResult[struct {
		State struct {
			HRS   string          `json:"height/round/step"`
			Votes json.RawMessage `json:"height_vote_set"`
		} `json:"round_state"`
	}](body)
	t := tip{node: node, earliest: blocks.Earliest, block: blocks.Height, blockTime: blocks.Time}
	if err == nil {
		_, err = fmt.Sscanf(consensus.State.HRS, "%d/%d/", &t.now.Height, &t.now.Round)
	}
	if err != nil {
		return tip{}, fmt.Errorf("/consensus_state of %v: %w", node, err)
	}
	// The consensus is behind the blocks during a commit, and behind a proxy that has a cache or several nodes.
	t.now = signstate.Later(t.now, signstate.HRS{Height: t.block + 1})
	for _, m := range votePattern.FindAllStringSubmatch(string(consensus.State.Votes), -1) {
		if !strings.HasPrefix(r.address.String(), m[1]) {
			continue
		}
		height, badHeight := strconv.ParseInt(m[2], 10, 64)
		round, badRound := strconv.ParseInt(m[3], 10, 32)
		if err := errors.Join(badHeight, badRound); err != nil {
			return tip{}, fmt.Errorf("/consensus_state of %v: %w", node, err)
		}
		if height > t.now.Height {
			return tip{}, fmt.Errorf("%v is at height %d, but claims a vote at %d", node, t.now.Height, height)
		}
		vote := signstate.HRS{Height: height, Round: int32(round), Step: signstate.Prevote}
		if m[4] == "Precommit" {
			vote.Step = signstate.Precommit
		}
		t.vote = signstate.Later(t.vote, vote)
	}
	return t, nil
}

// newestPrecommit returns the validator's newest precommit in the node's commits from a height on, or zero.
func (r *chainReader) newestPrecommit(ctx context.Context, t tip, from int64) (signstate.HRS, error) {
	for height := t.block; height >= max(from, t.earliest, t.block-maxCommits, 1); height-- {
		vote, _, err := t.node.readPrecommit(ctx, height, r.address)
		if err != nil {
			return signstate.HRS{}, err
		}
		if vote != nil {
			return signstate.HRS{Height: height, Round: vote.Round, Step: signstate.Precommit}, nil
		}
	}
	return signstate.HRS{}, nil
}
