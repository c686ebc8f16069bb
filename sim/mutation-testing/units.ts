/** Runs a mutated core against its own tests, the changed file's first, and names the first failure. */
import { BaseSequencer, createVitest } from 'vitest/node'
import { changed } from './site.ts'
import { CORE } from './sites.ts'
import { slipFrom } from './slip.ts'

const slip = slipFrom(process.env.MUSTER_SLIP ?? '')
/** These take a second or more, and are seldom the only ones to fail. */
const SLOW = /\/(bootstrap|protocol|rollout|gossip)\.test\.ts$/
const mirrored = `/${slip.file.replace('.ts', '.test.ts')}`

/** vitest itself would begin with the longest. */
class InOrder extends BaseSequencer {
  override sort: BaseSequencer['sort'] = async (files) => files
}

const vitest = await createVitest(
  {
    root: new URL('../..', import.meta.url).pathname,
    config: false,
    watch: false,
    bail: 1,
    reporters: [{}],
    include: ['test/core/**/*.test.ts'],
    pool: 'threads',
    isolate: false,
    maxWorkers: 1,
    // A test that never ends is ended with the process, by its processor time.
    testTimeout: 0,
    sequence: { sequencer: InOrder },
    fsModuleCache: false,
  },
  {
    plugins: [
      {
        name: 'muster-slip',
        enforce: 'pre',
        transform: (text: string, id: string) =>
          id.split('?')[0] === `${CORE}${slip.file}` ? changed(text, slip) : null,
      },
    ],
  },
)
const files = await vitest.globTestSpecifications()
const first = files.filter(({ moduleId }) => moduleId.endsWith(mirrored))
const others = files.filter((file) => !first.includes(file))
const isSlow = ({ moduleId }: (typeof files)[number]): boolean => SLOW.test(moduleId)
const { testModules, unhandledErrors } = await vitest.runTestSpecifications([
  ...first,
  ...others.filter((file) => !isSlow(file)),
  ...others.filter(isSlow),
])
let by: string | null = null
for (const module of testModules) {
  const [failed] = module.children.allTests('failed')
  if (failed !== undefined) by ??= failed.fullName
  else if (!module.ok()) by ??= `${module.moduleId.split('/').at(-1)} does not load`
}
if (unhandledErrors.length > 0) by ??= String(unhandledErrors[0])
console.log(JSON.stringify({ by }))
await vitest.close()
process.exit(0)
