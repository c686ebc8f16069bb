/** Runs one mutation against the core's own tests, then against the simulator, each in its own process. */
import { spawn } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import * as z from 'zod'
import { equivalentOf } from './equivalent.ts'
import type { MutationSite } from './site.ts'
import { slipOf } from './slip.ts'

export interface MutationVerdict {
  readonly fate: 'killed' | 'survived' | 'equivalent'
  /** `time`: it never ended. */
  readonly judge: 'unit' | 'sim' | 'time' | null
  readonly by: string
  readonly seconds: number
}

export interface JudgeLimits {
  /** 0: only the core's own tests. */
  readonly seeds: number
  readonly units: boolean
}

const units = fileURLToPath(new URL('./units.ts', import.meta.url))
const play = fileURLToPath(new URL('../mutants/detect.ts', import.meta.url))
const hook = new URL('../mutants/hook.ts', import.meta.url).href
const saidSchema = z.object({ by: z.string().nullable() })

/** Processor time, so that a busy machine ends nothing early. All tests of the core take six seconds. */
const UNITS_LIMIT_S = 60
/** Seeds that have not begun by then are left out. One that still runs then is ended. */
const SEEDS_LIMIT_S = 120
const HANGS_AFTER_S = 60

export async function judge(
  site: MutationSite,
  { seeds, units: asked }: JudgeLimits,
): Promise<MutationVerdict> {
  const started = performance.now()
  const verdict = (
    fate: MutationVerdict['fate'],
    judge: MutationVerdict['judge'],
    by: string,
  ): MutationVerdict => ({
    fate,
    judge,
    by,
    seconds: (performance.now() - started) / 1000,
  })
  const equivalent = equivalentOf(site)
  if (equivalent !== undefined) return verdict('equivalent', null, equivalent.why)
  if (asked) {
    const said = await ask([units], site, UNITS_LIMIT_S)
    if (said === 'hangs') return verdict('killed', 'time', 'its tests do not end')
    if (said !== null) return verdict('killed', 'unit', said)
  }
  if (seeds > 0) {
    const args = ['--import', hook, play, '--seeds', String(seeds), '--cpu', String(SEEDS_LIMIT_S)]
    const said = await ask(args, site, SEEDS_LIMIT_S + HANGS_AFTER_S)
    if (said === 'hangs') return verdict('killed', 'time', 'a seed did not end')
    if (said !== null) return verdict('killed', 'sim', said)
  }
  return verdict('survived', null, '')
}

/** @returns what noticed the mutation; `hangs` if it had to be killed */
async function ask(args: readonly string[], site: MutationSite, limitS: number): Promise<string | null> {
  const limited = ['-c', `ulimit -t ${limitS} && exec "$@"`, 'sh', process.execPath, ...args]
  const child = spawn('/bin/sh', limited, {
    env: { ...process.env, NO_COLOR: '1', MUSTER_SLIP: slipOf(site) },
    stdio: ['ignore', 'pipe', 'pipe'],
  })
  let out = ''
  let wrong = ''
  child.stdout.setEncoding('utf8').on('data', (text: string) => {
    out += text
  })
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    wrong += text
  })
  const signal = await new Promise<string | null>((resolve, reject) => {
    child.once('error', reject)
    child.once('close', (_code, by) => resolve(by))
  })
  if (signal !== null) return 'hangs'
  const last = out.trim().split('\n').at(-1) ?? ''
  // A core that does not load, or crashes.
  if (!last.startsWith('{')) return `it does not run: ${firstError(wrong)}`
  return saidSchema.parse(JSON.parse(last)).by
}

const firstError = (text: string): string => (/^.*Error.*$/m.exec(text)?.[0] ?? text.trim()).slice(0, 200)
