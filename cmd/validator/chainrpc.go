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

	"github.com/baton-ha/baton/cmd/validator/internal/signstate"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	rpcPollInterval = 200 * time.Millisecond
	// maxLag is how many blocks an RPC node may trail the cluster's last signed height before the status warns that
	// the node is behind.
	maxLag = 20
	// maxCommits limits how many commits an import searches for the validator's last signature. There is no need to
	// look further back, because a state file that is more than 1,000 blocks old is rejected anyway (M10).
	maxCommits = 1000
	// settleBlocks is how many blocks an import waits for in-flight votes of the stopped signer to reach the chain. It
	// then checks the same number of commits for new votes, which would show that a signer is still running.
	settleBlocks = 2
	// minHalt is how long a chain must go without a block before an import treats it as halted, even if the operator
	// passes a shorter --wait.
	minHalt = 30 * time.Second
)

var (
	// errNoRPC is returned when no RPC endpoint reports the current state of the chain, for example because all nodes
	// are unreachable or still catching up.
	errNoRPC = errors.New("no usable RPC endpoint")
	// errNoBlocks is returned when the chain does not produce enough blocks before the import times out.
	errNoBlocks = errors.New("the chain produced too few new blocks")
)

// chainReader queries the chain through its nodes' RPC endpoints during an import. It trusts those nodes: a false
// response can delay the validator, and in combination with a stale state file it can cause a double sign.
type chainReader struct {
	chain   string
	address crypto.Address // the validator's address
	nodes   []rpcClient
	dropped error // errors of the endpoints that were removed from nodes, or nil
}

// newChainReader returns a reader for the given --rpc URLs or, if there are none, for the first rpc entry in the
// config. --rpc replaces that entry so that the operator can bypass a node that may be compromised. The remaining
// config entries may be run by third parties, so only the watchers, which trust no endpoint, use them (M11).
func newChainReader(c chainConfig, urls []string) (*chainReader, error) {
	r := &chainReader{chain: c.ID, address: c.key.PubKey().Address()}
	for _, text := range urls {
		node, err := parseRPCURL(text)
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

// chainTip is one node's view of the head of the chain.
type chainTip struct {
	node      rpcClient
	earliest  int64 // height of the oldest block that the node stores
	block     int64
	blockTime time.Time
	now       signstate.HRS // current consensus height and round
	vote      signstate.HRS // the validator's latest vote at this height, or zero
}

// watch follows the chain until it has seen the commits of two heights that started after the call, and returns what
// it observed. It fails if that takes longer than limit. If halted is set, watch also accepts a chain that produces no
// block during limit, once the chain has been without a block for minHalt.
//
// watch searches the commits down to height from for the validator's last vote. If from is negative, it starts at the
// block that was the latest when it was called.
func (r *chainReader) watch(ctx context.Context, from int64, limit time.Duration, halted bool,
) (*signstate.Observation, error) {
	start := time.Now()
	first, err := r.pollNodes(ctx)
	if err != nil {
		return nil, err
	}
	s, last := &signstate.Observation{Signature: first.vote}, first
	for s.Fresh == 0 || last.block < s.Fresh+settleBlocks {
		still := halted && last.block == first.block
		late := time.Since(start) > limit
		if late && err == nil && still && max(time.Since(start), time.Since(last.blockTime)) > minHalt {
			break
		}
		switch {
		case late && err != nil: // do not wrap errNoRPC here, or --force would ignore the failure
			return nil, errors.New("RPC endpoint failed during the import: " + err.Error())
		case late && !still:
			return nil, fmt.Errorf("%w (%d in %v, latest block time %s): increase --wait, or add --halted if the "+
				"whole chain is stalled", errNoBlocks, last.block-first.block, limit,
				last.blockTime.Format(time.RFC3339))
		}
		if !wait.Sleep(ctx, rpcPollInterval) {
			return nil, ctx.Err()
		}
		var next chainTip
		if next, err = r.pollNodes(ctx); err != nil {
			continue
		}
		s.Signature = signstate.MaxHRS(s.Signature, next.vote)
		if next.now.Compare(last.now) >= 0 {
			last = next
		}
		// A block's timestamp comes from the votes for the previous block. Requiring it to be later than start
		// prevents a node that is replaying old blocks from passing as a live chain.
		if s.Fresh == 0 && last.block >= first.block+settleBlocks && last.blockTime.After(start) {
			s.Fresh = last.block
		}
	}
	if s.Fresh == 0 && s.Signature != first.vote {
		return nil, fmt.Errorf("%w: a vote at %v arrived during the import", signstate.ErrOtherSigner, s.Signature)
	}
	if s.Fresh == 0 && r.dropped != nil {
		return nil, fmt.Errorf("--halted requires a response from every node: %w; start that node, which may have "+
			"the only copy of a vote (omit it only if it is permanently lost)", r.dropped)
	}
	if from < 0 || from > first.block {
		from = first.block
	}
	committed, err := r.latestPrecommit(ctx, last, from)
	s.Signature = signstate.MaxHRS(s.Signature, committed)
	s.Height = last.now.Height
	s.Round = last.now.Round
	return s, err
}

// pollNodes queries all nodes and returns the tip of the most advanced one, combined with the validator's latest vote
// on any of them. A node that fails while another node responds is dropped from later polls.
func (r *chainReader) pollNodes(ctx context.Context) (chainTip, error) {
	var best chainTip
	var vote signstate.HRS
	var responded []rpcClient
	var errs []error
	for _, node := range r.nodes {
		t, err := r.fetchTip(ctx, node)
		if errors.Is(err, errOtherChain) {
			return chainTip{}, err
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		responded = append(responded, node)
		vote = signstate.MaxHRS(vote, t.vote)
		if t.now.Compare(best.now) >= 0 {
			best = t
		}
	}
	if len(responded) == 0 {
		return chainTip{}, errors.Join(errNoRPC, errors.Join(errs...))
	}
	r.nodes = responded
	r.dropped = errors.Join(append(errs, r.dropped)...)
	best.vote = vote
	return best, nil
}

// votePattern matches a vote in the /consensus_state response. It captures the validator's address prefix, the height,
// the round and the vote type.
var votePattern = regexp.MustCompile(`Vote\{\d+:([0-9A-F]{12}) (\d+)/(\d+)/\w+\((Prevote|Precommit)\)`)

func (r *chainReader) fetchTip(ctx context.Context, node rpcClient) (chainTip, error) {
	blocks, err := node.fetchSyncInfo(ctx, r.chain)
	if err != nil {
		return chainTip{}, err
	}
	if blocks.CatchingUp {
		return chainTip{}, fmt.Errorf("node %v is catching up (at block %d)", node, blocks.Height)
	}
	body, err := node.get(ctx, "consensus_state", 0, maxConsensusResponse)
	if err != nil {
		return chainTip{}, err
	}
	consensus, err := decodeResult[struct {
		State struct {
			HRS   string          `json:"height/round/step"`
			Votes json.RawMessage `json:"height_vote_set"`
		} `json:"round_state"`
	}](body)
	t := chainTip{node: node, earliest: blocks.Earliest, block: blocks.Height, blockTime: blocks.Time}
	if err == nil {
		_, err = fmt.Sscanf(consensus.State.HRS, "%d/%d/", &t.now.Height, &t.now.Round)
	}
	if err != nil {
		return chainTip{}, fmt.Errorf("parse /consensus_state response from %v: %w", node, err)
	}
	// /consensus_state can lag behind /status while a block is being committed, or if a proxy caches responses or
	// balances them across nodes. Consensus is always at least one height past the latest block.
	t.now = signstate.MaxHRS(t.now, signstate.HRS{Height: t.block + 1})
	for _, m := range votePattern.FindAllStringSubmatch(string(consensus.State.Votes), -1) {
		if !strings.HasPrefix(r.address.String(), m[1]) {
			continue
		}
		height, badHeight := strconv.ParseInt(m[2], 10, 64)
		round, badRound := strconv.ParseInt(m[3], 10, 32)
		if err := errors.Join(badHeight, badRound); err != nil {
			return chainTip{}, fmt.Errorf("parse /consensus_state response from %v: %w", node, err)
		}
		if height > t.now.Height {
			return chainTip{}, fmt.Errorf("node %v is at height %d but reports a vote at height %d", node, t.now.Height,
				height)
		}
		vote := signstate.HRS{Height: height, Round: int32(round), Step: signstate.Prevote}
		if m[4] == "Precommit" {
			vote.Step = signstate.Precommit
		}
		t.vote = signstate.MaxHRS(t.vote, vote)
	}
	return t, nil
}

// latestPrecommit searches the node's commits backwards, from the latest block down to height from, and returns the
// HRS of the validator's latest precommit. It returns the zero HRS if it finds none.
func (r *chainReader) latestPrecommit(ctx context.Context, t chainTip, from int64) (signstate.HRS, error) {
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
