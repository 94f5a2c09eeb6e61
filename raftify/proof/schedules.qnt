/// Shows that the protocol needs each `Rule` of baton.qnt. There are two tests per rule, and both start with the same
/// schedule. With the rule, the next step is refused. Without it, the schedule continues and breaks a guarantee.
///
///   npx quint test schedules.qnt --backend typescript
module schedules {
  import baton(NODES = Set("a", "b", "c", "d")).* from "./baton"

  pure val AB = Set("a", "b")
  pure val BC = Set("b", "c")
  pure val CD = Set("c", "d")
  pure val ABC = Set("a", "b", "c")
  pure val ACD = Set("a", "c", "d")
  pure val BCD = Set("b", "c", "d")
  pure val ABCD = Set("a", "b", "c", "d")

  /// The first blocks of the leader of a term, labelled with that term.
  pure def prefix(term: int, height: int): StoredChain = { pos: { synced: term, height: height }, source: term }
  pure val GENESIS = prefix(0, 0)

  // ---- Building blocks

  run voteFor(m: Node, n: Node): bool = vote(m, { sender: n, term: at(n).term, cfg: at(n).cfg })
  /// n campaigns and receives the vote of m.
  run ask(n: Node, m: Node, term: int): bool = campaign(n, term).then(m.voteFor(n))
  /// n stores and acknowledges the whole chain of its term's leader.
  run store(n: Node): bool = sync(n, prefix(at(n).term, chain(at(n).term).length())).then(ack(n, at(n).pos.height))
  /// m adopts and confirms the configuration of n.
  run follow(m: Node, n: Node): bool = adopt(m, at(n).cfg).then(ackHeartbeat(m))
  /// n completes its takeover.
  run lead(n: Node): bool = adopt(n, { ...at(n).cfg, cterm: at(n).term }).then(ackHeartbeat(n)).then(store(n))
  /// n wins a term with the vote of m, and completes its takeover.
  run win(n: Node, m: Node, term: int, best: StoredChain): bool =
    ask(n, m, term).then(takeOver(n, Set(n, m), best)).then(lead(n))
  /// n proposes a block, which only n stores.
  run addBlock(n: Node): bool = propose(n).then(store(n))
  /// n commits its chain with the acks of q, and signs the block at height 1.
  run commitAndSign(n: Node, q: Set[Node]): bool = commit(n, q, at(n).pos.height)
    .then(sign(n, q, { cfg: at(n).cfg, height: at(n).pos.height, quorum: q }, 1))
  /// n proposes a block, commits it with m, and signs the block at height 1.
  run publish(n: Node, m: Node): bool = addBlock(n).then(store(m)).then(commitAndSign(n, Set(n, m)))
  /// n installs new voters, and relies on q for both of the majorities that R14 requires.
  run reconfigure(n: Node, voters: Set[Node], q: Set[Node]): bool = install(n, voters, q, q, at(n).pos.height)

  /// The voters are a, b and c. Node a leads term 1 with the vote of b.
  run aLeads(disabled: Rule): bool = init("a", ABC, disabled).then(win("a", "b", 1, GENESIS))
  /// In addition, b has confirmed the configuration and the takeover, so a may reconfigure.
  run aIsSettled(disabled: Rule): bool = aLeads(disabled).then(store("b")).then(follow("b", "a"))
  /// Node a, now the only voter of its configuration, elects itself in term 2.
  run aElectsItself = campaign("a", 2).then(takeOver("a", Set("a"), prefix(1, 0)))

  // ---- R5a: a voter refuses a candidate with an older configuration.

  /// Node a shrinks the voters to itself in two steps. Node c knows of neither step and campaigns.
  run beforeR5a(disabled: Rule): bool = aIsSettled(disabled)
    .then(reconfigure("a", AB, AB)).then(ackHeartbeat("a")).then(follow("b", "a"))
    .then(reconfigure("a", Set("a"), AB))
    .then(campaign("c", 2))
  run withR5aTest = beforeR5a(NoRule).then("b".voteFor("c").fail())
  run withoutR5aTest = beforeR5a(R5a).then("b".voteFor("c"))
    .then(takeOver("c", BC, prefix(1, 0))).then(aElectsItself)
    .expect(not(oneLeader))

  // ---- R5b: a node votes once per term.

  run beforeR5b(disabled: Rule): bool = aLeads(disabled).then(campaign("c", 1))
  run withR5bTest = beforeR5b(NoRule).then("b".voteFor("c").fail())
  run withoutR5bTest = beforeR5b(R5b).then("b".voteFor("c"))
    .then(takeOver("c", BC, prefix(1, 0))) // b reports the chain of a, which is synced to the same term
    .expect(not(oneLeader))

  /// The code identifies a candidate by its id. Node c loses its disk during its campaign and is replaced by d, which
  /// has the same id. So b confirms its vote to d, and the specification must allow that.
  run replacedCandidateTest = init("a", Set("a", "c"), NoRule).then(win("a", "c", 1, GENESIS))
    .then(store("c")).then(follow("c", "a")).then(ask("c", "b", 2))
    .then(reconfigure("a", Set("a"), Set("a", "c"))).then(ackHeartbeat("a"))
    .then(reconfigure("a", Set("a", "d"), Set("a"))).then(follow("d", "a"))
    .then(ask("d", "b", 2))

  // ---- R6Best: the winner selects the greatest position, not the longest chain.

  /// Node a has two uncommitted blocks of term 1. Node b has one committed block of term 2, and votes for a.
  run beforeR6Best(disabled: Rule): bool = aLeads(disabled).then(addBlock("a")).then(addBlock("a"))
    .then(win("c", "b", 2, GENESIS)).then(publish("c", "b"))
    .then(ask("a", "b", 3))
  run withR6BestTest = beforeR6Best(NoRule).then(takeOver("a", AB, prefix(1, 2)).fail())
  run withoutR6BestTest = beforeR6Best(R6Best).then(takeOver("a", AB, prefix(1, 2)))
    .then(lead("a")).then(publish("a", "b"))
    .expect(not(oneSignedBlock))

  // ---- R6Label: a leader labels its configuration with its own term before it changes the voters.

  /// The known bug of Raft's single-server changes. Of four voters, a removes d in term 1 and tells nobody. Then d wins
  /// term 2, skips the label, and wants to remove a.
  run beforeR6Label(disabled: Rule): bool = init("a", ABCD, disabled)
    .then(ask("a", "b", 1)).then("c".voteFor("a")).then(takeOver("a", ABC, GENESIS)).then(lead("a"))
    .then(store("b")).then(follow("b", "a")).then(store("c")).then(follow("c", "a")).then(follow("d", "a"))
    .then(reconfigure("a", ABC, ABC))
    .then(ask("d", "b", 2)).then("c".voteFor("d")).then(takeOver("d", BCD, prefix(1, 0)))
    .then(store("b")).then(store("c")).then(store("d"))
    .then(ackHeartbeat("b")).then(ackHeartbeat("c")).then(ackHeartbeat("d"))
  run withR6LabelTest = beforeR6Label(NoRule).then(reconfigure("d", BCD, BCD).fail())
  run withoutR6LabelTest = beforeR6Label(R6Label).then(reconfigure("d", BCD, BCD))
    .then(ask("a", "b", 3)).then(takeOver("a", AB, prefix(2, 0)))
    .then(ask("d", "c", 3)).then(takeOver("d", CD, prefix(2, 0)))
    .expect(not(oneLeader))

  // ---- R7Prefix: a SYNC cuts the old tail.

  /// Node a has two uncommitted blocks of term 1, and keeps them when it syncs to term 2.
  pure val OLD_TAIL = { pos: { synced: 2, height: 2 }, source: 1 }
  run beforeR7Prefix(disabled: Rule): bool = aLeads(disabled).then(addBlock("a")).then(addBlock("a"))
    .then(win("c", "b", 2, GENESIS)).then(publish("c", "b"))
    .then(learnTerm("a", 2))
  run withR7PrefixTest = beforeR7Prefix(NoRule).then(sync("a", OLD_TAIL).fail())
  run withoutR7PrefixTest = beforeR7Prefix(R7Prefix).then(sync("a", OLD_TAIL))
    .then(win("a", "b", 3, OLD_TAIL)).then(publish("a", "b"))
    .expect(not(oneSignedBlock))

  // ---- R7Take: a SYNC reaches the takeover block.

  /// A block is committed in term 1. Node c takes the label of term 2 without that block.
  run beforeR7Take(disabled: Rule): bool = aLeads(disabled).then(publish("a", "b"))
    .then(win("a", "c", 2, prefix(1, 1)))
  run withR7TakeTest = beforeR7Take(NoRule).then(sync("c", prefix(2, 0)).fail())
  run withoutR7TakeTest = beforeR7Take(R7Take).then(sync("c", prefix(2, 0)))
    .then(win("c", "b", 3, prefix(2, 0))).then(publish("c", "b"))
    .expect(not(oneSignedBlock))

  // ---- R8: holding a block under an older synced term does not count as an ack (see also R10).

  /// Figure 8 of the Raft paper. In term 3, b holds a's block of term 1, while c holds a rival block of term 2.
  run beforeR8(disabled: Rule): bool = aLeads(disabled).then(addBlock("a"))
    .then(win("c", "b", 2, GENESIS)).then(addBlock("c"))
    .then(win("a", "b", 3, prefix(1, 1))).then(sync("b", prefix(1, 1)))
  run withR8Test = beforeR8(NoRule).then(ack("b", 1).fail())
  run withoutR8Test = beforeR8(R8).then(ack("b", 1)).then(commitAndSign("a", AB))
    .then(win("c", "b", 4, prefix(2, 1))).then(publish("c", "b"))
    .expect(not(oneSignedBlock))

  // ---- R13Commit: a leader does not cut a block that it has committed.

  run beforeR13Commit(disabled: Rule): bool = aLeads(disabled).then(publish("a", "b"))
  run withR13CommitTest = beforeR13Commit(NoRule).then(cut("a", 0).fail())
  run withoutR13CommitTest = beforeR13Commit(R13Commit).then(cut("a", 0))
    .then(win("a", "c", 2, prefix(1, 0))).then(publish("a", "c"))
    .expect(not(oneSignedBlock))

  // ---- R13Take: a leader does not cut a block that it has taken over, which an earlier leader may have committed.

  run beforeR13Take(disabled: Rule): bool = aLeads(disabled).then(publish("a", "b"))
    .then(win("b", "c", 2, prefix(1, 1)))
  run withR13TakeTest = beforeR13Take(NoRule).then(cut("b", 0).fail())
  run withoutR13TakeTest = beforeR13Take(R13Take).then(cut("b", 0))
    .then(win("b", "c", 3, prefix(2, 0))).then(publish("b", "c"))
    .expect(not(oneSignedBlock))

  // ---- R14a: a change adds or removes at most one voter.

  /// Node a removes b and c at once. They are still a majority of the old voters.
  run withR14aTest = aIsSettled(NoRule).then(reconfigure("a", Set("a"), AB).fail())
  run withoutR14aTest = aIsSettled(R14a).then(reconfigure("a", Set("a"), AB))
    .then(win("b", "c", 2, prefix(1, 0))).then(aElectsItself)
    .expect(not(oneLeader))

  // ---- R14b: a majority confirms a configuration before it is replaced.

  /// Node a removes c, and then removes b before b has learned of the first change.
  run beforeR14b(disabled: Rule): bool = aIsSettled(disabled).then(reconfigure("a", AB, AB)).then(ackHeartbeat("a"))
  run withR14bTest = beforeR14b(NoRule).then(reconfigure("a", Set("a"), AB).fail())
  run withoutR14bTest = beforeR14b(R14b).then(reconfigure("a", Set("a"), AB))
    .then(win("b", "c", 2, prefix(1, 0))).then(aElectsItself)
    .expect(not(oneLeader))

  // ---- R14c: a majority holds the committed blocks before the configuration is replaced.

  /// Only a and b hold a committed block. Node a adds d and then removes b, so c and d become a majority.
  run beforeR14c(disabled: Rule): bool = aLeads(disabled).then(publish("a", "b")).then(follow("b", "a"))
    .then(reconfigure("a", ABCD, AB)).then(ackHeartbeat("a")).then(follow("c", "a")).then(follow("d", "a"))
  run withR14cTest = beforeR14c(NoRule).then(reconfigure("a", ACD, ACD).fail())
  run withoutR14cTest = beforeR14c(R14c).then(reconfigure("a", ACD, ACD))
    .then(follow("c", "a")).then(win("c", "d", 2, GENESIS)).then(publish("c", "d"))
    .expect(not(oneSignedBlock))

  // ---- R15: adopting a configuration ends a candidacy.

  /// Node c campaigns in a's term and receives only the vote of the learner d. Node a then adds d and removes b, and c
  /// adopts both changes. The votes of c and d would now be a majority.
  run beforeR15(disabled: Rule): bool = aIsSettled(disabled).then(ask("c", "d", 1))
    .then(reconfigure("a", ABCD, AB)).then(ackHeartbeat("a"))
    .then(follow("b", "a")).then(follow("c", "a")).then(store("c"))
    .then(reconfigure("a", ACD, ABC)).then(follow("c", "a"))
  run withR15Test = beforeR15(NoRule).then(takeOver("c", CD, GENESIS).fail())
  run withoutR15Test = beforeR15(R15).then(takeOver("c", CD, GENESIS))
    .expect(not(oneLeader))
}
