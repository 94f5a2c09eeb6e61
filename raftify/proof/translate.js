// Translates type-checked Quint expressions to SMT-LIB. The proof trusts this file and claims.js.
//
// The translator evaluates an expression symbolically. The result is one of these values:
//
//   string       an SMT term of sort Bool, Int, Node, or Nodes (a subset of the constant NODES)
//   RecordValue  one value per field
//   SetValue     a membership predicate
//   MapValue     a set of keys and a lookup function
//   ListValue    a length and a lookup function
//   function     a Quint operator
//
// The sort Node stands for the elements of NODES and is uninterpreted, so nothing bounds their number. An SMT sort is
// never empty, so the claims assume at least one node. Anything that is not listed in this file throws an Unsupported
// error.
//
// Where Quint reports a runtime error (a missing key, an index out of range), the translation yields some value
// instead. A proved statement therefore never evaluates to false in Quint, but it could fail to evaluate.
'use strict'

class Unsupported extends Error {}

function unsupported(what) {
  throw new Unsupported(`unsupported: ${what}`)
}

// ---- SMT terms

function term(value) {
  return typeof value === 'string' ? value : unsupported('a composite value in place of a single term')
}

const apply = (f, ...args) => (args.length > 0 ? `(${f} ${args.map(term).join(' ')})` : f)
const and = (...args) => (args.length === 1 ? term(args[0]) : args.length > 0 ? apply('and', ...args) : 'true')
const or = (...args) => (args.length === 1 ? term(args[0]) : args.length > 0 ? apply('or', ...args) : 'false')
const not = a => apply('not', a)
const implies = (a, b) => apply('=>', a, b)

// ---- Values

class RecordValue {
  /** Sorts the fields by name, so that records of the same type flatten in the same order. */
  constructor(entries) {
    this.fields = new Map([...new Map(entries)].sort(([a], [b]) => (a < b ? -1 : 1)))
  }
  get(name) {
    return this.fields.get(name) ?? unsupported(`a record without the field ${name}`)
  }
  with(name, value) {
    return new RecordValue([...this.fields, [name, value]])
  }
  map(f) {
    return new RecordValue([...this.fields].map(([name, value]) => [name, f(value, name)]))
  }
}

class SetValue {
  /**
   * `has(x)` is the formula "x is a member", and `every(p)` is the formula "p holds for all members". `shape` is the
   * shape of a member, if it is known.
   */
  constructor(has, every, shape) {
    Object.assign(this, { has, every, shape })
  }
  /** The set of all values of a shape that satisfy a predicate. */
  static where(shape, has) {
    return new SetValue(has, p => forall(shape, x => implies(has(x), p(x))), shape)
  }
  static of(...members) {
    return new SetValue(x => or(...members.map(m => equal(x, m))), p => and(...members.map(m => p(m))))
  }
  union(other) {
    return new SetValue(x => or(this.has(x), other.has(x)), p => and(this.every(p), other.every(p)))
  }
  filter(keep) {
    return new SetValue(x => and(this.has(x), keep(x)), p => this.every(x => implies(keep(x), p(x))))
  }
}

class MapValue {
  constructor(keys, get) {
    Object.assign(this, { keys, get })
  }
  /** Returns the lookup function after `key` is set to `value`. */
  updated(key, value) {
    return k => update(equal(k, key), value, this.get(key), this.get(k))
  }
}

class ListValue {
  constructor(length, at) {
    Object.assign(this, { length, at })
  }
}

const ALL_NODES = SetValue.where('Node', () => 'true')

/** The terms of a term or a record, in a fixed order. It also lists the sorts of a shape. */
const flatten = value => (value instanceof RecordValue ? [...value.fields.values()].flatMap(flatten) : [term(value)])

let boundVariables = 0

/** Bound variables are named ?1, ?2 and so on. No Quint name contains a question mark. */
function forall(shape, body) {
  const bindings = []
  const bind = sort => {
    if (sort instanceof RecordValue) return sort.map(bind)
    bindings.push(`(?${++boundVariables} ${term(sort)})`)
    return `?${boundVariables}`
  }
  const x = bind(shape)
  return `(forall (${bindings.join(' ')}) ${term(body(x))})`
}

/** Renumbers the bound variables in order of appearance, so that two translations of a formula are the same text. */
function normalize(formula) {
  const names = new Map()
  return term(formula).replace(/\?\d+/g, name => {
    if (!names.has(name)) names.set(name, `?${names.size + 1}`)
    return names.get(name)
  })
}

function equal(a, b) {
  if (a instanceof RecordValue) return and(...[...a.fields].map(([name, value]) => equal(value, b.get(name))))
  if (a instanceof ListValue) {
    const sameAt = i => implies(and(apply('<=', '0', i), apply('<', i, a.length)), equal(a.at(i), b.at(i)))
    return and(equal(a.length, b.length), forall('Int', sameAt))
  }
  return apply('=', a, b)
}

function ite(condition, a, b) {
  if (a instanceof RecordValue) return a.map((value, name) => ite(condition, value, b.get(name)))
  if (a instanceof ListValue) {
    return new ListValue(ite(condition, a.length, b.length), i => ite(condition, a.at(i), b.at(i)))
  }
  return term(a) === term(b) ? a : apply('ite', condition, a, b)
}

/**
 * Returns ite(sameKey, value, current), given that `sameKey` implies that `current` equals `old`. A field that `value`
 * copies from `old` then needs no case distinction, which keeps the formulas small.
 */
function update(sameKey, value, old, current) {
  if (value instanceof RecordValue) {
    return value.map((field, name) => update(sameKey, field, old.get(name), current.get(name)))
  }
  return value === old ? current : ite(sameKey, value, current)
}

// ---- Built-in operators

/** Views a term of sort Nodes as a set. */
const asSet = set => (set instanceof SetValue ? set : SetValue.where('Node', n => apply('member', n, set)))
const smt = f => (...args) => apply(f, ...args)

const OPERATORS = new Map(Object.entries({
  and, or, not, implies, ite,
  eq: equal,
  neq: (a, b) => not(equal(a, b)),
  ilt: smt('<'), ilte: smt('<='), igt: smt('>'), igte: smt('>='), iadd: smt('+'), isub: smt('-'), imul: smt('*'),

  Set: SetValue.of,
  contains: (set, x) => asSet(set).has(x),
  union: (a, b) => asSet(a).union(asSet(b)),
  filter: (set, p) => asSet(set).filter(p),
  forall: (set, p) => asSet(set).every(p),
  exists: (set, p) => not(asSet(set).every(x => not(p(x)))),
  powerset: set => (set === ALL_NODES ? SetValue.where('Nodes', () => 'true') : unsupported('this powerset')),

  mapBy: (set, f) => new MapValue(asSet(set), f),
  keys: map => map.keys,
  get: (map, key) => map.get(key),
  set: (map, key, value) => new MapValue(map.keys, map.updated(key, value)),
  put: (map, key, value) => new MapValue(map.keys.union(SetValue.of(key)), map.updated(key, value)),

  List: (...items) => (items.length === 0 ? new ListValue('0', () => '0') : unsupported('a non-empty list literal')),
  length: list => list.length,
  nth: (list, i) => list.at(i),
  append: (list, x) => new ListValue(apply('+', list.length, '1'), i => ite(equal(i, list.length), x, list.at(i))),
  slice: (list, from, to) => (from === '0' ? new ListValue(to, list.at) : unsupported('a slice not from 0')),
}))

/** With the theory of finite sets, which only cvc5 offers, terms of sort Nodes support these operators too. */
const FINITE_SET_OPERATORS = new Map([...OPERATORS, ...Object.entries({
  size: smt('set.card'), subseteq: smt('set.subset'), exclude: smt('set.minus'), union: smt('set.union'),
})])

const PRELUDE = ['(set-logic ALL)', '(declare-sort Node 0)']
const UNINTERPRETED_SETS = ['(declare-sort Nodes 0)', '(declare-fun member (Node Nodes) Bool)']
const FINITE_SETS = [
  '(define-sort Nodes () (Set Node))',
  '(define-fun member ((n Node) (s Nodes)) Bool (set.member n s))',
]

// ---- Expressions

/** Translates the formulas of one SMT-LIB file. */
class Translator {
  constructor(program, { finiteSets = false } = {}) {
    this.table = program.table
    this.operators = finiteSets ? FINITE_SET_OPERATORS : OPERATORS
    this.lines = [...PRELUDE, ...(finiteSets ? FINITE_SETS : UNINTERPRETED_SETS)]
    this.hidden = new Map()
    this.tags = []
  }

  /**
   * Returns the shape of a Quint type: the name of a sort, a RecordValue of shapes, {set}, {list} or {key, value}.
   * A sum type becomes Int.
   */
  shape(type) {
    switch (type?.kind) {
      case 'int':
        return 'Int'
      case 'const': {
        const alias = this.table.get(type.id)
        return alias.name === 'Node' && alias.type?.kind === 'str' ? 'Node' : this.shape(alias.type)
      }
      case 'sum': {
        const isUnit = t => t.kind === 'tup' && !t.fields.fields?.length
        return type.fields.fields.every(f => isUnit(f.fieldType)) ? 'Int' : unsupported('a variant with a value')
      }
      case 'rec':
        if (type.fields.other.kind !== 'empty') unsupported('an open record type')
        return new RecordValue(type.fields.fields.map(f => [f.fieldName, this.shape(f.fieldType)]))
      case 'set': {
        const member = this.shape(type.elem)
        return member === 'Node' ? 'Nodes' : { set: member }
      }
      case 'list':
        return this.shape(type.elem) === 'Int' ? { list: 'Int' } : unsupported('a list of anything but integers')
      case 'fun':
        return { key: this.shape(type.arg), value: this.shape(type.res) }
      default:
        return unsupported(type ? `the type ${type.kind}` : 'a declaration without a type')
    }
  }

  /** Declares an arbitrary value of a shape. The name needs a prefix such as "arg." to avoid SMT keywords. */
  declare(name, shape) {
    return this.declareFamily(name, shape, [])([])
  }

  /** Declares one arbitrary value for each tuple of the given sorts, and returns the function from tuples to values. */
  declareFamily(name, shape, sorts) {
    if (typeof shape === 'string') {
      this.lines.push(`(declare-fun ${name} (${sorts.join(' ')}) ${shape})`)
      return args => apply(name, ...args)
    }
    if (shape instanceof RecordValue) {
      const fields = shape.map((field, label) => this.declareFamily(`${name}.${label}`, field, sorts))
      return args => fields.map(field => field(args))
    }
    // `indexed` declares a family that takes one more value as its argument.
    const indexed = (suffix, index, result) => {
      const family = this.declareFamily(`${name}!${suffix}`, result, [...sorts, ...flatten(index)])
      return args => x => family([...args, ...flatten(x)])
    }
    if (shape.list) {
      const length = this.declareFamily(`${name}!length`, 'Int', sorts)
      const at = indexed('at', 'Int', shape.list)
      return args => new ListValue(length(args), at(args))
    }
    const member = shape.set ?? shape.key
    const has = indexed('has', member, 'Bool')
    if (shape.set) return args => SetValue.where(member, has(args))
    const get = indexed('get', member, shape.value)
    return args => new MapValue(SetValue.where(member, has(args)), get(args))
  }

  /**
   * Replaces a Boolean operator with an uninterpreted predicate of its arguments. If the operator reads the state, this
   * is sound only in a file whose formulas all refer to the same state.
   */
  hide(definition) {
    if (definition.typeAnnotation?.res?.kind !== 'bool') unsupported(`hiding ${definition.name}, which is not Boolean`)
    const sorts = definition.expr.params.flatMap(p => flatten(this.shape(p.typeAnnotation)))
    const predicate = this.declareFamily(`def.${definition.name}`, 'Bool', sorts)
    this.hidden.set(definition.id, (...args) => predicate(args.flatMap(flatten)))
  }

  /** Returns the integer that represents a variant. */
  tag(label) {
    if (!this.tags.includes(label)) this.tags.push(label)
    return String(this.tags.indexOf(label))
  }

  /** Translates an expression in a state. `scope` maps the ids of parameters and local definitions to their values. */
  value(e, state, scope = new Map()) {
    switch (e.kind) {
      case 'bool':
        return String(e.value)
      case 'int':
        return e.value < 0 ? `(- ${-e.value})` : String(e.value)
      case 'name':
        return this.lookUp(e, state, scope)
      case 'let':
        return this.value(e.expr, state, this.bindLocal(e.opdef, state, scope))
      case 'lambda':
        return (...args) => this.value(e.expr, state, bindParameters(e, args, scope))
      case 'app':
        return this.application(e, state, scope)
      default:
        return unsupported(`a ${e.kind} literal`)
    }
  }

  bindLocal(definition, state, scope) {
    if (!['val', 'pureval', 'def', 'puredef'].includes(definition.qualifier)) {
      unsupported(`a local ${definition.qualifier}`)
    }
    return new Map(scope).set(definition.id, this.value(definition.expr, state, scope))
  }

  /** Resolves a name with Quint's own table, so that shadowing works as it does in Quint. */
  lookUp(e, state, scope) {
    const declaration = this.table.get(e.id) ?? unsupported(`the built-in name ${e.name}`)
    if (declaration.importedFrom?.kind === 'instance') unsupported('a module instance')
    const known = scope.get(declaration.id) ?? this.hidden.get(declaration.id)
    if (known) return known
    if (declaration.kind === 'def') return this.value(declaration.expr, state)
    if (declaration.kind === 'var' && declaration.id === state?.variable.id) return state.value
    if (declaration.kind === 'const' && declaration.name === 'NODES' &&
      this.shape(declaration.typeAnnotation) === 'Nodes') return ALL_NODES
    return unsupported(`the ${declaration.kind} ${declaration.name}`)
  }

  application(e, state, scope) {
    const value = arg => this.value(arg, state, scope)
    if (this.table.has(e.id)) return this.lookUp(e, state, scope)(...e.args.map(value))

    // The arguments of these operators include labels or pairs, which are not values.
    const label = arg => (arg.kind === 'str' ? arg.value : unsupported('a computed label'))
    const tuple = arg => (arg.opcode === 'Tup' ? arg.args : unsupported(`this argument of ${e.opcode}`))
    const [first, second, third] = e.args
    switch (e.opcode) {
      case 'Rec':
        return new RecordValue(e.args.flatMap((arg, i) => (i % 2 === 0 ? [[label(arg), value(e.args[i + 1])]] : [])))
      case 'field':
        return value(first).get(label(second))
      case 'with':
        return value(first).with(label(second), value(third))
      case 'variant':
        return tuple(second).length === 0 ? this.tag(label(first)) : unsupported('a variant with a value')
      case 'Map': {
        if (e.args.length !== 1) unsupported('a map literal without exactly one entry')
        const [key, entry] = tuple(first).map(value)
        return new MapValue(SetValue.of(key), () => entry)
      }
    }
    const operator = this.operators.get(e.opcode) ?? unsupported(`the operator ${e.opcode}`)
    return operator(...e.args.map(value))
  }

  /**
   * Translates an action to its condition and its next state. The action must be a conjunction (`all`) of conditions
   * and exactly one assignment. An assignment anywhere else reaches `application`, which rejects it.
   */
  action(definition, args, state) {
    const conditions = []
    const assigned = []
    const visit = (e, scope) => {
      if (e.kind === 'let') {
        visit(e.expr, this.bindLocal(e.opdef, state, scope))
      } else if (e.opcode === 'actionAll') {
        e.args.forEach(arg => visit(arg, scope))
      } else if (e.opcode === 'assign' && this.table.get(e.args[0].id).id === state.variable.id) {
        assigned.push(this.value(e.args[1], state, scope))
      } else {
        conditions.push(this.value(e, state, scope))
      }
    }
    const body = definition.expr
    if (body.kind === 'lambda') visit(body.expr, bindParameters(body, args, new Map()))
    else visit(body, new Map())
    if (assigned.length !== 1) unsupported(`${assigned.length} assignments in ${definition.name}`)
    return { condition: and(...conditions), next: { ...state, value: assigned[0] } }
  }

  /** Returns an SMT-LIB file that is unsatisfiable if the formulas contradict each other. */
  file(formulas) {
    return [...this.lines, ...formulas.map(f => `(assert ${normalize(f)})`), '(check-sat)', ''].join('\n')
  }
}

function bindParameters(lambda, args, scope) {
  if (lambda.params.length !== args.length) unsupported('an operator call with the wrong number of arguments')
  return new Map([...scope, ...lambda.params.map((parameter, i) => [parameter.id, args[i]])])
}

module.exports = { Translator, RecordValue, Unsupported, unsupported, apply, and, implies, not, normalize }
