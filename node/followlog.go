package node

import (
	"time"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/node/replication"
	"github.com/baton-ha/baton/raftify/core"
)

// followLog logs that this node adopts the chain of a leader: one line when it begins to follow the leader of a term,
// at most one a second after that, and one when it has caught up. It belongs to the owner loop.
type followLog struct {
	log    zerolog.Logger
	term   core.Term
	logged time.Time // the last line
	count  int       // adoptions since then
	last   replication.Ref
}

const followLogEvery = time.Second

// synced records that the own chain equals the chain of the leader of a term, up to ref.
func (s *followLog) synced(ref replication.Ref, term core.Term, now time.Time) {
	s.last = ref
	s.count++
	if term != s.term || now.Sub(s.logged) >= followLogEvery {
		s.term, s.logged = term, now
		s.line("own chain follows the term's leader")
	}
}

// appended records that the node has appended a proposed block: it has caught up.
func (s *followLog) appended() {
	if s.count > 0 {
		s.line("own chain has caught up with the term's leader")
	}
}

func (s *followLog) line(text string) {
	s.log.Info().Stringer("block", s.last).Uint64("term", uint64(s.term)).Int("records", s.count).Msg(text)
	s.count = 0
}
