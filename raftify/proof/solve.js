// Runs the SMT solvers. Their limits count solver steps instead of seconds, and their seeds are fixed, so the answers
// do not depend on the speed or the load of the machine.
'use strict'
const { spawnSync } = require('node:child_process')

/** The default limit. The hardest claim needs less than a tenth of it. */
const LIMIT = 1_000_000

const ARGUMENTS = {
  // z3's default tactic has wall-clock timeouts, so we select the plain SMT core. The lower threshold delays deep
  // chains of quantifier instantiations.
  z3: limit => [
    '-in', '-st', `rlimit=${limit}`, 'smt.random_seed=0', 'tactic.default_tactic=(then simplify smt)',
    'smt.qi.eager_threshold=4',
  ],
  cvc5: limit => ['--lang=smt2', '--seed=0', `--rlimit-per=${limit}`],
}

/**
 * Returns the solver's answer ("sat", "unsat" or "unknown") and, for z3, the number of steps that it took. Any other
 * output is an error: z3 skips an assertion that it cannot parse, and still prints an answer.
 */
function solve(solver, text, limit = LIMIT) {
  const options = { input: text, encoding: 'utf8' }
  const { error, status, stdout, stderr } = spawnSync(solver, ARGUMENTS[solver](limit), options)
  if (error) throw new Error(`cannot run ${solver} (scripts/ci/setup.sh proof installs it): ${error.message}`)
  const answer = stdout.match(/^(sat|unsat|unknown)\n(\(:[^()]*\)\n)?$/)?.[1]
  if (status !== 0 || !answer) throw new Error(`${solver} failed: ${stdout}${stderr}`)
  return { answer, steps: Number(stdout.match(/:rlimit-count\s+(\d+)/)?.[1] ?? 0) }
}

module.exports = { solve, LIMIT }
