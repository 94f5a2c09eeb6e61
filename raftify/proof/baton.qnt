/// The core of raftify/PROTOCOL.md: election, takeover, commit, signing and reconfiguration. Numbers such as R5 and I1
/// refer to that document. README.md explains the model and lists what it leaves out.
///
/// A behaviour begins with `init` and continues with any other action, with any arguments that satisfy the action's
/// conditions. Every `Node` in an argument is a member of `NODES`, which is finite and not empty.
///
/// A node is one data directory, and its state is what is durable there. Messages stay in the state forever and may
/// be acted on at any time or never, which covers loss, delay, duplication and reordering.
module baton {
  const NODES: Set[Node]

  type Node = str
  type Role = Follower | Candidate | Leader
  /// A configuration version: the term of the leader that installed the configuration, and a counter.
  type Version = { cterm: int, ver: int }
  /// The synced term and the height of a chain.
  type Position = { synced: int, height: int }
  type NodeState = { term: int, role: Role, cfg: Version, pos: Position }
  /// A chain that some node has written to its disk. Its blocks are the first `pos.height` blocks of the leader of
  /// term `source`. R7 ensures that the label tells the truth: `source` equals `pos.synced`.
  type StoredChain = { pos: Position, source: int }

  /// The messages. PROTOCOL.md calls them Vote, VoteResp, Ack and HBAck.
  type Request = { sender: Node, term: int, cfg: Version }
  type Vote = { sender: Node, request: Request, pos: Position }
  type Ack = { sender: Node, pos: Position }
  type HeartbeatAck = { sender: Node, term: int, cfg: Version }

  /// The decisions of leaders, each with the majorities that justified it. A commit belongs to term `cfg.cterm`.
  type Commit = { cfg: Version, height: int, quorum: Set[Node] }
  type Change = { old: Version, new: Version, confirmed: Set[Node], holders: Set[Node] }
  /// `best` is the position that the takeover adopted. `chain` continues with the blocks that the leader has proposed.
  /// A block is represented by the term that proposed it, because a term and a height identify one block (R9).
  type Leadership = { request: Request, quorum: Set[Node], best: Position, chain: List[int] }

  /// The conditions that a test can disable, to show that the protocol needs them. The proof is about `NoRule`.
  type Rule =
    | NoRule
    | R5a | R5b
    | R6Best | R6Label
    | R7Prefix | R7Take
    | R8
    | R13Commit | R13Take
    | R14a | R14b | R14c
    | R15

  type State = {
    node: Node -> NodeState,
    leadership: int -> Leadership, // by term
    voters: Version -> Set[Node],
    stored: Set[StoredChain],
    requests: Set[Request],
    votes: Set[Vote],
    acks: Set[Ack],
    heartbeatAcks: Set[HeartbeatAck],
    leaders: Set[{ term: int, node: Node }],
    commits: Set[Commit],
    changes: Set[Change],
    signed: Set[{ height: int, block: int }],
    disabled: Rule,
  }
  var s: State

  // ---- Definitions. Quint allows `f(a, b)` to be written as `a.f(b)`.

  pure def majority(q: Set[Node], voters: Set[Node]): bool = q.subseteq(voters) and 2 * q.size() > voters.size()
  /// The sets differ by at most one voter.
  pure def neighbouring(a: Set[Node], b: Set[Node]): bool = a.exclude(b).union(b.exclude(a)).size() <= 1
  pure def older(a: Version, b: Version): bool = a.cterm < b.cterm or (a.cterm == b.cterm and a.ver < b.ver)
  pure def behind(a: Position, b: Position): bool =
    a.synced < b.synced or (a.synced == b.synced and a.height < b.height)
  /// A higher term ends a candidacy or a leadership (R2).
  pure def raiseTerm(me: NodeState, term: int): NodeState =
    if (term > me.term) { ...me, term: term, role: Follower } else me

  /// Marks a condition that a test can disable.
  def rule(name: Rule, holds: bool): bool = holds or s.disabled == name
  def at(n: Node): NodeState = s.node.get(n)
  def withNode(n: Node, me: NodeState): State = { ...s, node: s.node.set(n, me) }
  def hasLeader(term: int): bool = s.leadership.keys().contains(term)
  def chain(term: int): List[int] = s.leadership.get(term).chain
  /// The height of the term's takeover block.
  def take(term: int): int = s.leadership.get(term).best.height
  def neighbours(a: Version, b: Version): bool = neighbouring(s.voters.get(a), s.voters.get(b))
  /// The node is a leader that has labelled its configuration with its term (R6).
  def leads(n: Node): bool = at(n).role == Leader and at(n).cfg.cterm == at(n).term

  /// The vote is for node n in n's current term. A real vote does not name the candidate's configuration, so a
  /// candidate never looks at `v.request.cfg`.
  def isFor(v: Vote, n: Node): bool = v.request.sender == n and v.request.term == at(n).term
  /// Node n has used its vote of the request's term. The code remembers only the candidate's id, so it confirms the
  /// vote to a new data directory that has replaced the candidate's. A replacement removes one voter and adds another,
  /// so we cover it by ignoring votes for candidates whose voters differ by more than one.
  def hasVoted(n: Node, request: Request): bool = s.votes.exists(v =>
    v.sender == n and v.request.term == request.term and neighbours(v.request.cfg, request.cfg))
  /// Candidate n has the votes of q, a majority of its configuration.
  def wins(n: Node, q: Set[Node]): bool = and {
    at(n).role == Candidate,
    q.majority(s.voters.get(at(n).cfg)),
    q.forall(m => s.votes.exists(v => v.sender == m and v.isFor(n))),
  }
  /// Every node of q has acknowledged at least this height in this term.
  def acked(q: Set[Node], term: int, height: int): bool =
    q.forall(m => s.acks.exists(a => a.sender == m and a.pos.synced == term and a.pos.height >= height))
  /// q is a majority of cfg, and each of its nodes has reported the term and cfg in the same message.
  def confirms(q: Set[Node], term: int, cfg: Version): bool =
    q.majority(s.voters.get(cfg)) and q.forall(m => s.heartbeatAcks.contains({ sender: m, term: term, cfg: cfg }))
  /// The leader of the term has committed nothing above this height.
  def coversCommits(height: int, term: int): bool =
    s.commits.forall(c => c.cfg.cterm == term implies height >= c.height)

  /// The state after the bootstrap, which counts as term 0. `founder` is any node; it has no special rights.
  action init(founder: Node, voters: Set[Node], disabled: Rule): bool = {
    val cfg = { cterm: 0, ver: 1 }
    val genesis = { synced: 0, height: 0 }
    val bootstrap = { request: { sender: founder, term: 0, cfg: cfg }, quorum: voters, best: genesis, chain: [] }
    s' = {
      node: NODES.mapBy(_ => { term: 0, role: Follower, cfg: cfg, pos: genesis }),
      leadership: Map(0 -> bootstrap),
      voters: Map(cfg -> voters),
      stored: Set({ pos: genesis, source: 0 }),
      requests: Set(), votes: Set(), acks: Set(), heartbeatAcks: Set(),
      leaders: Set(), commits: Set(), changes: Set(), signed: Set(),
      disabled: disabled,
    }
  }

  // ---- Election and takeover

  /// The node crashes, loses its quorum or gives up. It never leads this term again (R9).
  action stepDown(n: Node): bool = s' = withNode(n, { ...at(n), role: Follower })

  /// R2: the node sees a higher term.
  action learnTerm(n: Node, term: int): bool = all {
    term > at(n).term,
    s' = withNode(n, at(n).raiseTerm(term)),
  }

  /// R6: a voter raises its term and votes for itself. It may do so at any time, which covers all timeouts.
  action campaign(n: Node, term: int): bool = {
    val request = { sender: n, term: term, cfg: at(n).cfg }
    all {
      term > at(n).term,
      s.voters.get(at(n).cfg).contains(n),
      s' = { ...withNode(n, { ...at(n), term: term, role: Candidate }),
        requests: s.requests.union(Set(request)),
        votes: s.votes.union(Set({ sender: n, request: request, pos: at(n).pos })) },
    }
  }

  /// R5: unlike in Raft, the voter compares configurations instead of chains, and reports its position.
  action vote(n: Node, request: Request): bool = all {
    s.requests.contains(request),
    request.term >= at(n).term,
    rule(R5a, not(request.cfg.older(at(n).cfg))),
    rule(R5b, not(n.hasVoted(request))),
    s' = { ...withNode(n, at(n).raiseTerm(request.term)),
      votes: s.votes.union(Set({ sender: n, request: request, pos: at(n).pos })) },
  }

  /// R6: the winner selects a chain that is not behind any vote of its majority q, and labels its configuration with
  /// the new term. It then stores both like any other node, with `sync` and `adopt`, and may crash in between.
  action takeOver(n: Node, q: Set[Node], best: StoredChain): bool = {
    val me = at(n)
    val leadership = {
      request: { sender: n, term: me.term, cfg: me.cfg },
      quorum: q,
      best: best.pos,
      chain: chain(best.source).slice(0, best.pos.height),
    }
    all {
      n.wins(q),
      s.stored.contains(best),
      best.pos.synced <= me.term,
      rule(R6Best, s.votes.forall(v => v.isFor(n) and q.contains(v.sender) implies not(best.pos.behind(v.pos)))),
      s' = { ...withNode(n, { ...me, role: Leader }),
        leaders: s.leaders.union(Set({ term: me.term, node: n })),
        leadership: s.leadership.put(me.term, leadership),
        voters: s.voters.put({ ...me.cfg, cterm: me.term }, s.voters.get(me.cfg)) },
    }
  }

  // ---- The chain

  /// R9: the leader's chain only grows. Followers may receive the block before the leader has stored it.
  action propose(n: Node): bool = {
    val term = at(n).term
    all {
      leads(n),
      s' = { ...s, leadership: s.leadership.set(term, { ...s.leadership.get(term), chain: chain(term).append(term) }) },
    }
  }

  /// R7, R8 and R11: a SYNC, an accepted proposal and an installed snapshot all replace the node's chain atomically.
  /// The new chain has a greater position, is a prefix of a leader's chain, and reaches that leader's takeover block.
  action sync(n: Node, new: StoredChain): bool = all {
    hasLeader(new.pos.synced),
    new.pos.synced <= at(n).term,
    at(n).pos.behind(new.pos),
    new.pos.height <= chain(new.source).length(),
    rule(R7Prefix, new.source == new.pos.synced),
    rule(R7Take, new.pos.height >= take(new.pos.synced)),
    s' = { ...withNode(n, { ...at(n), pos: new.pos }), stored: s.stored.union(Set(new)) },
  }

  /// R8: a node acknowledges blocks only while its chain is synced to its current term. This includes the leader,
  /// which counts itself only for blocks that it has stored (R10).
  action ack(n: Node, height: int): bool = all {
    rule(R8, at(n).pos.synced == at(n).term),
    height <= at(n).pos.height,
    s' = { ...s, acks: s.acks.union(Set({ sender: n, pos: { synced: at(n).term, height: height } })) },
  }

  /// R10: a majority q of the leader's current configuration has acknowledged the height in this term.
  action commit(n: Node, q: Set[Node], height: int): bool = all {
    leads(n),
    height >= take(at(n).term),
    height <= chain(at(n).term).length(),
    q.majority(s.voters.get(at(n).cfg)),
    q.acked(at(n).term, height),
    s' = { ...s, commits: s.commits.union(Set({ cfg: at(n).cfg, height: height, quorum: q })) },
  }

  /// R13: a leader truncates its own uncommitted blocks and steps down. Its acks for these blocks are withdrawn. They
  /// are not real messages, because only the leader itself counts them.
  action cut(n: Node, height: int): bool = {
    val term = at(n).term
    val pos = { synced: term, height: height }
    all {
      leads(n),
      at(n).pos.synced == term,
      height <= at(n).pos.height,
      rule(R13Take, height >= take(term)),
      rule(R13Commit, height.coversCommits(term)),
      s' = { ...withNode(n, { ...at(n), role: Follower, pos: pos }),
        stored: s.stored.union(Set({ pos: pos, source: term })),
        acks: s.acks.filter(a => not(a.sender == n and pos.behind(a.pos))).union(Set({ sender: n, pos: pos })) },
    }
  }

  /// R12: the winner of a term signs a block that any leader has committed. It may sign during its takeover.
  action sign(n: Node, q: Set[Node], c: Commit, height: int): bool = all {
    at(n).role == Leader or n.wins(q),
    s.commits.contains(c),
    1 <= height and height <= c.height,
    s' = { ...s, signed: s.signed.union(Set({ height: height, block: chain(c.cfg.cterm)[height - 1] })) },
  }

  // ---- Reconfiguration

  /// R14: the leader installs the next configuration once the current configuration is settled. The majority
  /// `confirmed` has stored it, and the majority `holders` has acknowledged `height`, which covers all commits.
  action install(n: Node, voters: Set[Node], confirmed: Set[Node], holders: Set[Node], height: int): bool = {
    val term = at(n).term
    val old = at(n).cfg
    val new = { cterm: term, ver: old.ver + 1 }
    all {
      at(n).role == Leader,
      rule(R6Label, old.cterm == term),
      voters.contains(n),
      rule(R14a, voters.neighbouring(s.voters.get(old))),
      rule(R14b, confirmed.confirms(term, old)),
      rule(R14c, and {
        holders.majority(s.voters.get(old)),
        holders.acked(term, height),
        height >= take(term),
        height.coversCommits(term),
      }),
      s' = { ...withNode(n, { ...at(n), cfg: new }),
        voters: s.voters.put(new, voters),
        changes: s.changes.union(Set({ old: old, new: new, confirmed: confirmed, holders: holders })) },
    }
  }

  /// R15: a node adopts a newer configuration from any source. This ends a candidacy, whose votes were counted among
  /// the old voters. It also ends a leadership, unless the leader is storing the label of its own takeover.
  action adopt(n: Node, cfg: Version): bool = {
    val me = at(n).raiseTerm(cfg.cterm)
    val keepsRole = if (me.role == Leader) cfg.cterm == me.term else s.disabled == R15
    all {
      s.voters.keys().contains(cfg),
      me.cfg.older(cfg),
      s' = withNode(n, { ...me, role: if (keepsRole) me.role else Follower, cfg: cfg }),
    }
  }

  /// R15: the response to a heartbeat reports the node's term and configuration together.
  action ackHeartbeat(n: Node): bool =
    s' = { ...s, heartbeatAcks: s.heartbeatAcks.union(Set({ sender: n, term: at(n).term, cfg: at(n).cfg })) }

  // ---- The guarantees

  /// I1: no two nodes ever lead the same term.
  val oneLeader = s.leaders.forall(a => s.leaders.forall(b => a.term == b.term implies a.node == b.node))

  /// I8 and I9: the chain that a leader takes over contains every block that is committed in an earlier term.
  val commitsSurvive = s.leadership.keys().forall(term => s.commits.forall(c => c.cfg.cterm < term implies
    take(term) >= c.height and chain(term).slice(0, c.height) == chain(c.cfg.cterm).slice(0, c.height)))

  /// I10: no two different blocks of the same height are ever signed.
  val oneSignedBlock = s.signed.forall(a => s.signed.forall(b => a.height == b.height implies a.block == b.block))

  val safe = oneLeader and commitsSurvive and oneSignedBlock
}
