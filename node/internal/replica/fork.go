package replica

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/internal/execution"
	"github.com/baton-ha/baton/node/internal/pkg/apierror"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// compareTimeout is how long a comparison waits for the processors. A processor that responds later does not count.
	compareTimeout = time.Second
	// compareInterval is how often a replica that has stopped following the chain repeats the comparison.
	compareInterval = time.Second
	// maxKeysBytes limits the size of a processor's list of keys, as JSON.
	maxKeysBytes = 4 * block.MaxRotations * block.MaxRotationBytes
	// maxHeaderBytes limits the size of the fields that precede a block's transactions, as JSON.
	maxHeaderBytes = 64 << 10
)

// agreement says whether a replica's latest block is on the processors' chain. If the processors disagree with each
// other, the highest value wins, so that a single faulty processor cannot take a healthy replica out of service.
type agreement int

const (
	// agreementUnknown means that the processor did not respond, or has no leader.
	agreementUnknown agreement = iota
	// agreementForked means that the block is not on the chain.
	agreementForked
	// agreementLikely means that the processor has pruned the block, but knows the key that signed it.
	agreementLikely
	// agreementConfirmed means that the block is on the chain, and so are all earlier blocks.
	agreementConfirmed
)

// forkDetector knows whether this replica's blocks are on the processors' chain. It is safe for concurrent use.
type forkDetector struct {
	urls     []string // of the processors
	upstream *upstream
	final    *execution.FinalChain

	halted atomic.Pointer[error] // why the replica has stopped following the chain, or nil
	forked atomic.Bool           // see compareChains
}

// checkHalted returns a 503 API error if the replica has halted after refusing a block, and nil otherwise.
func (f *forkDetector) checkHalted() error {
	if err := f.halted.Load(); err != nil {
		return apierror.Unavailable((*err).Error())
	}
	return nil
}

// CheckFork implements reads.ForkDetector. It returns a 503 API error if the replica has halted, or if its chain
// conflicts with the processors' chain (internals/recovery.md F5).
func (f *forkDetector) CheckFork() error {
	if err := f.checkHalted(); err != nil {
		return err
	}
	if f.forked.Load() {
		return apierror.Unavailable(execution.ErrForked.Error())
	}
	return nil
}

// run compares the chains whenever this replica is stuck at a block other than the processors' latest, or
// behind a replica that reports a fork, until ctx is canceled. A replica that keeps advancing needs no comparison,
// because every new block links to its chain.
func (f *forkDetector) run(ctx context.Context) {
	var previous block.Hash
	for wait.Sleep(ctx, compareInterval) {
		v, tip := f.upstream.view(), f.final.State().BlockHash()
		stuck := tip == previous && (tip != v.TipHash || reportsFork(v.Problems))
		if time.Since(v.at) <= maxViewAge && (stuck || f.forked.Load()) {
			f.compareChains(ctx)
		}
		previous = tip
	}
}

// compareChains asks all processors whether this replica's latest block is on their chain, and updates forked
// (internals/recovery.md F5). The responses are not signed, so a later comparison can reverse the result.
func (f *forkDetector) compareChains(ctx context.Context) agreement {
	local := f.final.State()
	if local.Height() == 0 {
		return agreementConfirmed
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	results := make(chan agreement, len(f.urls))
	for _, url := range f.urls {
		requests.Go(func() { results <- f.compare(ctx, url, local) })
	}
	best := agreementUnknown
	// The stream of views keeps flowing even if the processor refuses new requests. The tip in the view of a forked
	// replica is not the cluster's, so it proves nothing.
	v := f.upstream.view()
	trusted := time.Since(v.at) <= maxViewAge && v.Leader != "" && !reportsFork(v.Problems)
	if trusted && f.conflictsWith(v.Height, v.TipHash) {
		best = agreementForked
	}
	for i := 0; i < len(f.urls) && best != agreementConfirmed; i++ {
		best = max(best, <-results)
	}
	if best != agreementUnknown {
		f.forked.Store(best == agreementForked)
	}
	return best
}

// compare asks the processor at url whether the latest block of local is on its chain. It uses only ordinary reads,
// starting with the cheapest, and never takes an HTTP status for a confirmation.
func (f *forkDetector) compare(ctx context.Context, url string, local *statemachine.State) agreement {
	c := f.upstream.clients[url]
	status, err := c.StatusOf(ctx, url)
	switch {
	case err != nil:
		return agreementUnknown
	case reportsFork(status.Problems): // the upstream node is a replica whose latest block has been undone
		if hash, err := f.final.HashAt(status.Height); err == nil && hash == status.TipHash {
			return agreementForked
		}
		return agreementUnknown
	case status.Leader == "":
		// A machine of the old cluster still stores the blocks that a recovery has undone, but it has no leader.
		return agreementUnknown
	case f.conflictsWith(status.Height, status.TipHash):
		return agreementForked
	}
	switch latest, err := c.ReadIndex(ctx); {
	case err != nil:
		return agreementUnknown
	case latest < local.Height():
		return agreementForked
	case status.TipHash == local.BlockHash():
		return agreementConfirmed
	}
	// The keys come first, because the lookup of a pruned block can use up the timeout while a member is down.
	result := agreementUnknown
	if status.Height >= local.Height() { // a lagging processor may not know the latest rotation
		if result = f.upstream.compareKeys(ctx, url, local); result == agreementForked {
			return result
		}
	}
	switch hash, ok := f.upstream.fetchBlockHash(ctx, url, local.Height()); {
	case !ok && local.Height() < status.Base:
		return result
	case !ok:
		return agreementUnknown // a failed read must not overrule another processor's denial
	case hash != local.BlockHash():
		return agreementForked
	}
	return agreementConfirmed
}

// conflictsWith reports whether this replica stores a block at height h whose hash differs from hash.
func (f *forkDetector) conflictsWith(h block.Height, hash block.Hash) bool {
	local, err := f.final.HashAt(h)
	return err == nil && h > 0 && local != hash
}

// reportsFork reports whether problems are those of a replica whose latest block is on a dead fork.
func reportsFork(problems []api.Problem) bool {
	return slices.ContainsFunc(problems, func(p api.Problem) bool { return p.Reason == api.ReasonForked })
}

// compareKeys detects a recovery even if the processors have pruned the block. A recovered cluster starts with a key
// rotation (internals/keys.md K5), so its key at the height of an undone block is not the key that signed that block.
func (u *upstream) compareKeys(ctx context.Context, url string, local *statemachine.State) agreement {
	var keys api.Keys
	if !u.get(ctx, url, "/v1/keys", maxKeysBytes, func(d *json.Decoder) error { return d.Decode(&keys) }) {
		return agreementUnknown
	}
	ours := local.Signers()
	theirs := block.Signers{First: ours.First, Rotations: keys.Rotations()}
	if theirs.At(local.Height()) != ours.At(local.Height()) {
		return agreementForked
	}
	return agreementLikely
}

// fetchBlockHash returns the hash of block h according to the processor at url. It stops reading at the hash, which
// precedes up to 8 MiB of transactions.
func (u *upstream) fetchBlockHash(ctx context.Context, url string, h block.Height) (hash block.Hash, ok bool) {
	ok = u.get(ctx, url, "/v1/blocks/"+strconv.FormatUint(uint64(h), 10), maxHeaderBytes, func(d *json.Decoder) error {
		_, err := d.Token() // the opening brace
		for err == nil {
			var name json.Token
			if name, err = d.Token(); name == "hash" {
				return d.Decode(&hash)
			}
			if err == nil {
				err = d.Decode(new(json.RawMessage))
			}
		}
		return err
	})
	return hash, ok
}

// get sends one GET request to the processor at url, and passes the first maxBytes of the response to decode. It
// reports whether the status was 200 and decode succeeded.
func (u *upstream) get(ctx context.Context, url, path string, maxBytes int64, decode func(*json.Decoder) error) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimRight(url, "/")+path, nil)
	if err != nil {
		return false
	}
	resp, err := u.http.Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	return resp.StatusCode == http.StatusOK && decode(json.NewDecoder(io.LimitReader(resp.Body, maxBytes))) == nil
}
