/**
 * Pauses pods with the cgroup freezer. A separate shell process, the guard, freezes and thaws the pods, so that they
 * resume on time even if the daemon is killed or hangs.
 */
import { existsSync } from 'node:fs'
import { readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { exactDurationText } from '../../../core/base/setting-keys.ts'
import type { Clock } from '../../../host/base/clock.ts'
import { startProgram } from '../../../host/base/start-program.ts'
import { InconsistentCopy } from '../errors.ts'
import { readPaths } from './path-list.ts'

/**
 * `control` and `state` name files of a cgroup. `on` and `off` are the values for `control` that freeze and thaw the
 * cgroup, and `frozen` is the text that `state` contains once the freeze is complete.
 */
const CGROUP_V1_FREEZER = {
  control: 'freezer.state',
  on: 'FROZEN',
  off: 'THAWED',
  state: 'freezer.state',
  frozen: 'FROZEN',
}
const CGROUP_V2_FREEZER = {
  control: 'cgroup.freeze',
  on: '1',
  off: '0',
  state: 'cgroup.events',
  frozen: 'frozen 1',
}

const detectFreezer = (pod: string) =>
  existsSync(join(pod, CGROUP_V1_FREEZER.control)) ? CGROUP_V1_FREEZER : CGROUP_V2_FREEZER

/**
 * A shell script that freezes the given cgroups whenever it reads a line from stdin. It thaws them when stdin closes or
 * its timeout expires.
 */
const GUARD_SCRIPT = `
seconds=$1 on=$2 off=$3; shift 3
trap : HUP INT TERM
timeout "$seconds" sh -c 'while read -r _; do for file; do echo "$0" > "$file"; done; done' "$on" "$@"
for file; do echo "$off" > "$file"; done`

/**
 * Frozen pods are thawed after this fraction of the maximum allowed pause. The margin is needed because freezing and
 * thawing also take time.
 */
const THAW_AFTER_FRACTION = 0.95

/**
 * Runs a job while the pods' cgroups are frozen, and returns the length of the pause in milliseconds.
 * @param pods the paths of the pods' cgroups
 * @param recordFile lists the frozen cgroups, so that {@link thawRecordedPods} can thaw them after a crash
 * @throws InconsistentCopy if the pods resumed before the job was done
 */
export async function whilePaused(
  pods: readonly string[],
  limitMs: number,
  recordFile: string,
  clock: Clock,
  job: (signal: AbortSignal) => Promise<void>,
): Promise<number> {
  const { control, on, off, state, frozen } = detectFreezer(pods[0] ?? '/')
  const files = pods.map((pod) => join(pod, control))
  if (!files.every(existsSync)) throw new InconsistentCopy('the kernel cannot pause its pods')

  const areFrozen = async (): Promise<boolean> => {
    const states = await Promise.all(pods.map((pod) => readFile(join(pod, state), 'utf8').catch(() => '')))
    return states.every((text) => text.includes(frozen))
  }

  await writeFile(recordFile, pods.join('\n'))
  const seconds = String((THAW_AFTER_FRACTION * limitMs) / 1_000)
  const guard = startProgram('sh', ['-c', GUARD_SCRIPT, 'muster-pause', seconds, on, off, ...files], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore'],
  })

  const startedAt = clock.monotonic()
  const timeoutError = new InconsistentCopy(
    `its changes could not be copied in a pause of ${exactDurationText(limitMs)}`,
  )
  const pauseEnded = new AbortController()
  const guardEnded = guard.ended.then(() => pauseEnded.abort(timeoutError))

  try {
    while (!(await areFrozen())) {
      pauseEnded.signal.throwIfAborted()
      // Repeat the request: cgroup v1 can stay in FREEZING if a process forks while the cgroup freezes.
      guard.input?.write('\n')
      await clock.sleep(2)
    }
    await job(pauseEnded.signal)
    if (!(await areFrozen())) throw timeoutError
  } finally {
    guard.input?.destroy()
    await guardEnded
    await thawRecordedPods(recordFile)
  }
  return Math.round(clock.monotonic() - startedAt)
}

/** Thaws pods that an interrupted backup left frozen. `recordFile` is the path of the file that lists their cgroups. */
export async function thawRecordedPods(recordFile: string): Promise<void> {
  for (const pod of await readPaths(recordFile)) {
    const { control, off } = detectFreezer(pod)
    // The pod may have been deleted.
    await writeFile(join(pod, control), off, { flag: 'r+' }).catch(() => undefined)
  }
  await rm(recordFile, { force: true })
}
