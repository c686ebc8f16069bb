/** Runs the demo as a user or a script would. */
import { type ChildProcess, spawn } from 'node:child_process'
import { readdirSync, readFileSync } from 'node:fs'
import { text } from 'node:stream/consumers'
import { expect } from 'vitest'

export const DEMO = `${import.meta.dirname}/../../lab/demo.ts`
const LABS = '/var/tmp'

/** The documented modes, each with a check that is specific to it. */
export const MODES = [
  { mode: ['--distribution', 'k3s'], shows: 'a key written on one node is read on another' },
  { mode: ['--rollout'], shows: 'rollout: no acknowledged write is lost' },
  { mode: ['--nodes', '5', '--chaos'], shows: 'chaos: the old leader rejoins with the same identity' },
  { mode: ['--rollout-bad'], shows: 'rollout: the upgrade halts' },
]

interface Running {
  readonly process: ChildProcess
  readonly stdout: Promise<string>
  readonly ended: Promise<number | null>
  /** Returns the stderr output so far. */
  output(): string
}

export const start = (...args: string[]): Running => startWith({}, ...args)

/** The demo runs on this computer's own network, so it downloads only from a mirror that a test names. */
export function startWith(variables: Readonly<Record<string, string>>, ...args: string[]): Running {
  const env = { ...process.env, MUSTER_K3S_MIRROR: 'off', ...variables }
  const child = spawn(process.execPath, [DEMO, ...args], { stdio: ['ignore', 'pipe', 'pipe'], env })
  let output = ''
  child.stderr.on('data', (chunk: Buffer) => {
    output += chunk.toString()
  })
  const ended = new Promise<number | null>((resolve) => child.once('close', resolve))
  return { process: child, stdout: text(child.stdout), ended, output: () => output }
}

interface Check {
  readonly name: string
  readonly ok: boolean
}

/** Runs the demo, asserts that all checks pass, and returns their names. */
export async function runDemo(...mode: string[]): Promise<readonly string[]> {
  const demo = start('--json', ...mode)
  const code = await demo.ended
  const { checks } = JSON.parse(await demo.stdout) as { readonly checks: readonly Check[] }
  expect(
    checks.filter(({ ok }) => !ok),
    demo.output(),
  ).toEqual([])
  expect(code, demo.output()).toBe(0)
  return checks.map(({ name }) => name)
}

/** Returns the directory of the lab that this process owns. */
export function directoryOf(pid: number | undefined): string | null {
  const isOwn = (entry: string): boolean => {
    try {
      return JSON.parse(readFileSync(`${LABS}/${entry}/lab.json`, 'utf8')).owner.pid === pid
    } catch {
      return false
    }
  }
  const entry = readdirSync(LABS).find((name) => name.startsWith('muster-lab-demo-') && isOwn(name))
  return entry === undefined ? null : `${LABS}/${entry}`
}
