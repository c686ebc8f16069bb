/** The commands of restic, as all its releases from 0.14 on take them: Debian 12 has that one. */
import { basename, dirname } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { type Snapshot, snapshotSchema } from './core/snapshots.ts'
import { VolumeError } from './errors.ts'
import { type Pace, runTool } from './tools.ts'

export interface Repository {
  readonly address: string
  readonly password: string
  /** For a bucket. */
  readonly args?: readonly string[]
  readonly env?: Readonly<Record<string, string | undefined>>
}

export async function requireRestic(pace: Pace): Promise<void> {
  const [version, minor = '14'] = /^restic 0\.(\d+)/.exec(await runTool('restic', ['version'], pace)) ?? []
  if (Number(minor) < 14) throw new VolumeError(`${version} is too old`, 'install restic 0.14 or later there')
}

async function restic(
  repository: Repository,
  args: readonly string[],
  pace: Pace & { readonly cwd?: string; readonly isLive?: boolean },
): Promise<string> {
  const env = {
    ...repository.env,
    RESTIC_REPOSITORY: repository.address,
    RESTIC_PASSWORD: repository.password,
    RESTIC_FROM_PASSWORD: repository.password,
    // Each thread has buffers of its own, and niceness counts only within a cgroup.
    ...(pace.isUrgent ? {} : { GOMAXPROCS: '1' }),
  }
  const run = (words: readonly string[]): Promise<string> =>
    runTool('restic', ['--no-cache', '--quiet', ...(repository.args ?? []), ...words], { ...pace, env })
  try {
    return await run(args)
  } catch (error) {
    if (!errorText(error).includes('already locked')) throw error
    // This removes the locks of this machine's dead processes, and those that nobody has renewed for 30 minutes.
    await run(['unlock'])
    return await run(args)
  }
}

export const createRepository = (repository: Repository, pace: Pace) => restic(repository, ['init'], pace)

/** The snapshot has one entry, the directory itself, and so its owner and mode. */
export function saveDirectory(
  repository: Repository,
  path: string,
  { at, machine, ...tags }: Omit<Snapshot, 'id'>,
  pace: Pace & { readonly distrustsTimes: boolean },
) {
  const time = new Date(at).toISOString().slice(0, 19).replace('T', ' ')
  const args = [
    `--host=${machine}`,
    `--time=${time}`,
    ...Object.entries(tags).map(([key, value]) => `--tag=${key}=${value}`),
  ]
  const isLive = tags.kind !== 'consistent'
  return restic(
    repository,
    ['backup', ...args, ...(pace.distrustsTimes ? ['--force'] : []), '--', basename(path)],
    { ...pace, cwd: dirname(path), isLive },
  )
}

export const restoreSnapshot = (repository: Repository, id: string, target: string, pace: Pace) =>
  restic(repository, ['restore', '--no-lock', id, '--target', target], pace)

const listSchema = z.array(
  z.object({
    id: z.string(),
    time: z.string(),
    hostname: z.string().default(''),
    tags: z.array(z.string()).default([]),
  }),
)

/** Leaves out those that muster did not make, so they are neither restored nor forgotten. */
export async function listSnapshots(repository: Repository, pace: Pace): Promise<Snapshot[]> {
  const all = listSchema.parse(
    JSON.parse(await restic(repository, ['snapshots', '--no-lock', '--json'], pace)) ?? [],
  )
  return all.flatMap(({ id, time, hostname, tags }) => {
    const said = Object.fromEntries(tags.map((tag) => tag.split('=')))
    return (
      snapshotSchema.safeParse({
        ...said,
        id,
        at: Date.parse(time),
        machine: hostname,
        bytes: Number(said.bytes),
      }).data ?? []
    )
  })
}

/** Both have the same password, and at most one is a bucket. @param ids none for all that it lacks */
export const copySnapshots = (from: Repository, to: Repository, ids: readonly string[], pace: Pace) =>
  restic({ ...from, ...to }, ['copy', '--no-lock', '--from-repo', from.address, ...ids], pace)

/** @param isTight there is no room for repacking, so only files that nothing needs are deleted */
export async function forgetAndPrune(
  repository: Repository,
  ids: readonly string[],
  isTight: boolean,
  pace: Pace,
): Promise<void> {
  if (ids.length > 0) await restic(repository, ['forget', ...ids], pace)
  await restic(repository, ['prune', `--max-repack-size=${isTight ? '0' : '1G'}`], pace)
}

/** Checks the structure, and reads a random part of the data: at least one file of it. */
export const readBack = (repository: Repository, percent: number, pace: Pace) =>
  restic(repository, ['check', '--no-lock', `--read-data-subset=${percent}%`], pace)
