/**
 * `npm run sim:conditions`: makes each condition of some files always true, and always false, and runs the unit tests
 * of those files. A mutation that no test notices is a missing test, or a needless condition.
 */
import { readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { createVitest } from 'vitest/node'
import { flagsOf, runCommand, UsageError } from './campaign/flags.ts'
import { conditionsIn, keyOf, switchable } from './mutation-testing/conditions.ts'
import { type ConditionGroup, GROUPS, HARMLESS } from './mutation-testing/groups.ts'

const USAGE = `usage: node sim/conditions.ts [--only WORD]...

  --only WORD   only files whose path holds one of these words

exit codes: 0 all noticed or known to be harmless, 1 one survived, 2 wrong usage`

const ROOT = fileURLToPath(new URL('..', import.meta.url))

process.exitCode = await runCommand(USAGE, async (args) => {
  const { only } = flagsOf(args, { only: { type: 'string', multiple: true, default: [''] } })
  const groups = GROUPS.map((group) => ({
    ...group,
    files: group.files.filter((file) => only.some((word) => file.includes(word))),
  })).filter(({ files }) => files.length > 0)
  if (groups.length === 0) throw new UsageError(`no file's path holds ${JSON.stringify(only)}`)
  let survived = 0
  for (const group of groups) {
    const killed = await killedIn(group)
    for (const file of group.files) survived += report(file, killed)
  }
  return survived === 0 ? 0 : 1
})

function mutationsIn(file: string) {
  return conditionsIn(file, readFileSync(`${ROOT}${file}`, 'utf8')).flatMap(
    ({ id, line, text }, index, all) =>
      [true, false].map((value) => {
        const before = all.slice(0, index).filter((other) => other.text === text).length
        const change = `${text} → ${value}${before === 0 ? '' : ` (${before + 1})`}`
        return { key: keyOf(id, value), line, change, isHarmless: HARMLESS[file]?.[change] !== undefined }
      }),
  )
}

/** @returns how many survived */
function report(file: string, killed: ReadonlySet<string>): number {
  const all = mutationsIn(file)
  const unnoticed = all.filter(({ key }) => !killed.has(key))
  const survivors = unnoticed.filter(({ isHarmless }) => !isHarmless)
  console.log(
    `${file}: ${all.length - unnoticed.length} killed, ${unnoticed.length - survivors.length} harmless, ${survivors.length} survived`,
  )
  for (const { line, change } of survivors) console.log(`  line ${line}: ${change}`)
  return survivors.length
}

async function killedIn({ files, tests, waitMs = 0 }: ConditionGroup): Promise<Set<string>> {
  const transform = (text: string, id: string): string | null => {
    const file = files.find((each) => id === `${ROOT}${each}`)
    return file === undefined ? null : switchable(file, text)
  }
  const vitest = await createVitest(
    {
      root: ROOT,
      config: false,
      watch: false,
      reporters: [{}],
      include: [...tests],
      runner: `${ROOT}sim/mutation-testing/condition-runner.ts`,
      isolate: false,
      maxWorkers: 1,
      testTimeout: 3 * waitMs,
      expect: { poll: { timeout: waitMs } },
      provide: {
        harmless: files.flatMap(mutationsIn).flatMap(({ key, isHarmless }) => (isHarmless ? key : [])),
      },
      fsModuleCache: false,
    },
    { plugins: [{ name: 'muster-conditions', enforce: 'pre', transform }] },
  )
  const { testModules } = await vitest.runTestSpecifications(await vitest.globTestSpecifications())
  await vitest.close()
  const results = testModules.flatMap((module) => [...module.children.allTests()])
  const failed = results
    .filter((test) => !test.ok())
    .map((test) => `${test.fullName}: ${test.result().errors?.[0]?.message}`)
  failed.push(...testModules.flatMap((module) => module.errors().map(({ message }) => message)))
  if (failed.length > 0) throw new Error(`tests fail without any mutation:\n${failed.join('\n')}`)
  return new Set(results.flatMap((test) => test.meta().killed ?? []))
}
