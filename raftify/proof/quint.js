// Runs Quint's parser, type checker and TypeScript evaluator in this process. The `quint` command would type-check the
// specification again for every run, and is too slow for recordings of a thousand steps. This is the only file that
// calls Quint's internal modules, which is why package.json pins an exact version.
'use strict'
const path = require('node:path')

const internal = name => require(`@informalsystems/quint/dist/src/${name}`)
const { newIdGenerator } = internal('idGenerator')
const { parse } = internal('parsing/quintParserFrontend')
const { fileSourceResolver } = internal('parsing/sourceResolver')
const { analyzeModules } = internal('quintAnalyzer')
const { newRng } = internal('rng')
const builtins = internal('runtime/impl/builtins')
const { buildDef } = internal('runtime/impl/builder')
const { Evaluator } = internal('runtime/impl/evaluator')
const { rv } = internal('runtime/impl/runtimeValue')
const { noExecutionListener } = internal('runtime/trace')
const { right } = require('@sweet-monads/either')

// Quint's `union` normalizes every member of its result again, although the members of a set are already normalized.
// Each action adds a message to a large set, so this step would dominate a replay. It is the only operator we replace.
const QuintSet = rv.mkSet([]).constructor
const { builtinLambda } = builtins
const union = (_, [a, b]) => right(new QuintSet(a.toSet().union(b.toSet())))
builtins.builtinLambda = name => (name === 'union' ? union : builtinLambda(name))

/** Type-checked Quint modules. */
class Program {
  /** Checks the given source text, whose imports are relative to this directory. */
  constructor(source) {
    const location = fileSourceResolver().lookupPath(__dirname, 'main.qnt')
    const { modules, table, sourceMap, errors } = parse(newIdGenerator(), 'main.qnt', location, source)
    const problems = errors.length > 0 ? errors : analyzeModules(table, modules)[0]
    if (problems.length > 0) {
      const describe = ({ reference, message }) => {
        const at = sourceMap.get(reference)
        return at ? `${path.basename(at.source)}:${at.start.line + 1}: ${message}` : message
      }
      throw new Error(problems.map(describe).join('\n'))
    }
    this.modules = modules
    /** Maps the id of each use of a name to its declaration. Built-in operators have no entry. */
    this.table = table
  }

  /** Checks the named modules of this directory. */
  static load(...names) {
    return new Program(`module main { ${names.map(name => `import ${name} from "./${name}"`).join('\n')} }`)
  }

  module(name) {
    const found = this.modules.find(m => m.name === name)
    if (!found) throw new Error(`there is no module ${name}`)
    return found
  }

  /** Returns the declarations of a module in source order. Quint sorts them by their dependencies. */
  declarations(module) {
    return [...this.module(module).declarations].sort((a, b) => Number(a.id - b.id))
  }

  declaration(module, name) {
    const found = this.module(module).declarations.find(d => d.name === name)
    if (!found) throw new Error(`module ${module} does not declare ${name}`)
    return found
  }
}

/** Converts JSON to a Quint value. An array becomes a set, an object a record, and {tag: "A"} the variant A. */
function toValue(json) {
  if (typeof json === 'string') return rv.mkStr(json)
  if (typeof json === 'number') return rv.mkInt(BigInt(json))
  if (Array.isArray(json)) return rv.mkSet(json.map(toValue))
  if (json.tag) return rv.mkVariant(json.tag, rv.mkTuple([]))
  return rv.mkRecord(Object.entries(json).map(([field, value]) => [field, toValue(value)]))
}

/** Evaluates the definitions of a Program. The program must have at most one state variable. */
class Machine {
  /** `constants` is a list of [declaration, JSON value]. */
  constructor(program, constants = []) {
    this.evaluator = new Evaluator(program.table, noExecutionListener, newRng(1n))
    for (const [{ id, name }, json] of constants) {
      this.evaluator.builder.registerForConst(id, name).value = right(toValue(json))
    }
  }

  /** Evaluates a Boolean definition. A runtime error, such as a missing key, is thrown. */
  holds(definition, ...args) {
    const { builder, ctx } = this.evaluator
    const arity = definition.expr.params?.length ?? 0
    if (args.length !== arity) throw new Error(`${definition.name} takes ${arity} arguments, not ${args.length}`)
    let result = buildDef(builder, definition)(ctx)
    if (arity > 0) result = result.chain(lambda => lambda.toArrow()(ctx, args.map(toValue)))
    if (result.isLeft()) throw new Error(`${definition.name}: ${result.value.message}`)
    return result.value.toBool()
  }

  /** Performs an action or a run, and returns false if it is not enabled. */
  perform(definition, ...args) {
    const enabled = this.holds(definition, ...args)
    if (enabled) this.evaluator.shift()
    return enabled
  }

  /** Returns the values that the state variable has had so far. */
  history() {
    return this.evaluator.trace.get().map(variables => variables.toOrderedMap().first())
  }

  /** Sets the state variable to an element of any machine's history. */
  restore(variable, state) {
    const { builder } = this.evaluator
    builder.getVar(variable).value = right(state)
    builder.varStorage.clearCaches()
  }
}

module.exports = { Program, Machine }
