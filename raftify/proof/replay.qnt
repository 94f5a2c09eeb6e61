/// Maps the steps that node/test/sim/protocol records from the real cores to the actions of baton.qnt. replay.js calls
/// one action of this module per step, and rejects the run if the action is not enabled.
///
/// A step names no majorities: they are looked up among the messages that the specification has seen so far.
module replay {
  import baton.* from "./baton"

  /// A block as the code has named it: its height and the term that proposed it.
  type Block = { height: int, term: int }

  def votersOf(n: Node): Set[Node] = s.voters.get(at(n).cfg)
  def ackers(n: Node, height: int): Set[Node] =
    s.acks.filter(a => a.pos.height >= height and a.pos.synced == at(n).term).map(a => a.sender).intersect(votersOf(n))
  /// The voters that have voted for n with an acceptable position.
  def supporters(n: Node, acceptable: Position => bool): Set[Node] =
    votersOf(n).filter(m => s.votes.exists(v => v.sender == m and v.isFor(n) and acceptable(v.pos)))
  /// The block is part of the chain of the term's leader.
  def inChain(b: Block, term: int): bool =
    hasLeader(term) and b.height <= chain(term).length() and (b.height == 0 or chain(term)[b.height - 1] == b.term)
  pure def chainOf(synced: int, tip: Block): StoredChain =
    { pos: { synced: synced, height: tip.height }, source: synced }

  action onStepDown(n: Node): bool = stepDown(n)

  action onLearnTerm(n: Node, term: int): bool = learnTerm(n, term)

  action onCampaign(n: Node, term: int): bool = campaign(n, term)

  action onVote(n: Node, request: Request): bool = vote(n, request)

  /// The code reads its position when it sends the vote, which is after the vote became durable. The position may have
  /// grown in between, but must not be behind the position that the specification recorded.
  action onVoteSent(n: Node, term: int, synced: int, tip: Block): bool = all {
    tip.inChain(synced),
    s.votes.exists(v => v.sender == n and v.request.term == term and not(chainOf(synced, tip).pos.behind(v.pos))),
    s' = s,
  }

  action onTakeOver(n: Node, term: int, synced: int, tip: Block): bool = {
    val best = chainOf(synced, tip)
    all { at(n).term == term, tip.inChain(synced), takeOver(n, n.supporters(p => not(best.pos.behind(p))), best) }
  }

  action onPropose(n: Node, b: Block): bool =
    all { at(n).term == b.term, hasLeader(b.term), b.height == chain(b.term).length() + 1, propose(n) }

  action onSync(n: Node, synced: int, tip: Block): bool = all { tip.inChain(synced), sync(n, chainOf(synced, tip)) }

  action onAck(n: Node, term: int, b: Block): bool = all { at(n).term == term, b.inChain(term), ack(n, b.height) }

  action onCommit(n: Node, term: int, b: Block): bool =
    all { at(n).term == term, b.inChain(term), commit(n, ackers(n, b.height), b.height) }

  /// A commit certificate that any other node uses must follow from a commit of the term's leader (R11).
  action onCertificate(n: Node, term: int, b: Block): bool = all {
    b.inChain(term),
    take(term) <= b.height,
    s.commits.exists(c => c.cfg.cterm == term and b.height <= c.height),
    s' = s,
  }

  action onCut(n: Node, term: int, height: int): bool = all { at(n).term == term, cut(n, height) }

  action onSign(n: Node, term: int, b: Block): bool = {
    val commits = s.commits.filter(c => c.height >= b.height and b.inChain(c.cfg.cterm))
    all {
      at(n).term == term,
      commits != Set(),
      nondet c = commits.oneOf() // all of them lead to the same state
      sign(n, n.supporters(_ => true), c, b.height),
    }
  }

  action onInstall(n: Node, cfg: Version, voters: Set[Node]): bool = all {
    cfg == { cterm: at(n).term, ver: at(n).cfg.ver + 1 },
    hasLeader(cfg.cterm),
    val confirmed = votersOf(n).filter(m => s.heartbeatAcks.contains({ sender: m, term: cfg.cterm, cfg: at(n).cfg }))
    val commits = s.commits.filter(c => c.cfg.cterm == cfg.cterm)
    val height = commits.fold(take(cfg.cterm), (h, c) => if (c.height > h) c.height else h)
    install(n, voters, confirmed, ackers(n, height), height),
  }

  action onAdopt(n: Node, cfg: Version, voters: Set[Node]): bool = all { adopt(n, cfg), s.voters.get(cfg) == voters }

  action onAckHeartbeat(n: Node, term: int, cfg: Version): bool =
    all { at(n).term == term, at(n).cfg == cfg, ackHeartbeat(n) }
}
