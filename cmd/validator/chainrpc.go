package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/cometbft/cometbft/types"

	"github.com/baton-ha/baton/cmd/validator/signstate"
	"github.com/baton-ha/baton/raftify/wait"
)

const (
	rpcTime      = 5 * time.Second
	rpcPoll      = 200 * time.Millisecond
	maxRPCAnswer = 32 << 20
	// maxRPCPart limits a commit, and the evidence of a block. Both grow when they are decoded.
	maxRPCPart = 4 << 20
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
	address string // of the validator, in hex
	urls    []string
	tips    []tip // of the last look
	dropped error // why nodes were taken out of urls, or nil
}

func newChainReader(c chainConfig, more []string) *chainReader {
	return &chainReader{chain: c.ID, address: c.key.PubKey().Address().String(), urls: append(more, c.RPC...)}
}

// tip is the state of one node.
type tip struct {
	url       string
	earliest  int64 // the first block that the node has
	block     int64
	blockTime time.Time
	now       signstate.Place // height and round of the consensus
	vote      signstate.Place // the validator's newest vote at this height, or zero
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
			"vote, or see new blocks. Start it, or take it out of --rpc and the config if it is lost: %w", r.dropped)
	}
	for _, t := range r.tips {
		if t.blockTime.After(start) && last.now.Height-t.now.Height > maxLag {
			return nil, fmt.Errorf("one RPC is false: %s is at height %d, and %s has new blocks at %d. Leave it out",
				last.url, last.now.Height, t.url, t.block)
		}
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
	var vote signstate.Place
	var answered []string
	var errs []error
	r.tips = nil
	for _, url := range r.urls {
		t, err := r.tipOf(ctx, url)
		if errors.Is(err, errOtherChain) {
			return tip{}, err
		}
		if err != nil {
			errs = append(errs, err)
			continue
		}
		answered = append(answered, url)
		r.tips = append(r.tips, t)
		vote = signstate.Later(vote, t.vote)
		if t.now.Compare(best.now) >= 0 {
			best = t
		}
	}
	if len(answered) == 0 {
		return tip{}, errors.Join(errNoRPC, errors.Join(errs...))
	}
	r.urls = answered
	r.dropped = errors.Join(append(errs, r.dropped)...)
	best.vote = vote
	return best, nil
}

// votePattern matches a vote in /consensus_state: the beginning of the address, height, round and kind.
var votePattern = regexp.MustCompile(`Vote\{\d+:([0-9A-F]{12}) (\d+)/(\d+)/\w+\((Prevote|Precommit)\)`)

// syncInfo describes the blocks of a node. Its heights are zero before the first block.
type syncInfo struct {
	Earliest     int64     `json:"earliest_block_height,string"`
	EarliestTime time.Time `json:"earliest_block_time"`
	Height       int64     `json:"latest_block_height,string"`
	Time         time.Time `json:"latest_block_time"`
	CatchingUp   bool      `json:"catching_up"`
}

// readSync returns errOtherChain for a node with another chain id.
func readSync(ctx context.Context, url, chain string) (syncInfo, error) {
	var status struct {
		Node struct{ Network string } `json:"node_info"`
		Sync syncInfo                 `json:"sync_info"`
	}
	err := callRPC(ctx, url, "status", &status)
	if err == nil && status.Node.Network != chain {
		err = fmt.Errorf("%w: %s has the chain %.60q, not %q", errOtherChain, url, status.Node.Network, chain)
	}
	return status.Sync, err
}

func (r *chainReader) tipOf(ctx context.Context, url string) (tip, error) {
	node, err := readSync(ctx, url, r.chain)
	if err != nil {
		return tip{}, err
	}
	if node.CatchingUp {
		return tip{}, fmt.Errorf("%s is catching up, at block %d", url, node.Height)
	}
	var consensus struct {
		State struct {
			Place string          `json:"height/round/step"`
			Votes json.RawMessage `json:"height_vote_set"`
		} `json:"round_state"`
	}
	if err := callRPC(ctx, url, "consensus_state", &consensus); err != nil {
		return tip{}, err
	}
	t := tip{url: url, earliest: node.Earliest, block: node.Height, blockTime: node.Time}
	if _, err := fmt.Sscanf(consensus.State.Place, "%d/%d/", &t.now.Height, &t.now.Round); err != nil {
		return tip{}, fmt.Errorf("%s/consensus_state: %w", url, err)
	}
	// The consensus is behind the blocks during a commit, and behind a proxy that has a cache or several nodes.
	t.now = signstate.Later(t.now, signstate.Place{Height: t.block + 1})
	for _, m := range votePattern.FindAllStringSubmatch(string(consensus.State.Votes), -1) {
		if !strings.HasPrefix(r.address, m[1]) {
			continue
		}
		height, badHeight := strconv.ParseInt(m[2], 10, 64)
		round, badRound := strconv.ParseInt(m[3], 10, 32)
		if err := errors.Join(badHeight, badRound); err != nil {
			return tip{}, fmt.Errorf("%s/consensus_state: %w", url, err)
		}
		vote := signstate.Place{Height: height, Round: int32(round), Step: signstate.Prevote}
		if m[4] == "Precommit" {
			vote.Step = signstate.Precommit
		}
		t.vote = signstate.Later(t.vote, vote)
	}
	return t, nil
}

// newestPrecommit returns the validator's newest precommit in the node's commits from a height on, or zero.
func (r *chainReader) newestPrecommit(ctx context.Context, t tip, from int64) (signstate.Place, error) {
	for height := t.block; height >= max(from, t.earliest, t.block-maxCommits, 1); height-- {
		signed, err := readCommit(ctx, t.url, height)
		if err != nil {
			return signstate.Place{}, err
		}
		for _, s := range signed.Commit.Signatures {
			if s.ValidatorAddress.String() == r.address { // an absent vote has no address
				return signstate.Place{Height: height, Round: signed.Commit.Round, Step: signstate.Precommit}, nil
			}
		}
	}
	return signstate.Place{}, nil
}

// readCommit returns the commit of a height, and its header if the node has sent one.
func readCommit(ctx context.Context, url string, height int64) (signed types.SignedHeader, err error) {
	var answer struct {
		Signed json.RawMessage `json:"signed_header"`
	}
	if err := callRPC(ctx, url, fmt.Sprintf("commit?height=%d", height), &answer); err != nil {
		return signed, err
	}
	if err := decodePart(answer.Signed, &signed); err != nil || signed.Commit == nil || signed.Commit.Height != height {
		return signed, errors.Join(fmt.Errorf("%s has no commit of height %d", url, height), err)
	}
	return signed, nil
}

func callRPC(ctx context.Context, url, call string, result any) error {
	ctx, cancel := context.WithTimeout(ctx, rpcTime)
	defer cancel()
	url = strings.TrimSuffix(url, "/") + "/" + call
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close() //nolint:errcheck // only read from
	var body struct{ Result, Error json.RawMessage }
	err = json.NewDecoder(io.LimitReader(answer.Body, maxRPCAnswer)).Decode(&body)
	if err == nil && len(body.Result) == 0 {
		err = fmt.Errorf("no result: %.200q", body.Error)
	}
	if err == nil {
		err = json.Unmarshal(body.Result, result)
	}
	if err != nil {
		return fmt.Errorf("%s: %q: %w", url, answer.Status, err)
	}
	return nil
}
