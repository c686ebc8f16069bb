/** Runs restic commands. They work with restic 0.14, which is Debian 12's version, and later. */
import { mkdtempDisposable, readFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { basename, dirname, join } from 'node:path'
import * as z from 'zod'
import { errorText } from '../../core/base/error-text.ts'
import { type Snapshot, snapshotSchema } from './core/snapshots.ts'
import { VolumeError } from './errors.ts'
import { type JobOptions, runTool, streamTool, ToolError, type ToolOptions } from './tools.ts'

export interface Repository {
  readonly address: string
  readonly password: string
  /** Extra arguments and environment variables for an S3 repository. */
  readonly args?: readonly string[]
  readonly env?: Readonly<Record<string, string | undefined>>
  /** A cache that several commands share. By default, no cache outlives its command. */
  readonly cacheDirectory?: string | undefined
}

/** The error for a listing in which restic skipped unreadable snapshots. */
export class IncompleteListing extends VolumeError {
  override readonly name = 'IncompleteListing'
  readonly readableSnapshots: Snapshot[]

  constructor(reason: string, readable: Snapshot[]) {
    super(
      `not all backups can be read: ${reason}`,
      'check the repository with `restic check` (docs/volumes-in-detail.md)',
    )
    this.readableSnapshots = readable
  }
}

/** The error that is thrown if `restic check` reaches a repository and finds damage. */
export class DamagedRepository extends Error {
  override readonly name = 'DamagedRepository'
}

/** Before 0.20, restic only warns when it skips a snapshot, or even the whole listing, and still exits with 0. */
const SKIPPED_PATTERN = /Ignoring "|(could not|failed to) load snapshot/
const DAMAGE_PATTERN =
  /repository contains errors|LoadIndex returned errors|ciphertext verification|wrong password|is damaged/
const NETWORK_ERROR_PATTERN =
  /dial tcp|connection (refused|reset|timed out)|timeout|no such host|unreachable|no route|Service Unavailable|Bad Gateway|reduce your request|Access Denied/i

/** Throws unless restic 0.14 or later is installed. restic can restore sparse files from 0.15 on. */
export async function requireRestic(jobOptions: JobOptions): Promise<{ restoresSparse: boolean }> {
  // A version that does not begin with `0.` counts as new enough.
  const [version, minor = '15'] =
    /^restic 0\.(\d+)/.exec(await runTool('restic', ['version'], jobOptions)) ?? []
  if (Number(minor) < 14) {
    throw new VolumeError(
      `${version} is too old for volume backups`,
      'install restic 0.14 or later on the affected machine',
    )
  }
  return { restoresSparse: Number(minor) >= 15 }
}

/** Creates a temporary directory for restic's cache. Returns null if that fails, because restic also works without. */
const createCache = () => mkdtempDisposable(join(tmpdir(), 'muster-restic-')).catch(() => null)

/**
 * Builds restic's flags and environment. A remote repository gets a temporary cache, because restic would otherwise
 * send one request per backed-up directory.
 */
async function prepareInvocation(repository: Repository, { isUrgent }: JobOptions) {
  const { address, password, args, env, cacheDirectory } = repository
  const isRemote = args !== undefined || address.startsWith('rest:')
  const cache = isRemote && cacheDirectory === undefined ? await createCache() : null
  const cachePath = cacheDirectory ?? cache?.path
  return {
    flags: [cachePath === undefined ? '--no-cache' : `--cache-dir=${cachePath}`, '--quiet', ...(args ?? [])],
    env: {
      ...env,
      RESTIC_REPOSITORY: address,
      RESTIC_PASSWORD: password,
      RESTIC_FROM_PASSWORD: password,
      // Limit background restic runs to one thread, to leave CPU and memory for the apps. `nice` is not enough, because
      // it has no effect across cgroups.
      ...(isUrgent ? {} : { GOMAXPROCS: '1' }),
    },
    [Symbol.asyncDispose]: async () => await cache?.remove(),
  }
}

async function runRestic(
  repository: Repository,
  args: readonly string[],
  toolOptions: ToolOptions,
): Promise<string> {
  await using invocation = await prepareInvocation(repository, toolOptions)
  const options = { ...toolOptions, env: invocation.env }
  try {
    return await runTool('restic', [...invocation.flags, ...args], options)
  } catch (error) {
    const pid = /already locked.*? by PID (\d+)/.exec(errorText(error))?.[1]
    if (pid === undefined || (await readFile(`/proc/${pid}/comm`, 'utf8').catch(() => '')) === 'restic\n') {
      throw error
    }
    // `unlock` removes the locks of this host's dead processes, and locks older than 30 minutes. It probes a PID with
    // SIGHUP, and after a reboot that PID can belong to any process, so it runs in an empty PID namespace.
    await runTool('unshare', ['--pid', '--kill-child', 'restic', ...invocation.flags, 'unlock'], options)
    return await runTool('restic', [...invocation.flags, ...args], options)
  }
}

/**
 * Creates a restic repository. It reuses the chunker parameters of `template`, so that copies between them are
 * deduplicated.
 */
export const createRepository = (
  repository: Repository,
  jobOptions: JobOptions,
  template?: Omit<Repository, 'password'>,
) =>
  runRestic(
    { ...template, ...repository },
    ['init', ...(template ? ['--copy-chunker-params', '--from-repo', template.address] : [])],
    jobOptions,
  )

/** Backs up a directory. The snapshot contains the directory itself, which preserves its owner and mode. */
export function saveDirectory(
  repository: Repository,
  path: string,
  { at, machine, ...tags }: Omit<Snapshot, 'id'>,
  jobOptions: JobOptions & { readonly distrustsTimes: boolean },
) {
  const time = new Date(at).toISOString().slice(0, 19).replace('T', ' ')
  const args = [
    // Use one connection. receive-window.ts limits each connection's data in flight to prevent packet loss in the mesh,
    // and more connections would multiply that limit.
    '--option=rest.connections=1',
    `--host=${machine}`,
    `--time=${time}`,
    ...Object.entries(tags).map(([key, value]) => `--tag=${key}=${value}`),
  ]

  const isLive = tags.kind !== 'consistent'
  const backUp = (rereadsAll: boolean): Promise<string> =>
    runRestic(repository, ['backup', ...args, ...(rereadsAll ? ['--force'] : []), '--', basename(path)], {
      ...jobOptions,
      cwd: dirname(path),
      isLive,
    })

  // restic fails if it meets a damaged snapshot while it looks for the previous one. With `--force`, it does not look.
  return backUp(jobOptions.distrustsTimes).catch((error: unknown) => {
    if (!/Error loading snapshot/i.test(errorText(error))) throw error
    return backUp(true)
  })
}

/**
 * A script that makes files sparse. fallocate changes a file's mtime and capabilities, so the script saves them on the
 * temporary file $0 and restores them afterwards.
 */
const DIG_HOLES_SCRIPT = `keep() { cp --attributes-only --preserve=mode,timestamps,xattr "$@"; }
for file; do keep "$file" "$0"; fallocate --dig-holes "$file" || :; keep "$0" "$file"; rm "$0"; done`

export async function restoreSnapshot(
  repository: Repository,
  id: string,
  target: string,
  jobOptions: JobOptions,
): Promise<void> {
  const { restoresSparse } = await requireRestic(jobOptions)
  await runRestic(
    repository,
    ['restore', '--no-lock', id, '--target', target, ...(restoresSparse ? ['--sparse'] : [])],
    jobOptions,
  )

  // An old restic has written sparse files at their full size. Make them sparse again if the original had holes.
  const largeFileFilter = [target, '-type', 'f', '-size', '+1M']
  if (restoresSparse || (await runTool('find', [...largeFileFilter, '-print', '-quit'], jobOptions)) === '') {
    return
  }
  const [{ bytes = 0, diskBytes = 0 } = {}] = await listSnapshots(repository, jobOptions, [id])
  if (diskBytes < bytes) {
    await runTool(
      'find',
      [...largeFileFilter, '-exec', 'sh', '-ec', DIG_HOLES_SCRIPT, `${target}.attributes`, '{}', '+'],
      jobOptions,
    )
  }
}

const nodeSchema = z.object({ path: z.string(), type: z.string() })

/** Looks up a path, given relative to the volume, in a snapshot. Returns null if the snapshot does not have it. */
export async function findInSnapshot(
  repository: Repository,
  id: string,
  path: string,
  jobOptions: JobOptions,
): Promise<z.infer<typeof nodeSchema> | null> {
  const firstNode = async (...args: string[]) => {
    // The first line of the output describes the snapshot, and each further line one file or directory.
    const [, line] = (
      await runRestic(repository, ['ls', '--no-lock', '--json', id, ...args], {
        ...jobOptions,
        failsOn: SKIPPED_PATTERN,
      })
    ).split('\n', 2)
    return line === undefined ? null : nodeSchema.parse(JSON.parse(line))
  }

  const root = await firstNode('/')
  // List recursively to check that all subdirectories are readable. If one is not, `restic dump` silently truncates.
  return root && (await firstNode('--recursive', join(root.path, path)))
}

/** Streams a file of a snapshot, or a directory as a tar archive. */
export async function* readFromSnapshot(
  repository: Repository,
  id: string,
  path: string,
  jobOptions: JobOptions,
): AsyncGenerator<Uint8Array> {
  await using invocation = await prepareInvocation(repository, jobOptions)
  yield* streamTool('restic', [...invocation.flags, 'dump', '--no-lock', id, path], {
    ...jobOptions,
    env: invocation.env,
    failsOn: /error|failed/,
  })
}

const listSchema = z.array(
  z.object({
    id: z.string(),
    time: z.string(),
    hostname: z.string().default(''),
    tags: z.array(z.string()).default([]),
  }),
)

/** Lists the snapshots that muster made. Other snapshots are neither restored nor pruned. @throws IncompleteListing */
export async function listSnapshots(
  repository: Repository,
  jobOptions: JobOptions,
  ids: readonly string[] = [],
): Promise<Snapshot[]> {
  try {
    const args = ['snapshots', '--no-lock', '--json', ...ids]
    return parseSnapshots(await runRestic(repository, args, { ...jobOptions, failsOn: SKIPPED_PATTERN }))
  } catch (error) {
    if (!(error instanceof ToolError)) throw error
    if (error.outcome.ok) throw new IncompleteListing(error.message, parseSnapshots(error.outcome.stdout))

    const damaged = damagedSnapshotOf(error)
    if (damaged === null) throw error
    const allIds =
      ids.length > 0
        ? ids
        : (await runRestic(repository, ['list', '--no-lock', 'snapshots'], jobOptions)).split('\n')
    const otherIds = allIds.filter((id) => !id.startsWith(damaged))
    if (otherIds.length === allIds.length) throw error
    throw new IncompleteListing(
      error.message,
      otherIds.length === 0 ? [] : await listReadable(repository, jobOptions, otherIds),
    )
  }
}

const listReadable = (...request: Parameters<typeof listSnapshots>): Promise<Snapshot[]> =>
  listSnapshots(...request).catch((error: unknown) => {
    if (error instanceof IncompleteListing) return error.readableSnapshots
    throw error
  })

/** From 0.20 on, restic stops at the first snapshot that it cannot read. Returns the start of that snapshot's ID. */
function damagedSnapshotOf(error: unknown): string | null {
  if (!(error instanceof ToolError) || error.outcome.ok || NETWORK_ERROR_PATTERN.test(error.outcome.stderr))
    return null
  return /failed to load snapshot ([0-9a-f]{8})/.exec(error.outcome.stderr)?.[1] ?? null
}

function parseSnapshots(json: string): Snapshot[] {
  const entries = listSchema.parse(JSON.parse(json) ?? [])
  return entries.flatMap(({ id, time, hostname, tags }) => {
    const fields = Object.fromEntries(tags.map((tag) => tag.split('=')))
    return (
      snapshotSchema.safeParse({
        ...fields,
        id,
        at: Date.parse(time),
        machine: hostname,
        bytes: Number(fields.bytes),
        diskBytes: fields.diskBytes && Number(fields.diskBytes),
      }).data ?? []
    )
  })
}

/**
 * Copies restic snapshots between repositories. An empty `ids` copies all snapshots. Both repositories must have the
 * same password, and at most one may be in S3. If a snapshot is damaged, it copies the others before it throws.
 */
export async function copySnapshots(
  from: Repository,
  to: Repository,
  ids: readonly string[],
  jobOptions: JobOptions,
): Promise<string> {
  try {
    return await runCopy(from, to, ids, jobOptions)
  } catch (error) {
    const readable = damagedSnapshotOf(error) === null ? [] : await listReadable(from, jobOptions, ids)
    if (readable.length > 0)
      await runCopy(
        from,
        to,
        readable.map(({ id }) => id),
        jobOptions,
      )
    throw error
  }
}

const runCopy = (from: Repository, to: Repository, ids: readonly string[], jobOptions: JobOptions) =>
  runRestic({ ...from, ...to }, ['copy', '--no-lock', '--from-repo', from.address, ...ids], {
    ...jobOptions,
    // `restic copy` skips an unreadable snapshot with only a warning. Fail on that warning if the snapshot was
    // requested, but ignore damage to other snapshots.
    failsOn:
      ids.length === 0
        ? SKIPPED_PATTERN
        : new RegExp(
            ['could not load snapshots', ...ids.map((id) => `Ignoring .*${id.slice(0, 8)}`)].join('|'),
          ),
  })

/**
 * How much a prune may repack. Repacking frees the unused parts of pack files, for which it reads those files and needs
 * free space. `metered` is for a repository whose reads are downloads.
 */
export type Repacking = 'none' | 'metered' | 'full'

/** A metered prune repacks this share of the repository. The minimum lets it repack one 16 MiB pack of a small one. */
const METERED_REPACK_SHARE = 0.015
const METERED_REPACK_MIN_MIB = 20
const MIB_PER_UNIT: Readonly<Record<string, number>> = { MiB: 1, GiB: 2 ** 10, TiB: 2 ** 20 }

/** Deletes snapshots and prunes their data. */
export async function forgetAndPrune(
  repository: Repository,
  ids: readonly string[],
  repacking: Repacking,
  jobOptions: JobOptions,
): Promise<void> {
  if (ids.length > 0) await runRestic(repository, ['forget', ...ids], jobOptions)
  if (repacking !== 'metered') {
    await runRestic(
      repository,
      ['prune', `--max-repack-size=${repacking === 'full' ? '1G' : '0'}`],
      jobOptions,
    )
    return
  }

  // Only a dry run reports the repository's size including unused data. Both runs share a cache, so that the index and
  // the directory listings are downloaded once.
  await using cache = await createCache()
  const prune = (...args: string[]): Promise<string> =>
    runRestic({ ...repository, cacheDirectory: cache?.path }, ['prune', ...args], jobOptions)

  const forecast = await prune('--dry-run', '--max-repack-size=0', '--quiet=false')
  const [, size = '0', unit = ''] = /^remaining:.* ([\d.]+) (\w+)$/m.exec(forecast) ?? []
  const shareMib = Math.floor(METERED_REPACK_SHARE * Number(size) * (MIB_PER_UNIT[unit] ?? 0))
  await prune(`--max-repack-size=${Math.max(shareMib, METERED_REPACK_MIN_MIB)}M`)
}

/** Checks the repository's structure, and reads a random sample of at least one pack file. */
export const checkRepository = (repository: Repository, percent: number, jobOptions: JobOptions) =>
  runRestic(repository, ['check', '--no-lock', `--read-data-subset=${percent}%`], jobOptions).catch(
    (error: unknown) => {
      const stderr = error instanceof ToolError ? error.outcome.stderr : ''
      // Report damage only if there was no network error, because `restic check` prints "contains errors" for both.
      throw DAMAGE_PATTERN.test(stderr) && !NETWORK_ERROR_PATTERN.test(stderr)
        ? new DamagedRepository(errorText(error))
        : error
    },
  )
