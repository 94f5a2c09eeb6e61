package settings

import (
	"errors"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

// State is the state section.
type State struct {
	// Keep is the number of state checkpoints that remain readable on disk. Older checkpoints are deleted. The
	// blocks since the oldest of these checkpoints are never pruned.
	Keep int `json:"keep" unit:"states"`
	// Archive keeps every state checkpoint, regardless of state.keep. That includes the checkpoints that API
	// clients cause by holding a height, at most one every 2 seconds.
	Archive bool `json:"archive"`
	// CheckpointBlocks is the maximum number of blocks between two checkpoints, which write the state to disk. A node
	// writes a checkpoint at every multiple of this height, and also at every multiple of 1,000 if the chain produces
	// at most 1,000 blocks per minute. It writes an additional checkpoint when the changed state reaches its memory
	// limit (see limits.state_cache_bytes), or after 256 MiB of write sets and events, which a restart has to reapply.
	// Use the same value on all nodes, so that a new node can download one state from several of them.
	CheckpointBlocks int `json:"checkpoint_blocks" unit:"blocks"`
	// CheckpointBytes is the amount of changed state in memory that triggers a checkpoint. With a slow disk, the node
	// may hold a few times this amount. If it is 0, [Sections.CheckpointBytes] derives it from the state cache.
	CheckpointBytes int `json:"-"`
}

// check validates the section and adds any problems to p.
func (s *State) check(p *Problems) {
	p.CheckRange("state.keep", s.Keep, 1, 1<<20)
	p.CheckRange("state.checkpoint_blocks", s.CheckpointBlocks, 1, 1<<20)
	if s.CheckpointBytes != 0 {
		p.CheckRange("State.CheckpointBytes", s.CheckpointBytes, minCacheBytes, math.MaxInt32)
	}
}

// MapOptions returns the options for the Merkle map that holds the state: its cache size and checkpoint thresholds.
func (s *Sections) MapOptions() []merkle.Option {
	cacheBytes, _ := s.Limits.StateCache()
	return []merkle.Option{
		merkle.WithCacheBytes(int64(cacheBytes)),
		merkle.WithFreezeBytes(int64(s.CheckpointBytes())),
		merkle.WithFreezeRule(s.State.IsCheckpointDue),
	}
}

// Retention is the retention section. The zero value keeps all blocks.
type Retention struct {
	// Period is how long the node keeps each block, together with its receipts and events. "0s" or "off" keeps them
	// forever, and the minimum on a processor is "24h". Age is measured from the time of the latest final block or from
	// the node's retention clock, whichever is earlier, so a brief clock error deletes nothing. Resending a transaction
	// whose block every member has pruned fails with receipt_gone, and its outcome stays unknown unless it has an
	// idempotency key.
	Period Duration `json:"period"`
	// UnsafeNoMinimum lets a processor use a period of less than a day. See [UnsafeRetention].
	UnsafeNoMinimum bool `json:"-"`
}

// UnsafeRetention returns a retention section that is exempt from a processor's minimum period. It is only for tests:
// after a brief outage, a client may never learn whether its payment was executed.
func UnsafeRetention(period time.Duration) Retention {
	return Retention{Period: Duration(period), UnsafeNoMinimum: true}
}

// check validates the section and adds any problems to p.
func (r *Retention) check(p *Problems) {
	if r.Period < 0 {
		p.Add("retention.period", r.Period.Std(), "a positive duration, or off to keep all blocks")
	}
}

// CheckProcessor adds a problem to p if the period is too short for a processor. A replica needs no minimum, because
// it asks the processors for the receipts that it lacks.
func (r *Retention) CheckProcessor(p *Problems) {
	if r.Period > 0 && r.Period.Std() < minRetention && !r.UnsafeNoMinimum {
		p.Add("retention.period", r.Period.Std(), "at least 24h on a processor, or off to keep all blocks")
	}
}

// Scrub is the scrub section.
type Scrub struct {
	// Interval is the pause between two passes, each of which checks the latest state checkpoint and then all blocks
	// for corruption. "off" disables the check. A pass covers about 7,000 small blocks or 8 MiB per second, so it takes
	// days on a long chain. It starts, or resumes where it stopped, within an hour of startup.
	Interval Duration `json:"interval"`
	// BytesPerSecond limits the rate at which a scrub pass reads data.
	BytesPerSecond int `json:"-"`
}

// check validates the section and adds any problems to p.
func (s *Scrub) check(p *Problems) {
	if s.Interval != 0 && s.Interval < Duration(time.Second) {
		p.Add("scrub.interval", s.Interval.Std(), "at least 1s, or off")
	}
	p.CheckRange("Scrub.BytesPerSecond", s.BytesPerSecond, 1024, math.MaxInt32)
}

// Sync is the sync section, which configures how the node fetches the chain from other nodes and serves it to them.
type Sync struct {
	// Mode determines how a new or lagging node catches up. "state" installs the latest state snapshot that other
	// nodes offer, unless the node has blocks and replays the rest sooner. "block" executes every block since genesis,
	// and "from:HEIGHT" installs the state at that height and executes every later block.
	Mode Mode `json:"mode"`
	// Pin identifies a block that you trust. The node stops if its own chain, or a chain that another node offers, has
	// a different block at that height.
	Pin Pin `json:"pin"`
	// Listen is the address and port of a read-only listener from which non-members, such as replicas, fetch the
	// chain. It is disabled by default.
	Listen string `json:"listen"`
	// Rate limits the total bandwidth that the node uses to help other nodes catch up. Keep it well above the rate at
	// which the chain grows (limits.growth_rate), or they may never finish. Requests from members that are repairing
	// corrupt data are exempt. 0 means no limit. A node that is short of CPU time sends less.
	Rate int `json:"rate" unit:"bytes per second" reload:"yes"`
	// Sources lists the sync.listen URLs of nodes from which to fetch the chain, in addition to the cluster members.
	Sources []string `json:"sources"`
	// PreferBlocks makes "state" mode fetch blocks where possible, and install a snapshot only if the other nodes have
	// pruned the missing blocks. It is set on indexers.
	PreferBlocks bool `json:"-"`
}

// Mode determines how a new or lagging node catches up.
type Mode string

// Sync modes. See also [ModeFrom].
const (
	// ModeState installs the latest final state that other nodes offer, and executes the blocks after it.
	ModeState Mode = "state"
	// ModeBlock executes every block since genesis.
	ModeBlock Mode = "block"
)

// ModeFrom returns the mode that installs the state at height h and executes every later block. If no other node has
// that state, the node uses the closest state below h or, failing that, the closest state above h. If Sync.Pin is set,
// a state above h must not be above the pinned height.
func ModeFrom(h block.Height) Mode { return Mode(fmt.Sprintf("from:%d", h)) }

// From returns the height of a [ModeFrom], and 0 for all other modes.
func (m Mode) From() block.Height {
	if digits, ok := strings.CutPrefix(string(m), "from:"); ok {
		if h, err := strconv.ParseUint(digits, 10, 64); err == nil {
			return block.Height(h)
		}
	}
	return 0
}

// Pin is the sync.pin section.
type Pin struct {
	// Height is the height of the trusted block, or 0 for no pin.
	Height int `json:"height" unit:"height"`
	// Hash is the hash of the trusted block, as 64 hex digits.
	Hash string `json:"hash"`
}

// minSyncRate is the lowest allowed sync.rate in bytes per second. At a lower rate, no node could catch up.
const minSyncRate = 64 << 10

// check validates the section and adds any problems to p.
func (s *Sync) check(p *Problems) {
	if s.Mode != ModeState && s.Mode != ModeBlock && s.Mode.From() == 0 {
		p.Add("sync.mode", string(s.Mode), "state, block or from:HEIGHT with a height of at least 1")
	}
	switch {
	case s.Pin.Height < 0:
		p.Add("sync.pin.height", s.Pin.Height, "a height of at least 1, or 0 for no pin")
	case s.Pin.Height == 0 && s.Pin.Hash != "":
		p.Add("sync.pin.height", s.Pin.Height, "the height of the block whose hash is in sync.pin.hash")
	case s.Pin.Height > 0:
		if h, err := block.ParseHash(s.Pin.Hash); err != nil || h.IsZero() {
			p.Add("sync.pin.hash", s.Pin.Hash, "the 64 hex digits of a block's hash")
		}
	}
	if s.Rate != 0 {
		p.CheckRange("sync.rate", s.Rate, minSyncRate, math.MaxInt32)
	}
	for i, source := range s.Sources {
		field := fmt.Sprintf("sync.sources[%d]", i)
		if err := CheckSource(source); err != nil {
			p.Add(field, source, "%v", err)
		}
		if slices.Contains(s.Sources[:i], source) {
			p.Add(field, source, "a unique URL")
		}
	}
}

// CheckSource returns an error if source is not a valid URL for sync.sources.
func CheckSource(source string) error {
	u, err := url.Parse(source)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.ContainsAny(source, "@?#") {
		return errors.New("an http or https URL, such as http://10.0.0.1:7003")
	}
	return nil
}
