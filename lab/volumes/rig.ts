/**
 * A test fixture with a volume on its own file system, a VolumeMachine and a real restic repository, but no cluster. It
 * simulates a pod as processes in a pod cgroup, with the volume mounted in their mount namespace.
 */
import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { serveRepository } from '../../src/features/volumes/backup-server/rest-server.ts'
import { directoryStore } from '../../src/features/volumes/backup-server/stores.ts'
import type { BackupMethod } from '../../src/features/volumes/core/policy.ts'
import { VolumeMachine } from '../../src/features/volumes/machine/volume-machine.ts'
import { cgroupRoot } from '../../src/host/base/cgroups.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { until } from '../machines/until.ts'

export const PACE = { signal: new AbortController().signal, isUrgent: true }
export const SERVE_OPTIONS = {
  host: '127.0.0.1',
  mayAppend: true,
  signal: PACE.signal,
  onBytes: () => undefined,
}

const IN_POD = 'echo 0 > "$1/cgroup.procs" && mount --bind "$2" "$3" && cd "$3" && exec sh -c "$4"'

export type Rig = Awaited<ReturnType<typeof createRig>>

export async function createRig({
  size = '2G',
  type = 'ext4',
  hierarchy = cgroupRoot('freezer'),
  clock = SYSTEM_CLOCK,
} = {}) {
  await using undo = new AsyncDisposableStack()
  const scratch = mkdtempSync(join(tmpdir(), 'muster-volume-'))
  undo.defer(() => rmSync(scratch, { recursive: true }))
  const sh = async (script: string, cwd = scratch): Promise<string> =>
    (await execa('bash', ['-ec', script], { cwd })).stdout
  await sh('chmod 755 .; mkdir -m 777 data run')
  for (const name of ['disk', 'server']) {
    await sh(
      `truncate -s ${size} ${name}.img; mkfs.${type} -q ${name}.img; mkdir ${name}; mount -o loop ${name}.img ${name}`,
    )
    undo.defer(async () => void (await sh(`umount --lazy ${name}`)))
  }
  const path = join(scratch, 'disk', 'till')
  const cgroups = join(hierarchy, `muster-test-${randomUUID()}`)
  for (const directory of [path, cgroups]) mkdirSync(directory)
  undo.defer(() => rmdirSync(cgroups))
  const machine = new VolumeMachine(join(scratch, 'state'), cgroups, clock)
  const repository = await directoryStore('server', join(scratch, 'server'), () => 'server').findOrCreate(
    'key',
    'shop/till',
    PACE,
  )
  const made = undo.move()

  async function fetch(snapshot: string, to: string): Promise<string> {
    const order = randomUUID()
    await machine.handlers.clear({ path: to, bytes: 0 }, PACE.signal)
    await serveRepository(repository, { ...SERVE_OPTIONS, mayAppend: false }, (lent, signal) =>
      machine.handlers.fetch({ path: to, repository: lent, snapshot, order }, signal),
    )
    return order
  }

  return {
    scratch,
    path,
    cgroups,
    machine,
    repository,
    sh,
    fetch,
    [Symbol.asyncDispose]: () => made.disposeAsync(),

    /** Runs a script in the volume. `../run` is a directory outside of it. @returns the pod's cgroup */
    pod(script: string): string {
      const group = join(cgroups, `pod${randomUUID()}`)
      mkdirSync(group)
      spawn(
        'unshare',
        ['--mount', '--ipc', 'sh', '-c', IN_POD, 'pod', group, path, join(scratch, 'data'), script],
        { stdio: 'ignore' },
      )
      made.defer(async () => {
        await until('the pod has ended', async () => {
          for (const pid of readFileSync(join(group, 'cgroup.procs'), 'utf8').match(/\d+/g) ?? [])
            process.kill(Number(pid), 'SIGKILL')
          rmdirSync(group)
          return !existsSync(group)
        })
      })
      return group
    },

    /** Takes a backup. The default pause limit is long enough for a very busy host. */
    async save(method: BackupMethod = { kind: 'paused', pauseMs: 60_000 }) {
      const about = { at: Date.now(), machine: 'rack-1', volume: 'pvc-1', cluster: 'shop-12' }
      const { given, snapshot } = await serveRepository(repository, SERVE_OPTIONS, (lent, signal) =>
        machine.handlers.save({ path, repository: lent, method, about, isUrgent: true }, signal),
      )
      return { ...given, snapshot: snapshot ?? '' }
    },

    /** Restores next to the volume, replacing the previous restore. */
    async restore(snapshot: string): Promise<string> {
      const to = join(scratch, 'disk', 'restored')
      await sh('rm -rf disk/restored')
      await machine.handlers.swap({ path: to, order: await fetch(snapshot, to) }, PACE.signal)
      return to
    },
  }
}
