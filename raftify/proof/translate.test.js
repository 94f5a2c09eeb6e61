// Tests the trusted part of the proof: translate.js, claims.js and solve.js.
'use strict'
const assert = require('node:assert/strict')
const { test } = require('node:test')
const { Proof } = require('./claims')
const { Program, Machine } = require('./quint')
const { solve } = require('./solve')
const { Translator, Unsupported, not } = require('./translate')

const LIMIT = 100_000

const DECLARATIONS = `
  type Node = str
  type Color = Red | Green
  type Option = Some(int) | None
  const NODES: Set[Node]
  const OTHER: int
  pure val one = 1
  pure def double(x: int): int = x + x
  pure def twice(f: int => int, x: int): int = f(f(x))
  pure def allBits(p: int => bool): bool = Set(0, 1).forall(p)
  pure def allSets(p: Set[Node] => bool): bool = NODES.powerset().forall(p)
`

/** Type-checks Boolean expressions in one module, and returns the program and one definition per expression. */
function compile(expressions) {
  const values = expressions.map((expression, i) => `val e${i} = ${expression}`)
  const program = new Program(`module m { ${DECLARATIONS} ${values.join('\n')} }`)
  return { program, definitions: expressions.map((_, i) => program.declaration('m', `e${i}`)) }
}

function proves(program, definition, { negated = false, finiteSets = false } = {}) {
  const translator = new Translator(program, { finiteSets })
  const formula = translator.value(definition.expr)
  const text = translator.file([negated ? formula : not(formula)])
  return solve(finiteSets ? 'cvc5' : 'z3', text, LIMIT).answer === 'unsat'
}

test('the solver agrees with Quint on every supported operator', () => {
  const expressions = [
    'true and false', 'and { true, true, false }', 'false or true', 'or { false, false }', 'not(true)',
    'true implies false', 'false implies false', '(if (1 < 2) 3 else 4) == 3', '(1 < 2) == (2 < 1)',
    '1 < 1', '1 <= 1', '2 <= 1', '1 > 1', '2 > 1', '1 >= 1', '1 >= 2', '1 != 1',
    '5 - 2 - 1 == 2', '2 * 3 + 1 == 7', '9007199254740993 == 9007199254740992',
    'Red == Green', 'Red == Red',

    '{ a: 1, b: 2 } == { b: 2, a: 1 }', '{ a: 1, b: 2 } == { b: 1, a: 2 }', '{ a: 1, b: 2 } == { a: 1, b: 3 }',
    '{ ...{ a: 1, b: 2 }, a: 3 } == { a: 3, b: 2 }', '(if (false) { a: 1 } else { a: 2 }).a == 2',
    '{ constructor: 1, length: 2 }.constructor == 1',

    'Set(1, 2).contains(2)', 'Set(1, 2).contains(3)', 'Set().forall(x => x > 0)', 'Set().exists(x => x > 0)',
    'Set(1, 2).forall(x => x > 1)', 'Set(1, 2).exists(x => x > 1)',
    'Set(1).union(Set(2)).contains(2)', 'Set(1).union(Set(2)).forall(x => x == 1)',
    'Set(1, 2).filter(x => x > 1).contains(1)', 'Set(1, 2).filter(x => x > 1).contains(3)',
    'Set(1, 2).filter(x => x > 1).forall(x => x == 2)', 'Set(1, 2).filter(x => x > 1).exists(x => x == 1)',
    'Set(1, 2).forall(x => Set(1, 2).exists(y => x != y))', 'Set(1, 2).exists(x => Set(1, 2).forall(y => x != y))',

    'Map(1 -> 2).get(1) == 2', 'Map(1 -> 2).keys().contains(2)', 'Map(1 -> 2).put(3, 4).keys().contains(3)',
    'Map(1 -> 2).put(3, 4).get(1) == 2', 'Map(1 -> 2).put(3, 4).get(3) == 2', 'Map(1 -> 2).set(1, 5).get(1) == 5',
    'Set(1, 2).mapBy(x => x + 1).set(1, 7).get(2) == 3', 'Set(1, 2).mapBy(x => x).keys().forall(x => x == 1)',
    // The new entry copies a field from the old entry, or from another entry.
    'val m = Set(1, 2).mapBy(x => { a: x, b: x })  m.set(1, { ...m.get(1), a: 9 }).get(1) == { a: 9, b: 1 }',
    'val m = Set(1, 2).mapBy(x => { a: x, b: x })  m.set(1, { ...m.get(2), a: 9 }).get(1) == { a: 9, b: 1 }',

    '[].append(4).append(5).length() == 2', '[].append(4).append(5)[0] == 4', '[].append(4).append(5)[1] == 4',
    '[].append(4).append(5).slice(0, 1) == [].append(4)', '[].append(4) == [].append(5)', '[].append(0) == []',
    '[].append(4).append(5).slice(0, 1).append(6)[1] == 6', '(if (false) [] else [].append(4)) == [].append(4)',

    // Names resolve as they do in Quint.
    'twice(double, one) == 4', 'Set(5).forall(one => one == 1)', 'allBits(x => allBits(y => x <= y))',
    'Set(1).forall(x => Set(2).forall(x => x == 1))', 'def double(x: int): int = x  double(2) == 4',
  ]
  const { program, definitions } = compile(expressions)
  const machine = new Machine(program)
  definitions.forEach((definition, i) => {
    const expected = machine.holds(definition)
    assert.equal(proves(program, definition), expected, expressions[i])
    assert.equal(proves(program, definition, { negated: true }), !expected, `not(${expressions[i]})`)
  })
})

test('a statement about nodes is proved only if it holds for any positive number of nodes', () => {
  const cases = [
    // [expression, proved, needs the theory of finite sets]
    ['NODES.forall(a => NODES.exists(b => a == b))', true],
    ['NODES.exists(a => true)', true],
    ['NODES.exists(a => NODES.forall(b => a == b))', false],
    ['NODES.exists(a => NODES.exists(b => a != b))', false],
    ['allSets(q => q.forall(n => q.contains(n)))', true],
    ['allSets(q => q.exists(n => true))', false],
    ['allSets(p => allSets(q => p.forall(n => p.union(q).contains(n))))', true],
    ['allSets(p => allSets(q => p.forall(n => q.contains(n))))', false],
    ['allSets(p => allSets(q => p.subseteq(q) implies p.size() <= q.size()))', true, true],
    ['allSets(p => allSets(q => p.subseteq(q) implies q.size() <= p.size()))', false, true],
    ['allSets(p => allSets(q => p.exclude(q).subseteq(p) and p.subseteq(p.union(q))))', true, true],
    ['allSets(p => allSets(q => p.exclude(q).subseteq(q)))', false, true],
    ['allSets(p => p.size() < 6)', false, true],
  ]
  const { program, definitions } = compile(cases.map(([expression]) => expression))
  cases.forEach(([expression, proved, finiteSets], i) => {
    assert.equal(proves(program, definitions[i], { finiteSets }), proved, expression)
  })
})

test('unsupported expressions are rejected', () => {
  const expressions = [
    'NODES.contains("")', '"a" == "b"', 'OTHER == 1', 'Int.contains(1)', '4 / 2 == 2', '-1 < 0', '(1, 2)._1 == 1',
    'Some(1) == Some(2)', 'match Red { | Red => true | Green => false }',
    'Set(1) == Set(1)', 'Set(Set(1)).contains(Set(2))', '(if (true) Set(1) else Set(2)).contains(1)',
    'NODES.size() > 0', 'allSets(q => q.size() >= 0)', 'allSets(q => q == NODES)', 'allSets(q => q == Set())',
    'Set(1).powerset().forall(q => true)', 'NODES.filter(n => false).powerset().forall(q => true)',
    'Set(1).map(x => x).contains(1)', 'Set(1).fold(0, (a, b) => a + b) == 1', '1.to(2).contains(1)',
    'Map(1 -> 2) == Map(1 -> 3)', 'Map(1 -> 2, 3 -> 4).get(3) == 2', 'Map().keys().contains(1)',
    '[1].length() == 0', '[].append(1).slice(1, 1).length() == 1', 'all { true, true }',
  ]
  const { program, definitions } = compile(expressions)
  definitions.forEach((definition, i) => {
    assert.throws(() => proves(program, definition), Unsupported, expressions[i])
  })
})

test('a solver error is not an answer', () => {
  assert.throws(() => solve('z3', '(assert false) (assert undeclared) (check-sat)'), /z3 failed/)
})

const INIT = "action init(disabled: Rule): bool = s' = { x1: 0, x2: 0, terms: Map(0 -> 0), disabled: disabled }"

/** Returns the names of the claims that are not proved for a small specification with a counter. */
function unproved({ init = INIT, spec = '', proof = '', hints = '', safe = 's.x1 >= 0', lastLemma = 'safe' }) {
  const program = new Program(`
    module baton {
      type Node = str
      type Rule = NoRule | Other
      const NODES: Set[Node]
      var s: { x1: int, x2: int, terms: int -> int, disabled: Rule }
      ${init}
      action add(n: int): bool = all { n > 0 or s.disabled == Other, s' = { ...s, x1: s.x1 + n } }
      ${spec}
      val safe = ${safe}
    }
    /// ${hints}
    module proof {
      import baton.*
      val factPositive = s.x1 >= 0
      ${proof}
      /// By: factPositive.
      val lemmaSafe = ${lastLemma}
    }`)
  return new Proof(program).claims().filter(c => solve(c.solver, c.text, LIMIT).answer !== 'unsat').map(c => c.name)
}

test('exactly the false claims are not proved', () => {
  const cases = [
    [{}, []],
    [{ safe: 's.x1 > 0' }, ['lemmaSafe']],
    [{ proof: 'val factOne = s.x2 == 1' }, ['init-factOne']],
    [{ proof: 'val factSmall = s.x1 < 5' }, ['add-factSmall']],
    [{ spec: "action down = s' = { ...s, x1: s.x1 - 1 }" }, ['down-factPositive']],
    // The fact looks almost the same before and after the action.
    [{ spec: "action copy = s' = { ...s, x1: s.x2 }" }, ['copy-factPositive']],
    [{ spec: "action insert(k: int): bool = s' = { ...s, terms: s.terms.put(k, 0) }",
      proof: 'val factKeys = s.terms.keys().forall(k => k >= 0)' }, ['insert-factKeys']],
    // An induction must cover its first key, and negative keys.
    [{ proof: '/// By: induction.\nval lemmaKeys = s.terms.keys().forall(k => k > 0)' }, ['lemmaKeys']],
    [{ proof: '/// By: induction.\nval lemmaKeys = s.terms.keys().forall(k => s.terms.keys().forall(j => j >= k))' },
      ['lemmaKeys']],
    [{ proof: `/// By: induction.
      val lemmaKeys = s.terms.keys().forall(k => not(s.terms.keys().forall(j => s.terms.keys().contains(j - 1))))` },
    ['lemmaKeys']],
    // A set lemma is checked against the definition in the specification.
    ...[['>', []], ['>=', ['setLemmaOverlap']]].map(([comparison, open]) => [{
      spec: `pure def majority(q: Set[Node], v: Set[Node]): bool =
        q.subseteq(v) and 2 * q.size() ${comparison} v.size()`,
      hints: 'Abstract: majority.',
      proof: `def allSets(p: Set[Node] => bool): bool = NODES.powerset().forall(p)
      val setLemmaOverlap = allSets(v => allSets(p => allSets(q =>
        p.majority(v) and q.majority(v) implies p.exists(n => q.contains(n)))))`,
    }, open]),
  ]
  for (const [modules, open] of cases) assert.deepEqual(unproved(modules), open, JSON.stringify(modules))
})

test('unsupported specifications and circular proofs are rejected', () => {
  const cases = [
    [{ spec: "action a = any { s' = s, s' = { ...s, x1: 0 - 1 } }" }, /operator actionAny/],
    [{ spec: "action a = if (s.x1 > 0) s' = { ...s, x1: 0 - 1 } else s' = s" }, /operator assign/],
    [{ spec: "action a = { nondet n = Set(1).oneOf()  s' = { ...s, x1: n } }" }, /local nondet/],
    [{ spec: 'action a = add(1)' }, /operator actionAll/],
    [{ spec: 'action a = s.x1 > 0' }, /0 assignments/],
    [{ spec: "action a(n) = s' = { ...s, x1: n }" }, /without a type/],
    [{ spec: "action a(n: str): bool = s' = s" }, /type str/],
    [{ spec: "action a(n: Set[Set[int]]): bool = s' = s" }, /composite value/],
    [{ spec: "action a = s' = { ...s, disabled: Other }" }, /changes the disabled rule/],
    [{ init: "action init(disabled: int): bool = s' = { x1: disabled, x2: 0, terms: Map(0 -> 0), disabled: NoRule }" },
      /not a Rule/],
    [{ spec: 'var t: int' }, /2 state variables/],
    [{ spec: 'assume nothing = false' }, /assume in the specification/],
    [{ proof: "action a = s' = s" }, /action in the proof/],
    [{ proof: 'val lemaMisspelled = false' }, /not named as/],
    [{ proof: 'def lemmaOf(n: int): bool = false' }, /statement with parameters/],
    [{ proof: 'val setLemmaState = s.x1 == 0' }, /the var s/],
    [{ proof: '/// By: lemmaFalse.\nval lemmaFalse = false' }, /may not use lemmaFalse/],
    [{ proof: '/// By: lemmaSafe.\nval lemmaEarly = safe' }, /may not use lemmaSafe/],
    [{ proof: '/// By: induction.\nval lemmaSome = s.terms.keys().exists(k => false)' }, /does not start with forall/],
    [{ spec: 'def above(n: int): bool = s.x1 > n', hints: 'Abstract: above.' }, /must be pure/],
    [{ spec: 'pure def next1(n: int): int = n + 1', hints: 'Abstract: next1.' }, /not Boolean/],
    [{ lastLemma: 'true' }, /last lemma/],
  ]
  for (const [modules, message] of cases) assert.throws(() => unproved(modules), message, JSON.stringify(modules))
})
