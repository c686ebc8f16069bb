/**
 * `npm run sim -- explore`: small models of founding, of the plan and of its voters, over the real core, to
 * exhaustion. Within the bounds that are printed, messages come in every order, machines crash at every
 * point, and each time comes at every moment.
 *
 * A state is the whole state of each core, and all messages that may still matter. These are the reductions,
 * and why each loses nothing:
 * - Times are moves: where a deadline may come, a move lets it come. So any drift, pause or delay is there
 *   (explore/times.ts).
 * - What was sent may be delivered at any later moment, in any order, again and again, or never: loss,
 *   duplication and reordering need no moves. A crash is a start from the disk. Time off, and a crash between
 *   write and send, equal messages that are not delivered; a crash before the write equals one that did not
 *   arrive. That the write is the first effect of its step is checked.
 * - Crashes come in layers: first all states without a crash, then what one crash makes of each, and so on. A
 *   state that was reached with fewer crashes is not looked at again, because more may follow from it. Most
 *   crashes lead to a known state, because what tells one run from the next is taken out: name, random
 *   numbers, and the numbers and signatures of records (explore/cores.ts).
 * - Messages that can change nothing any more are taken out (`isOver` of each model). The core is asked about
 *   each: one that still changes something is an error.
 * - The core is asked once what one state does with one message. That a step leaves alone what it was not
 *   given is checked.
 * - Deliveries to different machines are not reordered away, and machines are not taken for each other,
 *   because their ranks and names differ.
 *
 * Each model's head says what stands for gossip, heartbeats, mesh and datastore.
 */

import { flagsOf, runCommand, UsageError, wholeNumber } from './campaign/flags.ts'
import { messageText } from './engine/trace.ts'
import { bootstrapModel } from './explore/bootstrap.ts'
import { rivalsModel } from './explore/competing-leaders.ts'
import { castOf, createCores } from './explore/cores.ts'
import { growingModel, leavingModel, planModel } from './explore/initial-states.ts'
import type { Model, ModelBounds } from './explore/model.ts'
import { type SearchResult, type SearchStep, search } from './explore/search.ts'

const USAGE = `usage: npm run sim -- explore [--only WORD] [--terms N] [--crashes N] [--states N] [--json]

  --only WORD   only the models whose name holds this word: founding, plan
  --terms N     no term above (2)
  --crashes N   crashes of all machines together (2)
  --states N    give up a model at so many states (20000000)
  --json        one document on stdout

exit codes: 0 all was seen and nothing broke, 1 a rule broke or the bounds were not exhausted, 2 wrong usage`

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
  const cast = await castOf(6)
  const models = [
    bootstrapModel(3, 2, bounds),
    bootstrapModel(3, 3, bounds),
    planModel(cast.slice(0, 4), bounds),
    leavingModel(cast.slice(0, 3), bounds),
    growingModel(cast.slice(0, 3), 1, bounds),
    growingModel(cast.slice(0, 3), 2, bounds),
    rivalsModel(cast, { ...bounds, crashes: 0 }),
  ].filter(({ name }) => name.includes(values.only))
  if (models.length === 0) throw new UsageError(`no model's name holds ${JSON.stringify(values.only)}`)
  const results = models.map((model) => {
    const outcome = search(model, createCores(model, cast), states)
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
  const { states, transitions, perCrash, localStates, letters, steps, seconds, exhausted, found } = outcome
  console.log(
    `${name}, terms up to ${bounds.terms}, ${bounds.crashes} crashes: ${states} states, ${transitions} transitions; ${perCrash.join(' + ')} by crashes; ${localStates} states of one machine, ${letters} letters, ${steps} steps of the core; ${seconds.toFixed(1)} s`,
  )
  if (found === null) {
    console.log(exhausted ? '  exhausted, no violation' : '  NOT EXHAUSTED: more states than --states allows')
    return
  }
  console.log(`  rule ${found.rule} broke: ${found.message}. The shortest way there:`)
  for (const happening of found.path) console.log(`  ${textOf(happening)}`)
}

function nameOf(machine: number): string {
  return String.fromCharCode(97 + machine)
}

function textOf({ machine, heard, move, said }: SearchStep): string {
  const names = (id: string): string => id.slice(0, 1)
  const event = heard === null ? move : `hears ${nameOf(heard.from)}: ${messageText(heard.message, names)}`
  const answers = said.map(({ to, message }) => `\n       to ${nameOf(to)}: ${messageText(message, names)}`)
  return `${nameOf(machine)}  ${event}${answers.join('')}`
}
