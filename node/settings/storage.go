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
	// Keep is the number of stored states that remain readable. Older ones are deleted.
	Keep int `json:"keep" unit:"states"`
	// Archive keeps all stored states.
	Archive bool `json:"archive"`
	// CheckpointBlocks is the number of blocks after which the state is stored. A restart applies the results of at
	// most so many blocks, and of those that came while the state was written.
	CheckpointBlocks int `json:"checkpoint_blocks" unit:"blocks"`
	// CheckpointBytes is the amount of new state in memory after which the state is stored. A slow disk can make the
	// node hold a few times as much.
	CheckpointBytes int `json:"-"`
}

// Check adds the problems of the section to p.
func (s *State) Check(p *Problems) {
	p.InRange("state.keep", s.Keep, 1, 1<<20)
	p.InRange("state.checkpoint_blocks", s.CheckpointBlocks, 1, 1<<20)
	p.InRange("State.CheckpointBytes", s.CheckpointBytes, minCacheBytes, math.MaxInt32)
}

// MapOptions returns the options of the state's map: its cache, and when it is stored.
func (s *Sections) MapOptions() []merkle.Option {
	return []merkle.Option{
		merkle.WithCacheBytes(int64(s.Limits.StateCacheBytes)),
		merkle.WithFreezeEvery(s.State.CheckpointBlocks, int64(s.State.CheckpointBytes)),
	}
}

// Retention is the retention section. 0 means that everything is kept.
type Retention struct {
	// Blocks is the number of newest blocks that are kept, with their signatures; 0 keeps all. A node that was away for
	// longer than all others keep them can come back only by a snapshot.
	Blocks int `json:"blocks" unit:"blocks"`
	// Receipts is how long the transactions of a removed block can still be looked up, at least "24h". "0s" or "off"
	// keeps all. A transaction that is submitted again after that is answered receipt_gone. Pruning receipts
	// requires order IDs in the application, so that it can reject duplicate payments. Without them, even a single
	// process gets outcomes that stay unknown for good, because its next call reuses the nonce of a call that timed
	// out.
	Receipts Duration `json:"receipts"`
}

// Check adds the problems of the section to p.
func (r *Retention) Check(p *Problems) {
	if r.Blocks != 0 {
		p.InRange("retention.blocks", r.Blocks, minRetention, math.MaxInt32)
	}
	if r.Receipts != 0 && (r.Blocks == 0 || r.Receipts.Std() < minReceipts) {
		p.Add("retention.receipts", r.Receipts.Std(), "off, for all, or at least 24h together with retention.blocks")
	}
}

// LowestBlock returns the lowest block that is kept when the newest final one is at the height final. It is at least 1.
func (r *Retention) LowestBlock(final block.Height) block.Height {
	if keep := block.Height(r.Blocks); keep > 0 && final > keep {
		return final - keep + 1
	}
	return 1
}

// Scrub is the scrub section.
type Scrub struct {
	// Interval is the time between two passes over all blocks and the newest stored state. "off" disables them. The
	// first one begins at most an hour after the start.
	Interval Duration `json:"interval"`
	// BytesPerSecond bounds how much a pass reads.
	BytesPerSecond int `json:"-"`
}

// Check adds the problems of the section to p.
func (s *Scrub) Check(p *Problems) {
	if s.Interval != 0 && s.Interval < Duration(time.Second) {
		p.Add("scrub.interval", s.Interval.Std(), "at least 1s, or off")
	}
	p.InRange("Scrub.BytesPerSecond", s.BytesPerSecond, 1024, math.MaxInt32)
}

// Sync is the sync section: how the node fetches the chain from others, and how it serves its own.
type Sync struct {
	// Mode is "state", "block" or "from:HEIGHT".
	Mode Mode `json:"mode"`
	// Pin is a trusted block. The node stops if its chain, or an offered one, has another block at that height.
	Pin Pin `json:"pin"`
	// Listen is the address and port of a read-only listener for nodes that are no members. The default is none.
	Listen string `json:"listen"`
	// Rate bounds the bytes a second that the node serves to all others together; 0 means no limit. Repairs of members
	// are not limited.
	Rate int `json:"rate" unit:"bytes a second" reload:"yes"`
	// Sources are URLs of the sync.listen of other nodes, which the node uses in addition to the members.
	Sources []string `json:"sources"`
	// PreferBlocks makes the mode "state" install a state only if others have pruned the blocks. Indexers set it.
	PreferBlocks bool `json:"-"`
}

// Mode is how a node that is new or far behind catches up.
type Mode string

// The modes, besides [ModeFrom].
const (
	// ModeState installs the state of the newest final block that others offer, and executes the blocks after it.
	ModeState Mode = "state"
	// ModeBlock executes every block from genesis on.
	ModeBlock Mode = "block"
)

// ModeFrom returns the mode that installs the state of a height and executes every block after it. If no other node has
// that state, it is the newest one below, or else the first one above. A state above must not be above the Pin.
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
	// Height is the height of the block. 0 means that there is none.
	Height int `json:"height" unit:"height"`
	// Hash is the hash of the block, 64 hex digits.
	Hash string `json:"hash"`
}

// minSyncRate is the lowest useful rate: below it no node could catch up.
const minSyncRate = 64 << 10

// Check adds the problems of the section to p.
func (s *Sync) Check(p *Problems) {
	if s.Mode != ModeState && s.Mode != ModeBlock && s.Mode.From() == 0 {
		p.Add("sync.mode", string(s.Mode), "state, block or from:HEIGHT, a height of at least 1")
	}
	switch {
	case s.Pin.Height < 0:
		p.Add("sync.pin.height", s.Pin.Height, "a height of at least 1, or 0 for no pin")
	case s.Pin.Height == 0 && s.Pin.Hash != "":
		p.Add("sync.pin.height", s.Pin.Height, "the height of the block that sync.pin.hash names")
	case s.Pin.Height > 0:
		if h, err := block.ParseHash(s.Pin.Hash); err != nil || h.IsZero() {
			p.Add("sync.pin.hash", s.Pin.Hash, "the 64 hex digits of a block's hash")
		}
	}
	if s.Rate != 0 {
		p.InRange("sync.rate", s.Rate, minSyncRate, math.MaxInt32)
	}
	for i, source := range s.Sources {
		field := fmt.Sprintf("sync.sources[%d]", i)
		if err := CheckSource(source); err != nil {
			p.Add(field, source, "%v", err)
		}
		if slices.Contains(s.Sources[:i], source) {
			p.Add(field, source, "each source once")
		}
	}
}

// CheckSource returns an error if source is not a valid URL for sync.sources.
func CheckSource(source string) error {
	u, err := url.Parse(source)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.RawQuery != "" ||
		u.Fragment != "" || u.User != nil {
		return errors.New("an http or https URL, such as http://10.0.0.1:7003")
	}
	return nil
}
