/** Runs seeds of the volume failover simulation, and exits with 1 at the first violation. sim/README.md lists the flags. */
import { parseArgs } from 'node:util'
import * as z from 'zod'
import { MIXED_FAULTS, runMixedFaults } from './mixed-faults.ts'
import { runSingleFaults, SINGLE_FAULTS } from './single-faults.ts'

const text = { type: 'string' } as const
const count = z.coerce.number().int().min(1)
const { seed, seeds, from, faults } = z
  .object({
    seed: count.optional(),
    seeds: count.default(300),
    from: count.default(1),
    faults: z
      .string()
      .transform((list) => list.split(','))
      .pipe(z.array(z.enum([...SINGLE_FAULTS, ...MIXED_FAULTS])))
      .optional(),
  })
  .parse(parseArgs({ options: { seed: text, seeds: text, from: text, faults: text } }).values)

// Kubernetes lists build a schema for each request, and compiling those would take most of the time.
z.config({ jitless: true })

const single = SINGLE_FAULTS.filter((fault) => faults?.includes(fault))
const mixed = MIXED_FAULTS.filter((fault) => faults?.includes(fault))

function runSeed(next: number) {
  if (faults === undefined) return next % 5 === 0 ? runSingleFaults(next) : runMixedFaults(next)
  return single.length > 0 ? runSingleFaults(next, single) : runMixedFaults(next, mixed)
}

const counts = new Map<string, number>()
for (let next = seed ?? from; next <= (seed ?? from + seeds - 1); next++) {
  const site = await runSeed(next)
  if (seed !== undefined) console.log(site.trace.join('\n'))
  for (const event of site.events) counts.set(event, (counts.get(event) ?? 0) + 1)
  if (site.violation === null) continue
  console.log(`seed ${next} after ${Math.round(site.now)} ms: ${site.violation}`)
  process.exit(1)
}
console.log('No rule was violated. Seeds by event:', Object.fromEntries(counts))
