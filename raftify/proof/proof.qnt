/// The proof that every reachable state of baton.qnt is `safe`. README.md explains the idea and the limits.
///
/// The name of a `val` determines what the solvers must show (see claims.js):
///   - a `setLemma` holds for all finite sets of nodes;
///   - a `fact` holds after `init`, and every action preserves it. Together the facts are an inductive invariant;
///   - a `lemma` holds in every state in which the facts and the lemmas above it hold.
///
/// The solver gets lost if it sees everything at once, so comments contain hints. A wrong hint can make a proof fail,
/// but cannot make a false statement pass. A statement's `By` hint lists what the solver may use for it. Three more
/// hints apply to the whole module:
///
/// Only the set lemmas see these definitions.
/// Abstract: majority, neighbouring.
///
/// A lemma sees these definitions only if its hint lists them.
/// Opaque: elects, acked, confirms.
///
/// The proof of every fact may use these statements about the state before the action.
/// Common: setLemmaNeighbouring, factNodes, factRequests, factVotes, factAcks, factHeartbeatAcks, factElections,
/// factLeaders, factConfigs, lemmaWinnerIsElected, lemmaNewTerm.
module proof {
  import baton.* from "./baton"

  def allSets(p: Set[Node] => bool): bool = NODES.powerset().forall(p)
  def known(c: Version): bool = s.voters.keys().contains(c)
  /// The configuration in which the leader of the term was elected.
  def base(term: int): Version = s.leadership.get(term).request.cfg
  /// The first configuration of the term: its base with the new label.
  def first(term: int): Version = { ...base(term), cterm: term }
  /// The position lies between the takeover block and the tip of a leader's chain.
  def valid(p: Position): bool =
    hasLeader(p.synced) and take(p.synced) <= p.height and p.height <= chain(p.synced).length()
  def requestOf(n: Node): Request = { sender: n, term: at(n).term, cfg: at(n).cfg }
  /// q is a majority of the request's configuration, and has granted the request.
  def elects(q: Set[Node], r: Request): bool =
    q.majority(s.voters.get(r.cfg)) and q.forall(m => s.votes.exists(v => v.sender == m and v.request == r))

  // ---- Sets

  val setLemmaNeighbouring = and {
    allSets(a => neighbouring(a, a)),
    allSets(a => allSets(b => neighbouring(a, b) == neighbouring(b, a))),
  }

  /// Majorities of neighbouring sets have a node in common.
  val setLemmaOverlap = allSets(a => allSets(b => allSets(p => allSets(q =>
    p.majority(a) and q.majority(b) and neighbouring(a, b) implies p.exists(n => q.contains(n))))))

  // ---- Facts about nodes and their messages

  /// Every stored chain is labelled truthfully.
  val factStored = s.stored.forall(c => c.source == c.pos.synced and valid(c.pos))

  /// A node's configuration and chain come from leaders of its current or earlier terms.
  val factNodes = NODES.forall(n => and {
    known(at(n).cfg),
    at(n).cfg.cterm <= at(n).term,
    valid(at(n).pos),
    at(n).pos.synced <= at(n).term,
    at(n).role == Candidate implies s.requests.contains(requestOf(n)),
  })

  /// A candidate's configuration comes from an earlier term.
  val factRequests = s.requests.forall(r => known(r.cfg) and r.cfg.cterm < r.term)

  /// A candidate still has the configuration with which it requested the votes.
  val factCandidates = s.requests.forall(r => and {
    r.term <= at(r.sender).term,
    at(r.sender).role == Candidate and at(r.sender).term == r.term implies at(r.sender).cfg == r.cfg,
  })

  /// Every vote was requested, and the voter's term never falls below it.
  val factVotes = s.votes.forall(v => s.requests.contains(v.request) and v.request.term <= at(v.sender).term)

  /// A node votes at most once per term among candidates with neighbouring configurations.
  val factOneVote = s.votes.forall(v => s.votes.forall(w =>
    v.sender == w.sender and v.request.term == w.request.term and neighbours(v.request.cfg, w.request.cfg)
      implies v == w))

  /// A node never falls behind a position that it has acknowledged.
  val factAcks = s.acks.forall(a => not(at(a.sender).pos.behind(a.pos)))

  /// A node never returns to a configuration older than one that it has reported.
  val factHeartbeatAcks = s.heartbeatAcks.forall(a => not(at(a.sender).cfg.older(a.cfg)))

  /// A vote ends the voter's part in all earlier terms, so it covers everything that the voter acknowledges in them.
  val factVotesCoverAcks = s.votes.forall(v => s.acks.forall(a =>
    a.sender == v.sender and a.pos.synced < v.request.term implies not(v.pos.behind(a.pos))))

  /// Likewise, the candidate's configuration is at least as new as any that the voter reports in earlier terms.
  val factVotesCoverConfigs = s.votes.forall(v => s.heartbeatAcks.forall(a =>
    a.sender == v.sender and a.term < v.request.term implies not(v.request.cfg.older(a.cfg))))

  // ---- Facts about what leaders have checked

  /// Every leader was elected, has kept its voters in the takeover, and is no longer a candidate in that term.
  val factElections = s.leadership.keys().forall(term => {
    val l = s.leadership.get(term)
    val leader = at(l.request.sender)
    term >= 0 and known(first(term)) and (term > 0 implies and {
      l.request.term == term,
      s.requests.contains(l.request),
      l.quorum.elects(l.request),
      s.voters.get(first(term)) == s.voters.get(base(term)),
      term < leader.term or (term == leader.term and leader.role != Candidate),
    })
  })

  /// Every leader's chain continues a chain of an earlier term that is not behind any vote of its majority.
  /// By: factStored, factCandidates.
  val factTakeovers = s.leadership.keys().forall(term => {
    val l = s.leadership.get(term)
    0 <= take(term) and take(term) <= l.chain.length() and (term > 0 implies and {
      valid(l.best),
      l.best.synced < term,
      l.chain.slice(0, take(term)) == chain(l.best.synced).slice(0, take(term)),
      s.votes.forall(v => v.request == l.request and l.quorum.contains(v.sender) implies not(l.best.behind(v.pos))),
    })
  })

  /// A leader has the latest configuration of its term, unless it has yet to store the first.
  val factLeaders = NODES.forall(n => at(n).role == Leader implies and {
    at(n).term > 0,
    hasLeader(at(n).term),
    s.leadership.get(at(n).term).request.sender == n,
    s.voters.keys().forall(c => c.cterm == at(n).term implies c == first(c.cterm) or not(at(n).cfg.older(c))),
  })

  /// The record of a term's leadership is never overwritten by another node.
  val factPastLeaders = s.leaders.forall(l => hasLeader(l.term) and s.leadership.get(l.term).request.sender == l.node)

  /// Every configuration belongs to a term with a leader.
  val factConfigs = s.voters.keys().forall(c =>
    hasLeader(c.cterm) and not(c.older(first(c.cterm))) and (c.cterm == 0 implies c == first(0)))

  /// Every configuration of a term except the last was replaced by a change.
  val factReplaced = s.voters.keys().forall(c => s.voters.keys().forall(d =>
    c.cterm == d.cterm and c.ver < d.ver implies s.changes.exists(x => x.old == c)))

  /// Every configuration of a term except the first was installed by a change.
  val factInstalled = s.voters.keys().forall(d => d == first(d.cterm) or s.changes.exists(x => x.new == d))

  /// A change leads from a confirmed configuration to a neighbour (R14a and R14b).
  val factChanges = s.changes.forall(x => and {
    known(x.old),
    known(x.new),
    x.new == { ...x.old, ver: x.old.ver + 1 },
    neighbours(x.old, x.new),
    x.confirmed.confirms(x.old.cterm, x.old),
  })

  /// A majority of the old voters has acknowledged the takeover block and the earlier commits of the term (R14c).
  /// By: factChanges.
  val factHolders = s.changes.forall(x => and {
    x.holders.majority(s.voters.get(x.old)),
    x.holders.acked(x.old.cterm, take(x.old.cterm)),
    s.commits.forall(c =>
      c.cfg.cterm == x.old.cterm and c.cfg.ver <= x.old.ver implies x.holders.acked(x.old.cterm, c.height)),
  })

  /// A majority has acknowledged every commit.
  val factCommits = s.commits.forall(c => and {
    known(c.cfg),
    valid({ synced: c.cfg.cterm, height: c.height }),
    c.quorum.majority(s.voters.get(c.cfg)),
    c.quorum.acked(c.cfg.cterm, c.height),
  })

  /// Every signed block is committed.
  /// By: factCommits.
  val factSigned = s.signed.forall(x => s.commits.exists(c =>
    1 <= x.height and x.height <= c.height and x.block == chain(c.cfg.cterm)[x.height - 1]))

  // ---- Lemmas: a winner cannot have missed much

  /// A winner is not older than a confirmed neighbour, because one of the confirming nodes would have refused it.
  /// By: setLemmaOverlap, elects, confirms, factChanges, factVotesCoverConfigs.
  val lemmaConfirmedIsNotMissed = s.changes.forall(x => s.requests.forall(r => allSets(q =>
    q.elects(r) and x.old.cterm < r.term and neighbours(r.cfg, x.old) implies not(r.cfg.older(x.old)))))

  /// So a winner has missed at most one change in the term of its own configuration.
  /// By: setLemmaNeighbouring, lemmaConfirmedIsNotMissed, factRequests, factReplaced, factChanges.
  val lemmaMissedInSameTerm = s.voters.keys().forall(c => s.requests.forall(r => allSets(q =>
    q.elects(r) and r.cfg.cterm == c.cterm and r.cfg.ver < c.ver implies neighbours(r.cfg, c))))

  /// A later term that started with a neighbour of the winner's configuration has made no change at all.
  /// By: lemmaConfirmedIsNotMissed, factReplaced, factConfigs, factElections.
  val lemmaMissedInLaterTerm = s.voters.keys().forall(c => s.requests.forall(r => allSets(q =>
    q.elects(r) and r.cfg.cterm < c.cterm and c.cterm < r.term and neighbours(r.cfg, first(c.cterm))
      implies c == first(c.cterm))))

  /// The central lemma: a winner may have missed configurations of earlier terms, but each of them differs from the
  /// winner's configuration by at most one voter.
  /// By: induction, setLemmaNeighbouring, lemmaMissedInSameTerm, lemmaMissedInLaterTerm, factRequests, factElections,
  /// factConfigs.
  val lemmaMissedAreNeighbours = s.voters.keys().forall(c => s.requests.forall(r => allSets(q =>
    q.elects(r) and r.cfg.older(c) and c.cterm < r.term implies neighbours(r.cfg, c))))

  // ---- Lemmas: one leader per term

  /// Two winners of a term would have a voter in common, and that voter votes only once.
  /// By: setLemmaNeighbouring, setLemmaOverlap, elects, lemmaMissedAreNeighbours, factRequests, factOneVote.
  val lemmaOneWinner = s.requests.forall(a => s.requests.forall(b => allSets(p => allSets(q =>
    a.term == b.term and p.elects(a) and q.elects(b) implies a == b))))

  /// The votes that a candidate counts were granted for its current configuration.
  /// By: elects, factVotes, factCandidates.
  val lemmaWinnerIsElected = NODES.forall(n => allSets(q => n.wins(q) implies q.elects(requestOf(n))))

  /// So the term of a winning candidate has no leader yet.
  /// By: lemmaOneWinner, factNodes, factRequests, factElections, factConfigs.
  val lemmaNewTerm = NODES.forall(n => allSets(q =>
    at(n).role == Candidate and q.elects(requestOf(n)) implies at(n).term > 0 and not(hasLeader(at(n).term))))

  /// By: factPastLeaders.
  val lemmaOneLeader = oneLeader

  // ---- Lemmas: commits survive

  /// A node of q has acknowledged the commit, or any position of a later term up to the given term.
  def knows(q: Set[Node], c: Commit, term: int): bool = s.acks.exists(a =>
    q.contains(a.sender) and a.pos.synced <= term and not(a.pos.behind({ synced: c.cfg.cterm, height: c.height })))

  /// Every majority of a neighbouring configuration knows of a commit.
  /// By: setLemmaOverlap, acked, factCommits.
  val lemmaNeighboursKnow = s.commits.forall(c => s.voters.keys().forall(d => allSets(q =>
    neighbours(c.cfg, d) and q.majority(s.voters.get(d)) implies q.knows(c, c.cfg.cterm))))

  /// Every majority of a newly installed configuration knows of all earlier commits.
  /// By: setLemmaOverlap, acked, factChanges, factHolders.
  val lemmaChangesKnow = s.changes.forall(x => s.commits.forall(c => allSets(q =>
    c.cfg.older(x.new) and q.majority(s.voters.get(x.new)) implies q.knows(c, x.new.cterm))))

  /// So every majority of every later configuration knows of a commit.
  /// By: induction, setLemmaNeighbouring, lemmaNeighboursKnow, lemmaChangesKnow, lemmaMissedAreNeighbours,
  /// factInstalled, factCommits, factRequests, factElections, factConfigs.
  val lemmaMajoritiesKnow = s.voters.keys().forall(d => s.commits.forall(c => allSets(q =>
    not(d.older(c.cfg)) and q.majority(s.voters.get(d)) implies q.knows(c, d.cterm))))

  /// So does the majority that elects a later leader, even if that leader has missed the commit's configuration.
  /// By: setLemmaNeighbouring, elects, lemmaMajoritiesKnow, lemmaNeighboursKnow, lemmaMissedAreNeighbours,
  /// factCommits, factRequests, factElections.
  val lemmaVotersKnow = s.leadership.keys().forall(term => s.commits.forall(c =>
    c.cfg.cterm < term implies s.leadership.get(term).quorum.knows(c, term - 1)))

  /// So no takeover selects a position behind a commit.
  /// By: elects, lemmaVotersKnow, factCommits, factElections, factTakeovers, factVotesCoverAcks.
  val lemmaBestCoversCommits = s.leadership.keys().forall(term => s.commits.forall(c => c.cfg.cterm < term implies
    not(s.leadership.get(term).best.behind({ synced: c.cfg.cterm, height: c.height }))))

  /// By: induction, lemmaBestCoversCommits, factTakeovers, factCommits, factElections.
  val lemmaCommitsSurvive = commitsSurvive

  /// By: lemmaCommitsSurvive, factSigned, factCommits.
  val lemmaOneSignedBlock = oneSignedBlock

  /// By: lemmaOneLeader, lemmaCommitsSurvive, lemmaOneSignedBlock.
  val lemmaSafe = safe
}
