// Replays runs of the real cores, as recorded by node/test/sim/protocol, against the specification. Every step must be
// an enabled action. Quint's evaluator also checks the statements of the proof on the resulting states, independently
// of our translator.
//
//   node replay.js --first N DIR       the N lowest seeds
//   node replay.js --shortest N DIR    N short runs that together contain every kind of step
//   --mutant FILE                      also a run without R14c (the mutant R14-commit), which must be rejected
'use strict'
const fs = require('node:fs')
const path = require('node:path')
const { parseArgs } = require('node:util')
const { Proof } = require('./claims')
const { Program, Machine } = require('./quint')

// Quint evaluates a statement by enumeration, which gets slow as the messages accumulate. So the facts are checked
// after the rare steps early in a run, and at its end. The lemmas also enumerate sets of nodes, and are checked once.
const RARE_STEPS = ['onCampaign', 'onTakeOver', 'onInstall', 'onCut']
const EARLY_STEPS = 400
const LEMMA_STEP = 150
const fitsLemmas = run => run.nodes.length <= 4 && run.steps.length > LEMMA_STEP

const program = Program.load('proof', 'replay')
const proof = new Proof(program)
const actions = new Map(program.declarations('replay').filter(d => d.qualifier === 'action').map(d => [d.name, d]))

function fail(message) {
  console.error(`FAIL ${message}`)
  process.exitCode = 1
}

function readRun(file) {
  return { name: path.basename(file, '.json'), ...JSON.parse(fs.readFileSync(file, 'utf8')) }
}

/**
 * Replays a run with a rule disabled, and calls afterStep(machine, index) after each step. It returns the machine and
 * the index of the first step that the specification rejects, or -1.
 */
function replay(run, rule, afterStep = () => {}) {
  const machine = new Machine(program, [[program.declaration('baton', 'NODES'), run.nodes]])
  if (!machine.perform(proof.init, run.voters[0], run.voters, { tag: rule })) throw new Error('init is not enabled')
  const rejected = run.steps.findIndex(([action, ...args], index) => {
    try {
      if (!machine.perform(actions.get(action), ...args)) return true
      afterStep(machine, index)
      return false
    } catch (cause) {
      throw new Error(`${describeStep(run, index)}: ${cause.message}`, { cause })
    }
  })
  return { machine, rejected }
}

function describeStep(run, index) {
  return `run ${run.name}, step ${index} ${JSON.stringify(run.steps[index])}`
}

/** Replays a run of correct code. */
function checkRun(run) {
  const confirm = (machine, statements) => {
    const violated = statements.find(statement => !machine.holds(statement))
    if (violated) throw new Error(`run ${run.name} violates ${violated.name}`)
  }
  const { machine, rejected } = replay(run, 'NoRule', (current, index) => {
    if (index < EARLY_STEPS && RARE_STEPS.includes(run.steps[index][0])) confirm(current, proof.facts)
    if (index === LEMMA_STEP && fitsLemmas(run)) confirm(current, proof.lemmas)
  })
  if (rejected >= 0) return fail(`the specification rejects ${describeStep(run, rejected)}`)
  confirm(machine, [...proof.facts, proof.safe])
  console.log(`seed ${run.name} follows the specification: ${run.nodes.length} nodes, ${run.steps.length} steps`)
}

/** The rejected step must be the faulty one: the specification accepts it as soon as R14c is disabled there too. */
function checkMutant(run) {
  const { rejected } = replay(run, 'NoRule')
  if (rejected < 0) return fail(`the specification accepts the mutant's run ${run.name}`)
  if (replay({ ...run, steps: run.steps.slice(0, rejected + 1) }, 'R14c').rejected >= 0) {
    return fail(`${describeStep(run, rejected)} is rejected, but not because of R14c`)
  }
  console.log(`the mutant is rejected at ${describeStep(run, rejected)}`)
}

/** What the selected runs must contain between them. */
const FEATURES = new Map([
  ...[...actions.keys()].map(name => [name, run => run.steps.some(([action]) => action === name)]),
  ['a change of the voters', run => run.steps.some(([action, , , voters]) =>
    action === 'onInstall' && voters.length !== run.voters.length)],
  ['a state that is small enough for the lemmas', fitsLemmas],
])

/** Runs are selected by their content, because any change to the cores or the simulator changes what a seed does. */
function shortest(runs, count) {
  const byLength = [...runs].sort((a, b) => a.steps.length - b.steps.length)
  const needed = [...FEATURES.values()].flatMap(has => byLength.find(has) ?? [])
  return [...new Set([...needed, ...byLength])].slice(0, count)
}

const { values: options, positionals: [directory] } = parseArgs({
  options: { first: { type: 'string' }, shortest: { type: 'string' }, mutant: { type: 'string' } },
  allowPositionals: true,
})
const count = Number(options.first ?? options.shortest)
if (!directory || !(count > 0)) throw new Error('usage: node replay.js --first N | --shortest N [--mutant FILE] DIR')

const recorded = fs.readdirSync(directory).map(file => readRun(path.join(directory, file)))
  .sort((a, b) => Number(a.name) - Number(b.name))
const runs = options.first ? recorded.slice(0, count) : shortest(recorded, count)
if (runs.length < count) fail(`${directory} contains only ${runs.length} runs`)
for (const [feature, has] of FEATURES) {
  if (!runs.some(has)) fail(`no run contains ${feature}; record more seeds`)
}
runs.forEach(checkRun)
if (options.mutant) checkMutant(readRun(options.mutant))
