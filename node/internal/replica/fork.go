package replica

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/raftify/pkg/wait"
)

const (
	// compareTimeout is how long a comparison waits for the processors. A processor that responds later does not count.
	compareTimeout = time.Second
	// compareInterval is how often a replica that has stopped following the chain repeats the comparison.
	compareInterval = time.Second
	// maxKeysBytes limits the size of a processor's list of keys, as JSON.
	maxKeysBytes = 4 * block.MaxRotations * block.MaxRotationBytes
)

// agreement says whether a replica's latest block is on the processors' chain. If the processors disagree with each
// other, the highest value wins, so that a single faulty processor cannot take a healthy replica out of service.
type agreement int

const (
	// agreementUnknown means that the processor did not respond, or has no leader.
	agreementUnknown agreement = iota
	// agreementForked means that the block is not on the chain.
	agreementForked
	// agreementLikely means that the processors have pruned the block, but know the key that signed it.
	agreementLikely
	// agreementConfirmed means that the block is on the chain, and so are all earlier blocks.
	agreementConfirmed
)

// watchForFork compares the chains whenever this replica is stuck at a block other than the processors' latest, until
// ctx is canceled. A replica that keeps advancing needs no comparison, because every new block links to its chain.
func (r *Replica) watchForFork(ctx context.Context) {
	var previous block.Hash
	for wait.Sleep(ctx, compareInterval) {
		v, tip := r.upstream.view(), r.State().BlockHash()
		stuck := tip == previous && tip != v.TipHash
		if time.Since(v.at) <= maxViewAge && (stuck || r.forked.Load()) {
			r.compareChains(ctx)
		}
		previous = tip
	}
}

// compareChains asks all processors whether this replica's latest block is on their chain, and updates r.forked
// (PROTOCOL F5). The responses are not signed, so a later comparison can reverse the result.
func (r *Replica) compareChains(ctx context.Context) agreement {
	local := r.State()
	if local.Height() == 0 {
		return agreementConfirmed
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	results := make(chan agreement, len(r.cfg.Upstream))
	for _, url := range r.cfg.Upstream {
		requests.Go(func() { results <- r.upstream.compare(ctx, url, local) })
	}
	best := agreementUnknown
	for i := 0; i < len(r.cfg.Upstream) && best != agreementConfirmed; i++ {
		best = max(best, <-results)
	}
	if best != agreementUnknown {
		r.forked.Store(best == agreementForked)
	}
	return best
}

// compare asks the processor at url whether the latest block of local is on its chain.
//
// It uses the check that the event stream applies to a subscriber's position. That check does not depend on what the
// blocks contain, and a lagging processor catches up with its leader before it rejects a position.
func (u *upstream) compare(ctx context.Context, url string, local *chain.State) agreement {
	tip := api.StreamPosition{Height: local.Height(), Hash: local.BlockHash()}
	var result agreement
	switch u.request(ctx, http.MethodHead, url, "/v1/events?after="+tip.String(), nil) {
	case http.StatusOK:
		result = agreementConfirmed
	case http.StatusGone:
		result = agreementForked
	case http.StatusNotFound:
		result = u.compareKeys(ctx, url, local)
	default:
		return agreementUnknown
	}
	// A machine of the old cluster still stores the blocks that a recovery has undone, but it has no leader.
	if _, err := u.clients[url].ReadIndex(ctx); err != nil {
		return agreementUnknown
	}
	return result
}

// compareKeys replaces the comparison of a block that the processors have pruned. A recovered cluster starts with a key
// rotation (PROTOCOL K5), so its key at the height of an undone block is not the key that signed that block.
func (u *upstream) compareKeys(ctx context.Context, url string, local *chain.State) agreement {
	var keys api.Keys
	if u.request(ctx, http.MethodGet, url, "/v1/keys", &keys) != http.StatusOK {
		return agreementUnknown
	}
	ours := local.Signers()
	theirs := block.Signers{First: ours.First, Rotations: keys.Rotations()}
	if theirs.At(local.Height()) != ours.At(local.Height()) {
		return agreementForked
	}
	return agreementLikely
}

// request sends one request to the processor at url, and decodes the response into keys unless that is nil. It returns
// the HTTP status, or 0 if there is no valid response.
func (u *upstream) request(ctx context.Context, method, url, path string, keys *api.Keys) (status int) {
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimRight(url, "/")+path, nil)
	if err != nil {
		return 0
	}
	resp, err := u.http.Do(req)
	if err != nil {
		return 0
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	if keys != nil && json.NewDecoder(io.LimitReader(resp.Body, maxKeysBytes)).Decode(keys) != nil {
		return 0
	}
	return resp.StatusCode
}
