/**
 * Exhaustively checks small models of bootstrap, replication and voter changes against the real core. Within the
 * printed bounds, it tries every message order, every crash point and every timeout.
 *
 * A state consists of each core's full state and all messages that may still have an effect. The search uses these
 * reductions, none of which loses a behaviour:
 * - Timeouts are transitions, which covers any clock drift, pause or delay (explore/times.ts).
 * - A sent message may be delivered at any later time, repeatedly or never, so loss, duplication and reordering need
 *   no transitions. A crash is a restart from disk. Downtime and crashes around a write are equivalent to undelivered
 *   messages. The search checks that the write is the first effect of its step.
 * - States are explored in order of their number of crashes, and a state that was reached with fewer crashes is not
 *   revisited. Most crashes lead to a known state, because session IDs, random numbers, and the sequence numbers and
 *   signatures of records are normalised (explore/cores.ts).
 * - Messages that can have no further effect are dropped (`isOver` in each model). The search verifies this against
 *   the core.
 * - The result of each pair of state and message is cached. The search checks that a step does not modify shared state.
 *
 * There is no partial-order or symmetry reduction, because the machines' ranks and names differ. Each model's header
 * explains how it represents gossip, heartbeats, the mesh and the datastore.
 */

import { flagsOf, runCommand, UsageError, wholeNumber } from './campaign/flags.ts'
import { messageText } from './engine/trace.ts'
import { bootstrapModel } from './explore/bootstrap.ts'
import { competingLeadersModel } from './explore/competing-leaders.ts'
import { createCores, keysOf } from './explore/cores.ts'
import { growingModel, leavingModel, planModel } from './explore/initial-states.ts'
import type { Model, ModelBounds } from './explore/model.ts'
import { type SearchResult, type SearchStep, search } from './explore/search.ts'

const USAGE = `usage: npm run sim -- explore [--only WORD] [--terms N] [--crashes N] [--states N] [--json]

  --only WORD   only the models whose name contains this word: bootstrap, plan
  --terms N     the highest term (2)
  --crashes N   crashes of all machines together (2)
  --states N    stop a model after this many states (20000000)
  --json        print the result as JSON

exit codes: 0 exhausted without a violation, 1 a rule broke or the bounds were not exhausted, 2 wrong usage`

process.exitCode = await runCommand(USAGE, async (args) => {
  const values = flagsOf(args, {
    only: { type: 'string', default: '' },
    terms: { type: 'string', default: '2' },
    crashes: { type: 'string', default: '2' },
    states: { type: 'string', default: '20000000' },
    json: { type: 'boolean', default: false },
  })
  const terms = wholeNumber('terms', values.terms, 1)
  const states = wholeNumber('states', values.states, 1)
  const bounds: ModelBounds = { terms, crashes: wholeNumber('crashes', values.crashes, 0) }
  const keys = await keysOf(6)
  const models = [
    bootstrapModel(3, 2, bounds),
    bootstrapModel(3, 3, bounds),
    planModel(keys.slice(0, 4), bounds),
    leavingModel(keys.slice(0, 3), bounds),
    growingModel(keys.slice(0, 3), 1, bounds),
    growingModel(keys.slice(0, 3), 2, bounds),
    competingLeadersModel(keys, { ...bounds, crashes: 0 }),
  ].filter(({ name }) => name.includes(values.only))
  if (models.length === 0) throw new UsageError(`no model's name contains ${JSON.stringify(values.only)}`)
  const results = models.map((model) => {
    const outcome = search(model, createCores(model, keys), states)
    if (!values.json) print(model, outcome)
    return { model: model.name, bounds: model.bounds, ...outcome }
  })
  if (values.json) {
    console.log(
      JSON.stringify(results.map(({ found, ...rest }) => ({ ...rest, found: found?.message ?? null }))),
    )
  }
  return results.every(({ exhausted }) => exhausted) ? 0 : 1
})

function print({ name, bounds }: Model, outcome: SearchResult): void {
  const { states, transitions, perCrash, localStates, messages, steps, seconds, exhausted, found } = outcome
  console.log(
    `${name}, terms up to ${bounds.terms}, ${bounds.crashes} crashes: ${states} states, ${transitions} transitions; ${perCrash.join(' + ')} by crashes; ${localStates} states of one machine, ${messages} messages, ${steps} steps of the core; ${seconds.toFixed(1)} s`,
  )
  if (found === null) {
    console.log(exhausted ? '  exhausted, no violation' : '  NOT EXHAUSTED: more states than --states allows')
    return
  }
  console.log(`  rule ${found.rule} broke: ${found.message}. Shortest path:`)
  for (const happening of found.path) console.log(`  ${textOf(happening)}`)
}

function nameOf(machine: number): string {
  return String.fromCharCode(97 + machine)
}

function textOf({ machine, received, move, sent }: SearchStep): string {
  const names = (id: string): string => id.slice(0, 1)
  const event =
    received === null ? move : `hears ${nameOf(received.from)}: ${messageText(received.message, names)}`
  const answers = sent.map(({ to, message }) => `\n       to ${nameOf(to)}: ${messageText(message, names)}`)
  return `${nameOf(machine)}  ${event}${answers.join('')}`
}
