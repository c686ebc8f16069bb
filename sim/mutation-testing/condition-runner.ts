/**
 * Runs each test as it is, and then once for each living mutation that would have changed a condition's value in
 * that run. All happens in one process, as vitest's retries, so the test's hooks run each time.
 */
import { inject, type RunnerTask, TestRunner } from 'vitest'
import { keyOf } from './conditions.ts'

declare module 'vitest' {
  interface ProvidedContext {
    harmless: string[]
  }
  interface TaskMeta {
    killed?: string[]
  }
}

interface Mutation {
  readonly id: string
  readonly value: boolean
}

/** A mutation that makes a test look at so many times more conditions has made it endless. */
const ENDLESS_FACTOR = 20
const ENDLESS_MIN = 100_000

const killed = new Set<string>()
/** IDs of the conditions that had each value in the run without a mutation. */
const seen = { true: new Set<string>(), false: new Set<string>() }
let forced: Mutation | undefined
let waiting: Mutation[] = []
let looks = 0
let looksMax = 0

Reflect.set(globalThis, 'musterCondition', (id: string, value: unknown): unknown => {
  looks += 1
  if (forced === undefined) seen[value ? 'true' : 'false'].add(id)
  else if (looks > looksMax) throw new Error('the test does not end')
  return forced?.id === id && forced.value !== Boolean(value) ? forced.value : value
})

// biome-ignore lint/style/noDefaultExport: vitest loads a runner by its default export
export default class ConditionRunner extends TestRunner {
  override async onBeforeRunTask(test: RunnerTask): Promise<void> {
    await super.onBeforeRunTask(test)
    test.retry = Number.MAX_SAFE_INTEGER
    seen.true.clear()
    seen.false.clear()
    looks = 0
  }

  override async onAfterRetryTask(test: RunnerTask): Promise<void> {
    const { result, meta } = test
    if (result === undefined) return
    if (forced === undefined && result.state === 'fail') {
      test.retry = { condition: () => false }
      return
    }
    if (forced === undefined) {
      looksMax = ENDLESS_MIN + ENDLESS_FACTOR * looks
      waiting = [true, false]
        .flatMap((value) => [...seen[`${!value}`]].map((id) => ({ id, value })))
        .filter(
          ({ id, value }) => !killed.has(keyOf(id, value)) && !inject('harmless').includes(keyOf(id, value)),
        )
    } else if (result.state === 'fail') {
      const key = keyOf(forced.id, forced.value)
      killed.add(key)
      meta.killed = [...(meta.killed ?? []), key]
    }
    looks = 0
    forced = waiting.pop()
    result.errors = forced === undefined ? [] : [{ message: 'another mutation follows' }]
    result.state = forced === undefined ? 'pass' : 'fail'
  }
}
