package model

import "cmp"

// mutation leaves one condition of a rule out.
type mutation string

const (
	voteTwice          mutation = "R5: a node votes twice in a term"
	voteForOldCfg      mutation = "R5: a vote ignores the configuration"
	bestByHeight       mutation = "R6: the longest chain is the best"
	keepCTerm          mutation = "R6: a takeover keeps the cterm"
	syncBelowTake      mutation = "R7: a SYNC ends below the takeover"
	keepOldTail        mutation = "R7: a SYNC keeps a longer tail"
	countHolders       mutation = "R10: holding a block counts as an ack"
	cutCommitted       mutation = "R13: a leader cuts a block that it has committed"
	cutInherited       mutation = "R13: a leader cuts a block of its takeover"
	changeTwoVoters    mutation = "R14: two voters change at once"
	changeWithoutCfg   mutation = "R14: a change needs no majority with the configuration"
	changeWithoutChain mutation = "R14: a change needs no majority with the committed blocks"
	adoptAndCampaign   mutation = "R15: adopting neither closes the vote nor ends a candidacy"
)

// model has the bounds of a search.
type model struct {
	nodes, voters           int // voters: of the first configuration
	terms, height, versions uint8
	mutation                mutation // "" for the protocol as it is
}

// step is an action of node i, with a further node, term or set as its argument. It reports whether it was possible,
// and changes the state only then.
type step struct {
	format string // of i and the argument, for schedules
	args   int    // the argument is below it
	do     func(s *state, i, arg int) bool
}

func (m *model) steps() []step {
	terms := int(m.terms) + 1
	return []step{
		{"%[1]d crashes or steps down", 1, m.crash},
		{"%d learns the term of %d", m.nodes, m.learnTerm},
		{"%[1]d campaigns", 1, m.campaign},
		{"%d votes for %d", m.nodes, m.vote},
		{"%[1]d takes over", 1, m.takeOver},
		{"%[1]d proposes a block", 1, m.propose},
		{"%d syncs to term %d", terms, m.sync},
		{"%[1]d accepts a block", 1, m.accept},
		{"%[1]d commits", 1, m.commit},
		{"%d cuts its chain to height %d and steps down", int(m.height), m.cut},
		{"%d installs the voters %04b", 1 << m.nodes, m.install},
		{"%d acknowledges the configuration of %d", m.nodes, m.heartbeat},
		{"%d adopts the configuration with cterm and version %02o", 8 * terms, m.adopt},
	}
}

func (m *model) initial() (s state) {
	for i := range m.nodes {
		s.nodes[i].cfg = configuration{version: 1, voters: only(m.voters) - 1}
	}
	return s
}

func (*model) crash(s *state, i, _ int) bool {
	was := s.nodes[i].role
	s.nodes[i].volatile = volatile{}
	return was != follower
}

// learnTerm is R2.
func (*model) learnTerm(s *state, i, from int) bool {
	higher := s.nodes[from].term > s.nodes[i].term
	s.nodes[i].raiseTerm(s.nodes[from].term)
	return higher
}

// campaign is the beginning of R6.
func (m *model) campaign(s *state, i, _ int) bool {
	n := &s.nodes[i]
	if n.role == leader || n.term == m.terms || !n.cfg.voters.has(i) {
		return false
	}
	n.raiseTerm(n.term + 1)
	n.voted = true
	n.volatile = volatile{role: candidate, votes: only(i), best: n.position}
	return true
}

// vote is R5.
func (m *model) vote(s *state, i, to int) bool {
	n := &s.nodes[i]
	c := &s.nodes[to]
	switch {
	case c.role != candidate, c.term < n.term, !c.cfg.voters.has(i),
		c.term == n.term && n.voted && m.mutation != voteTwice,
		n.cfg.newerThan(c.cfg) && m.mutation != voteForOldCfg:
		return false
	}
	n.raiseTerm(c.term)
	n.voted = true
	c.votes |= only(i)
	order := cmp.Compare(n.chain.height(), c.best.chain.height())
	if m.mutation != bestByHeight {
		order = cmp.Or(cmp.Compare(n.synced, c.best.synced), order)
	}
	if order > 0 {
		c.best = n.position
	}
	return true
}

// takeOver is the end of R6.
func (m *model) takeOver(s *state, i, _ int) bool {
	n := &s.nodes[i]
	if n.role != candidate || !n.votes.majorityOf(n.cfg.voters) {
		return false
	}
	n.position = position{synced: n.term, chain: n.best.chain}
	n.volatile = volatile{role: leader, cfgAcked: only(i)}
	if m.mutation != keepCTerm {
		n.cfg.cterm = n.term
	}
	s.twoLeaders = s.terms[n.term].led
	s.terms[n.term] = sent{led: true, take: n.chain.height(), chain: n.chain}
	s.terms[n.cfg.cterm].voters[n.cfg.version] = n.cfg.voters
	s.acknowledge(i, n.chain.height())
	return true
}

// propose is R9.
func (m *model) propose(s *state, i, _ int) bool {
	n := &s.nodes[i]
	if n.role != leader || n.chain.height() == m.height {
		return false
	}
	n.chain[n.chain.height()] = n.term
	s.terms[n.term].chain = n.chain
	s.acknowledge(i, n.chain.height())
	return true
}

// sync is R7.
func (m *model) sync(s *state, i, term int) bool {
	n := &s.nodes[i]
	t := s.terms[term]
	if !t.led || n.role != follower || int(n.term) > term || int(n.synced) == term {
		return false
	}
	n.follow(uint8(term))
	n.synced = n.term
	switch common := n.chain.common(t.chain); {
	case m.mutation == keepOldTail && common >= t.take:
	case m.mutation == syncBelowTake:
		n.chain = t.chain.prefix(common)
	default:
		n.chain = t.chain.prefix(max(common, t.take))
	}
	s.acknowledge(i, n.chain.common(t.chain))
	return true
}

// accept is R8.
func (*model) accept(s *state, i, _ int) bool {
	n := &s.nodes[i]
	proposed := s.terms[n.term].chain
	if n.synced != n.term || n.chain == proposed || n.chain != proposed.prefix(n.chain.height()) {
		return false
	}
	n.chain = proposed.prefix(n.chain.height() + 1)
	s.acknowledge(i, n.chain.height())
	return true
}

// commit is R10.
func (m *model) commit(s *state, i, _ int) bool {
	n := &s.nodes[i]
	height := max(n.commit+1, s.terms[n.term].take)
	if n.role != leader || height > n.chain.height() {
		return false
	}
	acked := n.acked[height]
	for k, other := range s.nodes {
		if m.mutation == countHolders && other.chain.common(n.chain) >= height {
			acked |= only(k)
		}
	}
	if !acked.majorityOf(n.cfg.voters) {
		return false
	}
	n.commit = height
	s.recordCommit(n.chain.prefix(height))
	return true
}

// cut is R13. A leader may cut at any time, which covers all nacks and the watchdog.
func (m *model) cut(s *state, i, to int) bool {
	n := &s.nodes[i]
	height := uint8(to)
	switch {
	case n.role != leader, height >= n.chain.height(),
		height < n.commit && m.mutation != cutCommitted,
		height < s.terms[n.term].take && m.mutation != cutInherited:
		return false
	}
	n.chain = n.chain.prefix(height)
	n.volatile = volatile{}
	return true
}

// install is R14.
func (m *model) install(s *state, i, voters int) bool {
	n := &s.nodes[i]
	changes := (n.cfg.voters ^ set(voters)).size()
	switch {
	case n.role != leader, n.cfg.version == m.versions, !set(voters).has(i),
		changes != 1 && (changes != 2 || m.mutation != changeTwoVoters),
		!n.cfgAcked.majorityOf(n.cfg.voters) && m.mutation != changeWithoutCfg,
		!n.acked[max(s.terms[n.term].take, n.commit)].majorityOf(n.cfg.voters) && m.mutation != changeWithoutChain:
		return false
	}
	n.cfg = configuration{cterm: n.term, version: n.cfg.version + 1, voters: set(voters)}
	n.cfgAcked = only(i)
	s.terms[n.term].voters[n.cfg.version] = n.cfg.voters
	return true
}

// adopt is R15. The two octal digits of its argument are the cterm and the version.
func (m *model) adopt(s *state, i, arg int) bool {
	n := &s.nodes[i]
	cfg := configuration{cterm: uint8(arg / 8), version: uint8(arg % 8)}
	if cfg.version > m.versions || !cfg.newerThan(n.cfg) {
		return false
	}
	if cfg.voters = s.terms[cfg.cterm].voters[cfg.version]; cfg.voters == 0 {
		return false
	}
	n.cfg = cfg
	if m.mutation == adoptAndCampaign {
		n.raiseTerm(cfg.cterm)
		return true
	}
	n.volatile = volatile{}
	n.follow(cfg.cterm)
	return true
}

// heartbeat is the HBAck of R15. Only R14 reads it, so it is left out where no change can follow.
func (m *model) heartbeat(s *state, i, from int) bool {
	n := &s.nodes[i]
	l := &s.nodes[from]
	if l.role != leader || l.cfg.version == m.versions || l.term < n.term || l.cfg != n.cfg || l.cfgAcked.has(i) {
		return false
	}
	n.follow(l.term)
	l.cfgAcked |= only(i)
	return true
}
