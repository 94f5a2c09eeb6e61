// Turns a specification and its proof into claims. A claim is an SMT-LIB file that asserts some assumptions and the
// negation of a goal, so the claim holds if a solver answers "unsat". The proof trusts this file and translate.js.
//
// If all claims hold, then every reachable state is safe:
//   1. Each set lemma holds for all finite sets.
//   2. In any state that satisfies the facts, each lemma follows from the facts, set lemmas and earlier lemmas.
//   3. `init` establishes each fact.
//   4. Every other action preserves each fact, given the facts and lemmas in the state before the action.
//   5. The last lemma is `safe`.
'use strict'
const { Translator, RecordValue, unsupported, apply, and, implies, not, normalize } = require('./translate')

/** Returns the names in a hint such as "By: a, b." of a documentation comment. */
function hint(declaration, keyword) {
  const lines = [...(declaration.doc ?? '').matchAll(new RegExp(`^${keyword}: ([^.]*)\\.`, 'gm'))]
  return lines.flatMap(match => match[1].split(/,\s*/))
}

/** The modules `baton` and `proof` of a Program. */
class Proof {
  constructor(program) {
    this.program = program
    const spec = program.declarations('baton')
    const proof = program.declarations('proof')
    const isDefinition = d => d.kind === 'def' && ['val', 'pureval', 'def', 'puredef'].includes(d.qualifier)

    // Reject everything that could add behaviour, or look like a proved statement, without being part of a claim.
    for (const d of spec) {
      if (!isDefinition(d) && d.qualifier !== 'action' && !['typedef', 'const', 'var'].includes(d.kind)) {
        unsupported(`${d.qualifier ?? d.kind} in the specification`)
      }
    }
    for (const d of proof) {
      if (!isDefinition(d) && !(d.kind === 'import' && d.protoName === 'baton')) {
        unsupported(`${d.qualifier ?? d.kind} in the proof`)
      }
      if (d.kind === 'def' && d.expr.kind !== 'lambda' && !/^(setLemma|fact|lemma)/.test(d.name)) {
        unsupported(`${d.name}, which is not named as a set lemma, fact or lemma`)
      }
      if (d.kind === 'def' && d.expr.kind === 'lambda' && /^(setLemma|fact|lemma)/.test(d.name)) {
        unsupported(`${d.name}, a statement with parameters`)
      }
    }
    const variables = spec.filter(d => d.kind === 'var')
    if (variables.length !== 1) unsupported(`${variables.length} state variables`)

    const named = prefix => proof.filter(d => d.name?.startsWith(prefix))
    this.variable = variables[0]
    this.init = program.declaration('baton', 'init')
    const rule = this.init.expr.params?.find(p => p.name === 'disabled')
    if (rule && rule.typeAnnotation?.name !== 'Rule') unsupported('a parameter `disabled` of init that is not a Rule')
    this.actions = spec.filter(d => d.qualifier === 'action' && d !== this.init)
    this.setLemmas = named('setLemma')
    this.facts = named('fact')
    this.lemmas = named('lemma')
    this.statements = [...this.setLemmas, ...this.facts, ...this.lemmas]
    this.safe = program.declaration('baton', 'safe')
    const last = this.lemmas.at(-1)?.expr
    if (last?.kind !== 'name' || program.table.get(last.id)?.id !== this.safe.id) {
      throw new Error('the last lemma must be `safe`')
    }

    const module = program.module('proof')
    const operators = [...spec, ...proof].filter(d => isDefinition(d) && d.expr.kind === 'lambda')
    this.abstract = resolve(hint(module, 'Abstract'), operators, 'Abstract')
    this.opaque = resolve(hint(module, 'Opaque'), operators, 'Opaque')
    this.common = resolve(hint(module, 'Common'), this.statements, 'Common')
    // An abstract operator is the same predicate before and after an action.
    const stateful = this.abstract.find(d => d.qualifier !== 'puredef')
    if (stateful) throw new Error(`${stateful.name} is abstract, so it must be pure`)
  }

  /** Returns all claims about the protocol with all rules enabled. */
  claims() {
    return [
      ...this.setLemmas.map(lemma => this.setLemmaClaim(lemma)),
      ...this.facts.flatMap(fact => this.factClaims(fact, 'NoRule')),
      ...this.lemmas.map(lemma => this.lemmaClaim(lemma)),
    ]
  }

  /** A set lemma is translated without a state and without assumptions. */
  setLemmaClaim(lemma) {
    const translator = new Translator(this.program, { finiteSets: true })
    return claim(lemma.name, 'cvc5', translator, [], translator.value(lemma.expr))
  }

  /** Returns a translator and an arbitrary state. */
  begin() {
    const translator = new Translator(this.program)
    this.abstract.forEach(definition => translator.hide(definition))
    const value = translator.declare('state', translator.shape(this.variable.typeAnnotation))
    return { translator, state: { variable: this.variable, value } }
  }

  /** Returns the claims that make a fact inductive while the given rule is disabled. */
  factClaims(fact, rule) {
    const given = new Set([fact, ...this.common, ...resolve(hint(fact, 'By'), this.statements, fact.name)])
    return [this.init, ...this.actions].flatMap(action => {
      const { translator, state } = this.begin()
      // `init` receives the rule as its parameter `disabled`. It stays in the state's field of that name forever.
      const disabled = translator.tag(rule)
      const before = { ...state, value: state.value.with('disabled', disabled) }
      const args = (action.expr.params ?? []).map(({ name, typeAnnotation }) =>
        action === this.init && name === 'disabled'
          ? disabled
          : translator.declare(`arg.${name}`, translator.shape(typeAnnotation)))
      const { condition, next } = translator.action(action, args, before)
      if (next.value.get('disabled') !== disabled) throw new Error(`${action.name} changes the disabled rule`)

      const name = `${action.name}-${fact.name}`
      const goal = translator.value(fact.expr, next)
      if (action === this.init) return claim(name, 'z3', translator, [condition], goal)
      // No claim is needed if the action changes nothing that the fact mentions.
      if (normalize(goal) === normalize(translator.value(fact.expr, before))) return []
      const assumptions = this.statements.filter(d => given.has(d)).map(d => translator.value(d.expr, before))
      return claim(name, 'z3', translator, [...assumptions, condition], goal)
    })
  }

  lemmaClaim(lemma) {
    const { translator, state } = this.begin()
    const hints = hint(lemma, 'By')
    const earlier = this.statements.slice(0, this.statements.indexOf(lemma))
    const given = resolve(hints.filter(name => name !== 'induction'), [...earlier, ...this.opaque], lemma.name)
    this.opaque.filter(d => !given.includes(d)).forEach(d => translator.hide(d))
    const assumptions = earlier.filter(d => given.includes(d)).map(d => translator.value(d.expr, state))
    if (!hints.includes('induction')) {
      return claim(lemma.name, 'z3', translator, assumptions, translator.value(lemma.expr, state))
    }

    // Strong induction on the term. The lemma has the form `map.keys().forall(p)`, where a key is a term or a
    // configuration version. To prove p for one key, we may assume it for the keys of all lower, non-negative terms.
    const e = lemma.expr.kind === 'name' ? this.program.table.get(lemma.expr.id).expr : lemma.expr
    if (e.opcode !== 'forall') unsupported(`induction in ${lemma.name}, which does not start with forall`)
    const [keys, p] = e.args.map(arg => translator.value(arg, state))
    const x = translator.declare('induction.key', keys.shape ?? unsupported(`induction over this set in ${lemma.name}`))
    const termOf = key => (key instanceof RecordValue ? key.get('cterm') : key)
    const isLower = y => and(apply('<=', '0', termOf(y)), apply('<', termOf(y), termOf(x)))
    const hypothesis = keys.every(y => implies(isLower(y), p(y)))
    return claim(lemma.name, 'z3', translator, [...assumptions, keys.has(x), hypothesis], p(x))
  }
}

function resolve(names, candidates, user) {
  return names.map(name => {
    const found = candidates.find(d => d.name === name)
    if (!found) throw new Error(`${user} may not use ${name}`)
    return found
  })
}

function claim(name, solver, translator, assumptions, goal) {
  return { name, solver, text: translator.file([...assumptions, not(goal)]), withoutGoal: translator.file(assumptions) }
}

module.exports = { Proof }
