/** Runs restic commands. They work with restic 0.14, which is Debian 12's version, and later. */
import { basename, dirname } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { type Snapshot, snapshotSchema } from './core/snapshots.ts'
import { VolumeError } from './errors.ts'
import { type Pace, runTool } from './tools.ts'

export interface Repository {
  readonly address: string
  readonly password: string
  /** Extra arguments and environment variables for an S3 repository. */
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
    // One thread limits memory and CPU use; `nice` has no effect on processes in other cgroups.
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

/** Backs up a directory. The snapshot contains the directory itself, which preserves its owner and mode. */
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

/** Lists the snapshots that muster made. Other snapshots are neither restored nor pruned. */
export async function listSnapshots(repository: Repository, pace: Pace): Promise<Snapshot[]> {
  const all = listSchema.parse(
    JSON.parse(await restic(repository, ['snapshots', '--no-lock', '--json'], pace)) ?? [],
  )
  return all.flatMap(({ id, time, hostname, tags }) => {
    const fields = Object.fromEntries(tags.map((tag) => tag.split('=')))
    return (
      snapshotSchema.safeParse({
        ...fields,
        id,
        at: Date.parse(time),
        machine: hostname,
        bytes: Number(fields.bytes),
      }).data ?? []
    )
  })
}

/** Copies the snapshots `ids`, or all if empty. The repositories share a password, and at most one is in S3. */
export const copySnapshots = (from: Repository, to: Repository, ids: readonly string[], pace: Pace) =>
  restic({ ...from, ...to }, ['copy', '--no-lock', '--from-repo', from.address, ...ids], pace)

/** @param isTight the disk has no space for repacking, so only fully unused pack files are deleted */
export async function forgetAndPrune(
  repository: Repository,
  ids: readonly string[],
  isTight: boolean,
  pace: Pace,
): Promise<void> {
  if (ids.length > 0) await restic(repository, ['forget', ...ids], pace)
  await restic(repository, ['prune', `--max-repack-size=${isTight ? '0' : '1G'}`], pace)
}

/** Checks the repository's structure, and reads a random sample of at least one pack file. */
export const readBack = (repository: Repository, percent: number, pace: Pace) =>
  restic(repository, ['check', '--no-lock', `--read-data-subset=${percent}%`], pace)
