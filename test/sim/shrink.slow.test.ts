import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { shrink } from '../../sim/campaign/shrink.ts'
import { drawSchedule } from '../../sim/engine/draw-schedule.ts'
import type { Schedule } from '../../sim/engine/schedule.ts'

const MUTANT = 'bootstrap: a second candidate is promised the same term'
const directory = mkdtempSync(join(tmpdir(), 'muster-shrink-'))
const path = join(directory, 'small.json')
afterAll(() => rmSync(directory, { recursive: true }))

function run(isPlanted: boolean, ...args: readonly string[]) {
  const file = fileURLToPath(new URL('../../sim/run.ts', import.meta.url))
  const hook = new URL('../../sim/mutants/hook.ts', import.meta.url).href
  return spawnSync(process.execPath, [...(isPlanted ? ['--import', hook] : []), file, ...args], {
    encoding: 'utf8',
    env: { ...process.env, ...(isPlanted ? { MUSTER_MUTANT: MUTANT } : {}) },
    maxBuffer: 1 << 28,
  })
}

const weight = ({ machines, faults }: Schedule): number => machines.length + faults.length

describe('the sequence of simulated faults that exposes a deliberately injected bug', () => {
  let stdout = ''
  let status: number | null = null
  let small: { readonly found: string; readonly schedule: Schedule }

  beforeAll(() => {
    ;({ status, stdout } = run(true, '--seeds', '4000', '--first', '--out', path))
    small = JSON.parse(readFileSync(path, 'utf8'))
  }, 120_000)

  test('is minimised automatically, and the simulator prints a trace and a replay command', () => {
    expect(status).toBe(1)
    expect(stdout).toMatch(/shrunk in \d+ runs: .* → /)
    expect(stdout).toContain(`npm run sim -- --schedule ${path}`)
    expect(stdout).toContain('on disk:')
    expect(stdout.trimEnd().split('\n').at(-1)).toMatch(/^seed \d+: rule \d+ broke after/)
  })

  test('is minimised to less than half its original size', () => {
    const before = drawSchedule(small.schedule.seed)
    expect(weight(small.schedule)).toBeLessThan(weight(before) / 2)
    expect(small.schedule.faults.length).toBeLessThan(before.faults.length)
  })

  test('still causes the same safety violation after it is minimised', () => {
    const replayed = run(true, '--schedule', path)
    expect(replayed.status).toBe(1)
    expect(replayed.stdout).toContain(`${small.found.split(':')[0]} broke`)
  })

  test('causes no safety violation when it is replayed against the unmodified code', () => {
    const replayed = run(false, '--schedule', path)
    expect(replayed.status).toBe(0)
    expect(replayed.stdout).toMatch(/seed \d+: fine/)
  })
})

test('the simulator’s --shrink option exits with 0 and prints "breaks nothing" if the given seed causes no safety violation', async () => {
  expect(await shrink(drawSchedule(5), 10)).toBeNull()
  const { status, stdout } = run(false, '--seed', '5', '--shrink')
  expect(status).toBe(0)
  expect(stdout).toContain('breaks nothing')
})
