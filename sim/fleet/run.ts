/** Runs seeds of the fleet simulation, and exits with 1 at the first violation. sim/README.md lists the flags. */
import { parseArgs } from 'node:util'
import * as z from 'zod'
import { Scenario } from './scenario.ts'

const text = { type: 'string' } as const
const count = z.coerce.number().int().min(1)
const { seed, seeds } = z
  .object({ seed: count.optional(), seeds: count.default(300) })
  .parse(parseArgs({ options: { seed: text, seeds: text } }).values)

const counts = new Map<string, number>()
for (let next = seed ?? 1; next <= (seed ?? seeds); next++) {
  const scenario = new Scenario(next)
  const violation = await scenario.run()
  if (seed !== undefined) console.log(scenario.trace.join('\n'))
  for (const event of scenario.events) counts.set(event, (counts.get(event) ?? 0) + 1)
  if (violation === null) continue
  console.log(`seed ${next}: ${violation}`)
  process.exit(1)
}
console.log('No rule was violated. Seeds by event:', Object.fromEntries(counts))
