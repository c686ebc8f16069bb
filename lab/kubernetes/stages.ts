/**
 * Failures that a test injects into a fake, at any time, by `fake.json` in the data directory or the file
 * in K3S_FAKE or K0S_FAKE:
 *
 *     { "stages": { "member-added": { "do": "crash" }, "listening": { "do": "wait", "ms": 5000 } }, "api": { "slowMs": 200 } }
 *
 * `crash` is SIGKILL, `exit` a fatal error with `words`, `hang` never continues, `retry` hangs and logs
 * `words` as an error again and again, `wait` continues late.
 * `times` limits how often, over all starts, counted in `fake.done` beside the file.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import * as z from 'zod'
import { Fatal, log } from './log.ts'

const Fault = z.object({
  do: z.enum(['crash', 'exit', 'hang', 'retry', 'wait']),
  ms: z.number().nonnegative().default(0),
  words: z.string().default('told to fail'),
  times: z.number().int().positive().nullable().default(null),
})

const InjectedFailures = z.object({
  /** Whether the controllers promote etcd learners. */
  promotes: z.boolean().default(true),
  /** Whether the leader's controllers clean up after deleted Nodes. */
  finishes: z.boolean().default(true),
  stages: z.record(z.string(), Fault).default({}),
  api: z
    .object({ slowMs: z.number().nonnegative().default(0), refuse: z.array(z.string()).default([]) })
    .default({ slowMs: 0, refuse: [] }),
})

export type InjectedFailures = z.infer<typeof InjectedFailures>

export class StartStages<Stage extends string = string> {
  readonly #file: string
  readonly #done: string

  /** @param file overrides the file in the data directory */
  constructor(dataDirectory: string, file: string | undefined) {
    this.#file = file ?? join(dataDirectory, 'fake.json')
    this.#done = this.#file.replace(/(\.json)?$/, '.done')
  }

  get injected(): InjectedFailures {
    return InjectedFailures.parse(existsSync(this.#file) ? JSON.parse(readFileSync(this.#file, 'utf8')) : {})
  }

  async pass(stage: Stage): Promise<void> {
    const fault = this.injected.stages[stage]
    if (fault === undefined || !this.#count(stage, fault.times)) return
    log('warning', `fake: told to ${fault.do} at ${stage}`)
    switch (fault.do) {
      case 'crash':
        process.kill(process.pid, 'SIGKILL')
        return
      case 'exit':
        throw new Fatal(fault.words)
      case 'hang':
        // The timer keeps the process alive.
        await new Promise(() => setInterval(() => undefined, 60_000))
        return
      case 'retry':
        await new Promise(() => setInterval(() => log('error', fault.words), 2_000))
        return
      case 'wait':
        await sleep(fault.ms)
    }
  }

  /** Counts one injection of the stage's failure. Returns false once it has been injected `times` times. */
  #count(stage: Stage, times: number | null): boolean {
    if (times === null) return true
    const done = existsSync(this.#done) ? readFileSync(this.#done, 'utf8').split('\n') : []
    if (done.filter((line) => line === stage).length >= times) return false
    writeFileSync(this.#done, [...done, stage].join('\n'), { flush: true })
    return true
  }
}
