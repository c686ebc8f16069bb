/**
 * Pauses pods with the kernel's freezer, which their processes cannot notice. A small shell, the guard, freezes and
 * thaws them, so they go on in time even if the daemon is killed or hangs.
 */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { durationText } from '../../../core/base/setting-keys.ts'
import { Misfit } from '../errors.ts'

const V1 = { control: 'freezer.state', on: 'FROZEN', off: 'THAWED', state: 'freezer.state', frozen: 'FROZEN' }
const V2 = { control: 'cgroup.freeze', on: '1', off: '0', state: 'cgroup.events', frozen: 'frozen 1' }
const freezerOf = (pod: string) => (existsSync(join(pod, V1.control)) ? V1 : V2)

/** It thaws when its input ends, or the time is up. */
const GUARD = `
seconds=$1 on=$2 off=$3; shift 3
trap : HUP INT TERM
for file; do echo "$on" > "$file"; done
timeout "$seconds" cat
for file; do echo "$off" > "$file"; done`

/** The rest of the limit is for the guard's own steps. */
const WAIT_SHARE = 0.95

/**
 * @param note a file that names the pods meanwhile, for {@link thawNoted}
 * @param job its signal ends with the pause
 * @returns for how many milliseconds they were paused
 * @throws Misfit if they went on before the job was done
 */
export async function whilePaused(
  pods: readonly string[],
  limitMs: number,
  note: string,
  job: (signal: AbortSignal) => Promise<void>,
): Promise<number> {
  const { control, on, off, state, frozen } = freezerOf(pods[0] ?? '/')
  const files = pods.map((pod) => join(pod, control))
  if (!files.every(existsSync)) throw new Misfit('the kernel cannot pause its pods')
  const areFrozen = async (): Promise<boolean> => {
    const states = await Promise.all(pods.map((pod) => readFile(join(pod, state), 'utf8').catch(() => '')))
    return states.every((text) => text.includes(frozen))
  }
  await writeFile(note, pods.join('\n'))
  const seconds = String((WAIT_SHARE * limitMs) / 1_000)
  const guard = spawn('sh', ['-c', GUARD, 'muster-pause', seconds, on, off, ...files], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  })
  const began = performance.now()
  const late = new Misfit(`its changes could not be copied in a pause of ${durationText(limitMs)}`)
  const over = new AbortController()
  const end = (): void => over.abort(late)
  const ended = once(guard, 'exit').then(end, end)
  try {
    while (!(await areFrozen())) {
      over.signal.throwIfAborted()
      await sleep(2)
    }
    await job(over.signal)
    if (!(await areFrozen())) throw late
  } finally {
    guard.stdin.destroy()
    await ended
    await thawNoted(note)
  }
  return Math.round(performance.now() - began)
}

/** For a guard that was killed, perhaps together with the daemon. */
export async function thawNoted(note: string): Promise<void> {
  for (const pod of (await readFile(note, 'utf8').catch(() => '')).match(/^\/.+$/gm) ?? []) {
    const { control, off } = freezerOf(pod)
    // The pod may be gone.
    await writeFile(join(pod, control), off, { flag: 'r+' }).catch(() => undefined)
  }
  await rm(note, { force: true })
}
