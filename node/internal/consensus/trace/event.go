package trace

import (
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/consensus/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// Kind identifies the type of a trace event.
type Kind string

// The kinds of trace events. The package documentation lists the fields of each.
const (
	KindStart     Kind = "start"
	KindHardState Kind = "hard"
	KindSend      Kind = "send"
	KindElected   Kind = "elected"
	KindBlock     Kind = "block"
	KindWrite     Kind = "write"
	KindDurable   Kind = "durable"
	KindProp      Kind = "prop"
	KindAck       Kind = "ack"
	KindTakeover  Kind = "takeover"
	KindCommitted Kind = "committed"
	KindCommit    Kind = "commit"
	KindSigned    Kind = "signed"
	KindLease     Kind = "lease"
	KindAlarm     Kind = "alarm"
	// KindRestored is written by a test rather than by a node. It records that the node's data directory was replaced
	// with a stale copy.
	KindRestored Kind = "restored"
)

// Event is one line of a trace.
type Event struct {
	At   int64 `json:"at"`
	Kind Kind  `json:"k"`

	// Node, Inc and Boot identify the process. They are written in the "start" line, and [Read] copies them to the
	// events that follow.
	Node core.NodeID `json:"node,omitempty"`
	Inc  *Inc        `json:"inc,omitempty"`
	Boot uint64      `json:"boot,omitempty"`

	Type      string        `json:"type,omitempty"`
	To        core.NodeID   `json:"to,omitempty"`
	OK        bool          `json:"ok,omitempty"`
	Term      core.Term     `json:"term,omitempty"`
	Vote      string        `json:"vote,omitempty"` // none, closed or for:ID
	Cfg       *Config       `json:"cfg,omitempty"`
	Position  *Position     `json:"report,omitempty"`
	Positions []Position    `json:"reports,omitempty"`
	Ref       *Ref          `json:"ref,omitempty"`
	Body      []byte        `json:"body,omitempty"`
	Seq       uint64        `json:"seq,omitempty"`
	Lead      bool          `json:"lead,omitempty"`
	Cut       *block.Height `json:"cut,omitempty"`
	Install   *Ref          `json:"jump,omitempty"`
	Append    []Ref         `json:"append,omitempty"`
	Synced    *core.Term    `json:"synced,omitempty"`
	Commit    *Ref          `json:"commit,omitempty"`
	CTerm     core.Term     `json:"cterm,omitempty"`
	From      block.Height  `json:"from,omitempty"`
	Left      int64         `json:"left,omitempty"`
	Text      string        `json:"text,omitempty"`
}

// Inc is an incarnation, the random identity of a data directory. It is encoded in hex.
type Inc core.Inc

// MarshalText implements [encoding.TextMarshaler].
func (i Inc) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, i[:]), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (i *Inc) UnmarshalText(text []byte) error {
	if hex.DecodedLen(len(text)) != len(i) {
		return fmt.Errorf("invalid incarnation length: %d hex digits", len(text))
	}
	_, err := hex.Decode(i[:], text)
	return err
}

// Ref identifies a block by its height and hash.
type Ref struct {
	Height block.Height `json:"h"`
	Hash   block.Hash   `json:"hash"`
}

// newRef converts a [replication.Ref] to its trace representation.
func newRef(r replication.Ref) *Ref { return &Ref{r.Height, r.Hash} }

// Ref converts r to a [replication.Ref]. A nil r yields the zero value.
func (r *Ref) Ref() replication.Ref {
	if r == nil {
		return replication.Ref{}
	}
	return replication.Ref{Height: r.Height, Hash: r.Hash}
}

// Position is the chain position that a voter reports with its vote.
type Position struct {
	From   core.NodeID  `json:"from,omitempty"`
	Synced core.Term    `json:"synced"`
	Height block.Height `json:"h"`
	Hash   block.Hash   `json:"hash"`
}

// Position converts p to a [replication.Position].
func (p Position) Position() replication.Position {
	return replication.Position{SyncedTerm: p.Synced, Tip: replication.Ref{Height: p.Height, Hash: p.Hash}}
}

// newPosition decodes the chain position attached to a vote. It returns nil if there is no valid attachment.
func newPosition(from core.NodeID, attachment []byte) *Position {
	rep, err := replication.DecodePosition(attachment)
	if err != nil {
		return nil
	}
	return &Position{From: from, Synced: rep.SyncedTerm, Height: rep.Tip.Height, Hash: rep.Tip.Hash}
}

// Config is the trace representation of a cluster configuration.
type Config struct {
	CTerm   core.Term `json:"cterm"`
	Ver     uint64    `json:"ver"`
	Members []Member  `json:"members,omitempty"`
}

// Member is a member of a [Config].
type Member struct {
	ID    core.NodeID `json:"id"`
	Inc   Inc         `json:"inc"`
	Addr  string      `json:"addr,omitempty"`
	Voter bool        `json:"voter,omitempty"`
}

func newConfig(c core.Configuration) *Config {
	out := &Config{CTerm: c.Version.CTerm, Ver: c.Version.Ver}
	for _, m := range c.Members {
		out.Members = append(out.Members, Member{m.ID, Inc(m.Inc), m.Addr, m.Voter})
	}
	return out
}

// Config converts c to a [core.Configuration].
func (c *Config) Config() core.Configuration {
	if c == nil {
		return core.Configuration{}
	}
	members := make([]core.Member, len(c.Members))
	for i, m := range c.Members {
		members[i] = core.Member{ID: m.ID, Inc: core.Inc(m.Inc), Addr: m.Addr, Voter: m.Voter}
	}
	return core.NewConfig(core.ConfigVersion{CTerm: c.CTerm, Ver: c.Ver}, members)
}

const voteFor = "for:"

func formatVote(v core.Vote) string {
	if v.Kind == core.VoteFor {
		return voteFor + string(v.ID)
	}
	return v.String()
}

// ErrMalformed is returned for a line that is not a valid trace event.
var ErrMalformed = errors.New("malformed trace")

func parseVote(text string) (core.Vote, error) {
	switch {
	case text == "none":
		return core.Vote{Kind: core.VoteNone}, nil
	case text == "closed":
		return core.Vote{Kind: core.VoteClosed}, nil
	case len(text) > len(voteFor) && text[:len(voteFor)] == voteFor:
		return core.Vote{Kind: core.VoteFor, ID: core.NodeID(text[len(voteFor):])}, nil
	default:
		return core.Vote{}, fmt.Errorf("%w: vote %q", ErrMalformed, text)
	}
}

// HardState returns the hard state recorded in a "start" or "hard" event.
func (e *Event) HardState() (core.HardState, error) {
	vote, err := parseVote(e.Vote)
	if err != nil {
		return core.HardState{}, err
	}
	hs := core.HardState{ID: e.Node, Boot: e.Boot, Term: e.Term, Vote: vote, Cfg: e.Cfg.Config()}
	if e.Inc != nil {
		hs.Inc = core.Inc(*e.Inc)
	}
	return hs, nil
}
