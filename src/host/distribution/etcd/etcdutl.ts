/** Inspects and restores etcd snapshots with etcdutl, or with etcdctl before etcd 3.6. The API cannot do this. */
import { dirname, join } from 'node:path'
import * as z from 'zod'
import { runProgram } from '../../base/run-program.ts'
import { noEtcdutl, restoreFailed } from '../datastore-problems.ts'
import { ETCD_SNAPSHOT_TIMEOUT_MS } from '../timing.ts'

const TOOL_NAMES = ['etcdutl', 'etcdctl'] as const

/** Runs etcdutl or etcdctl. It looks in the directory of the etcd `binary` first, and then in PATH. */
async function runEtcdutl(binary: string, args: readonly string[]): Promise<string> {
  for (const tool of [...TOOL_NAMES.map((name) => join(dirname(binary), name)), ...TOOL_NAMES]) {
    const result = await runProgram(tool, args, {
      timeoutMs: ETCD_SNAPSHOT_TIMEOUT_MS,
      env: { PATH: process.env.PATH, ETCDCTL_API: '3' },
      isEnvWhole: true,
    })
    if (result.errno === 'ENOENT') continue
    if (!result.ok) throw restoreFailed(result.why)
    return result.stdout
  }

  throw noEtcdutl()
}

const statusSchema = z.object({ revision: z.number(), totalKey: z.number() })

export interface SnapshotStatus {
  readonly revision: number
  readonly keys: number
}

export async function snapshotStatus(binary: string, path: string): Promise<SnapshotStatus> {
  const text = await runEtcdutl(binary, ['snapshot', 'status', path, '--write-out=json'])
  const { revision, totalKey: keys } = statusSchema.parse(JSON.parse(text))
  return { revision, keys }
}

export interface RestoredMember {
  readonly name: string
  readonly peerUrl: string
  readonly token: string
  /** The directory to restore into, which must not exist yet. */
  readonly dataDirectory: string
}

/**
 * The minimum amount by which a restore raises etcd's revision. The result must exceed any revision that clients saw
 * after the snapshot was taken. This amount equals more than a week of 1,000 writes per second.
 */
const REVISION_BUMP_MIN = 1e9
/**
 * A restore sets etcd's revision to at least the Unix time in milliseconds times this factor. No etcd cluster writes
 * that fast, so the new revision exceeds all earlier ones.
 */
const REVISIONS_PER_MS = 100

/**
 * Returns the `etcdutl snapshot restore` flags that raise etcd's revision and mark all earlier revisions as compacted,
 * if etcdutl supports them. A client that resumes a watch then gets an error and reloads its data, instead of keeping a
 * stale cache. The new revision is based on the current time, so that restoring a snapshot again raises it further.
 */
async function revisionFlags(binary: string, snapshot: string): Promise<string[]> {
  if (!(await runEtcdutl(binary, ['snapshot', 'restore', '--help'])).includes('--bump-revision')) return []

  const { revision } = await snapshotStatus(binary, snapshot)
  return [
    `--bump-revision=${Math.max(REVISION_BUMP_MIN, Date.now() * REVISIONS_PER_MS - revision)}`,
    '--mark-compacted',
  ]
}

/** Restores a snapshot as the data directory of a new single-member etcd cluster. */
export async function restoreSnapshot(
  binary: string,
  snapshot: string,
  { name, peerUrl, token, dataDirectory }: RestoredMember,
): Promise<void> {
  await runEtcdutl(binary, [
    ...['snapshot', 'restore', snapshot, `--data-dir=${dataDirectory}`, `--name=${name}`],
    `--initial-cluster=${name}=${peerUrl}`,
    `--initial-advertise-peer-urls=${peerUrl}`,
    `--initial-cluster-token=${token}`,
    ...(await revisionFlags(binary, snapshot)),
  ])
}
