/** Runs seeds of the volume simulation, and exits with 1 at the first violation. sim/README.md lists the flags. */
import { parseArgs } from 'node:util'
import * as z from 'zod'
import { RewindScenario } from './rewind-scenario.ts'
import { FAULTS, Scenario } from './scenario.ts'
import { SetScenario } from './set-scenario.ts'

const text = { type: 'string' } as const
const count = z.coerce.number().int().min(1)
const { seed, seeds, faults } = z
  .object({
    seed: count.optional(),
    seeds: count.default(300),
    faults: z
      .string()
      .transform((list) => list.split(','))
      .pipe(z.array(z.enum([...FAULTS, 'rewind', 'set', 'stuck-swap'])))
      .optional(),
  })
  .parse(parseArgs({ options: { seed: text, seeds: text, faults: text } }).values)

// Kubernetes lists build a schema for each request, and compiling those would take most of the time.
z.config({ jitless: true })

function scenariosOf(next: number): (Scenario | RewindScenario | SetScenario)[] {
  if (faults === undefined) return [new Scenario(next), new RewindScenario(next), new SetScenario(next)]
  if (faults.includes('set')) return [new SetScenario(next, faults)]
  const others = faults.filter((fault) => fault !== 'rewind' && fault !== 'set' && fault !== 'stuck-swap')
  return [faults.includes('rewind') ? new RewindScenario(next, faults) : new Scenario(next, others)]
}

const counts = new Map<string, number>()
for (let next = seed ?? 1; next <= (seed ?? seeds); next++) {
  for (const scenario of scenariosOf(next)) {
    const violation = await scenario.run()
    if (seed !== undefined) console.log(scenario.world.trace.join('\n'))
    for (const event of scenario.events) counts.set(event, (counts.get(event) ?? 0) + 1)
    if (violation === null) continue
    console.log(`seed ${next} (${scenario.faults}) after ${scenario.world.now} ms: ${violation}`)
    process.exit(1)
  }
}
console.log('No rule was violated. Seeds by event:', Object.fromEntries(counts))
