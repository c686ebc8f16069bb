/** Runs seeds of the disk encryption simulation, and stops at the first violation. */
import { registerHooks } from 'node:module'
import { flagsOf, runCommand, wholeNumber } from '../campaign/flags.ts'

const USAGE = `usage: npm run sim -- disks [--seeds N] [--from N] [--seed N] [--json]

  --seeds N  how many seeds to run (300)
  --from N   the first seed (1)
  --seed N   run one seed, and print its trace
  --json     print the result as JSON

exit codes: 0 no violation, 1 a violation, 2 wrong usage`

const PRODUCTION = /\/src\/(features\/disk-encryption\/|host\/base\/controller-loop\.ts)/
const FAKED = /^node:(fs|timers)|\/(tools|find-unlock-server|durable-file|shared-timer)\.ts$/
const FAKES = new URL('./system.ts', import.meta.url).href

registerHooks({
  resolve: (specifier, context, next) =>
    next(PRODUCTION.test(context.parentURL ?? '') && FAKED.test(specifier) ? FAKES : specifier, context),
})
// A static import would be resolved before the hook is registered.
const { runSeed } = await import('./scenario.ts')

process.exitCode = await runCommand(USAGE, async (args) => {
  const flags = flagsOf(args, {
    seeds: { type: 'string', default: '300' },
    from: { type: 'string', default: '1' },
    seed: { type: 'string' },
    json: { type: 'boolean', default: false },
  })
  const from =
    flags.seed === undefined ? wholeNumber('from', flags.from, 0) : wholeNumber('seed', flags.seed, 0)
  const seeds = flags.seed === undefined ? wholeNumber('seeds', flags.seeds, 1) : 1
  const counts: Record<string, number> = {}
  for (let seed = from; seed < from + seeds; seed++) {
    const { violation, trace, events } = await runSeed(seed)
    if (flags.seed !== undefined && !flags.json) console.log(trace.join('\n'))
    for (const event of events) counts[event] = (counts[event] ?? 0) + 1
    if (violation === null) continue
    const by = `seed ${seed}: rule 22: ${violation}`
    console.log(flags.json ? JSON.stringify({ by, seeds: seed - from + 1 }) : by)
    return 1
  }
  if (flags.json) console.log(JSON.stringify({ by: null, seeds, counts }))
  else console.log('No rule was violated. Seeds by event:', counts)
  return 0
})
