// Proves the specification safe, and checks that the proof can fail.
//
//   node prove.js DIR    also writes the claims to DIR, as SMT-LIB files for any solver
'use strict'
const fs = require('node:fs')
const path = require('node:path')
const { Proof } = require('./claims')
const { Program, Machine } = require('./quint')
const { solve, LIMIT } = require('./solve')

function fail(message) {
  console.error(`FAIL ${message}`)
  process.exitCode = 1
}

/** Every claim must be proved, and none may follow from a contradiction among its assumptions. */
function proveClaims(proof, directory) {
  const claims = proof.claims()
  const withoutGoal = { sat: 0, unknown: 0, unsat: 0 }
  let proved = 0
  let mostSteps = 0
  fs.mkdirSync(directory, { recursive: true })
  for (const claim of claims) {
    const file = path.join(directory, `${claim.name}.smt2`)
    fs.writeFileSync(file, claim.text)
    const { answer, steps } = solve(claim.solver, claim.text)
    if (answer !== 'unsat') {
      fail(`${claim.name} is not proved: ${claim.solver} answers "${answer}" for ${file}`)
      continue
    }
    proved++
    mostSteps = Math.max(mostSteps, steps)
    // If the proof had used a contradiction, the solver would find it again with a similar effort.
    const check = solve(claim.solver, claim.withoutGoal, Math.max(2 * steps, 50_000))
    withoutGoal[check.answer]++
    if (check.answer === 'unsat') fail(`the assumptions of ${claim.name} contradict each other`)
  }
  console.log(`${proved} of ${claims.length} claims proved; the hardest took ${mostSteps} of ${LIMIT} solver steps`)
  console.log(`without their goals: ${withoutGoal.sat} sat, ${withoutGoal.unknown} unknown, ${withoutGoal.unsat} unsat`)
}

/** Runs a test of schedules.qnt, and returns the states that it passes through. */
function runSchedule(program, name) {
  const machine = new Machine(program)
  if (!machine.perform(program.declaration('schedules', name))) throw new Error(`${name} failed`)
  return machine.history()
}

/**
 * Without a rule, its schedule must break a guarantee and the proof must fail.
 *
 * A solver that gives up shows nothing by itself. So Quint's evaluator finds the first state of the schedule that
 * violates a fact. The step to that state is a counterexample to one of the fact's claims, and the solver must not
 * prove all of them.
 */
function checkRule(program, proof, rule) {
  runSchedule(program, `with${rule}Test`)
  const states = runSchedule(program, `without${rule}Test`)

  const machine = new Machine(program, [[program.declaration('baton', 'NODES'), ['a', 'b', 'c', 'd']]])
  const violated = (state, statements) => {
    machine.restore(proof.variable, state)
    return statements.find(statement => !machine.holds(statement))
  }
  if (!violated(states.at(-1), [proof.safe])) return fail(`without ${rule}, the schedule ends in a safe state`)
  let fact
  for (const state of states) fact ??= violated(state, proof.facts)
  if (!fact) return fail(`without ${rule}, the schedule is unsafe but satisfies all facts`)

  const open = proof.factClaims(fact, rule).find(claim => solve(claim.solver, claim.text).answer !== 'unsat')
  if (!open) return fail(`without ${rule}, the schedule violates ${fact.name}, but the solver proves it`)
  console.log(`without ${rule}: the schedule breaks a guarantee, and ${open.name} is not proved`)
}

const [directory] = process.argv.slice(2)
if (!directory) throw new Error('usage: node prove.js DIR')
const program = Program.load('proof', 'schedules')
const proof = new Proof(program)
proveClaims(proof, directory)
for (const { name } of program.declarations('schedules')) {
  if (/^(?!with).*Test$/.test(name)) runSchedule(program, name) // checkRule runs the others
}
for (const { fieldName: rule } of program.declaration('baton', 'Rule').type.fields.fields) {
  if (rule !== 'NoRule') checkRule(program, proof, rule)
}
