/**
 * Records the settings with which k3s or k0s was last started, so that muster can tell whether a restart is needed.
 * They cannot be read from the process, because k3s overwrites its command line. Also records the CA with which an
 * agent was started, and the etcd snapshot that was taken before the last rollout.
 */
import { existsSync } from 'node:fs'
import { readdir, rm, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import * as z from 'zod'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { syncFiles, writeDurably } from '../../../base/files/durable-file.ts'
import { readJsonFile } from '../../../base/files/json.ts'

const startedSchema = z.object({
  version: z.literal(1),
  role: z.enum(['server', 'agent']),
  /** The node name. It is null in files written by older muster releases. */
  name: z.string().max(63).nullable().default(null),
  revision: z.number().int().min(0),
  /** The SHA-256 of all settings that require a restart of k3s or k0s when they change. */
  digest: z.string().regex(/^[0-9a-f]{64}$/),
  /** The SHA-256 of the machine's proxy settings that containerd was given. It is absent if there was no proxy. */
  proxy: z.string().max(64).optional(),
  /** The version of k3s or k0s that was started. Despite its name, this field is used for both. */
  k3s: z.string().max(128),
  /** Set if that version ran in place of the machine's own binary, which the servers' version ruled out. */
  isSubstitute: z.literal(true).optional(),
  /** The version that began to restore a backup or snapshot since that start, and the epoch of the restored data. */
  restored: z.object({ epoch: z.number().int().min(1), version: z.string().max(128) }).optional(),
  /** The data directories in use that a reboot erases. 0.9.0 did not record them. */
  volatile: z.array(z.string()).optional(),
  /** The address of the control plane server that k3s or k0s was told to join at its last start. */
  target: z.string().max(64).nullable(),
  /** The checksums of the binaries and image archives with which k3s or k0s was last started. */
  artefacts: z.array(z.string()).default([]),
  /** The checksums of the previously used binaries and image archives, which are kept for a rollback. */
  before: z.array(z.string()).default([]),
})
const withoutVersion = startedSchema.transform(({ version: _, ...started }) => started)
export type LastStart = z.infer<typeof withoutVersion>

export function readLastStart(stateDirectory: string): LastStart | null {
  return readJsonFile(startedPath(stateDirectory), withoutVersion)
}

export const writeLastStart = (stateDirectory: string, started: LastStart): Promise<void> =>
  writeDurably(startedPath(stateDirectory), `${JSON.stringify({ version: 1, ...started })}\n`)

const authoritySchema = z.strictObject({ version: z.literal(1), clusterId: z.string().max(64).nullable() })

/** Returns the hash of the cluster CA with which this agent was last started. */
function readAuthority(stateDirectory: string): string | null {
  return readJsonFile(join(stateDirectory, 'authority.json'), authoritySchema)?.clusterId ?? null
}

export const readLastStartWithCa = (
  stateDirectory: string,
): { lastStart: LastStart | null; authority: string | null } => ({
  lastStart: readLastStart(stateDirectory),
  authority: readAuthority(stateDirectory),
})

export async function recordStart(
  stateDirectory: string,
  { role, clusterId }: Pick<KubernetesSpec, 'role' | 'clusterId'>,
  started: LastStart,
): Promise<void> {
  const text = `${JSON.stringify({ version: 1, clusterId })}\n`
  if (role === 'agent') await writeDurably(join(stateDirectory, 'authority.json'), text)
  await writeLastStart(stateDirectory, started)
}

const startedPath = (stateDirectory: string): string => join(stateDirectory, 'started.json')

const snapshotSchema = z.strictObject({ version: z.literal(1), name: z.string(), file: z.string() })

/** Returns the name of the last etcd snapshot taken before a rollout, or null if its file no longer exists. */
export function readSnapshotName(stateDirectory: string): string | null {
  const snapshot = readJsonFile(join(stateDirectory, 'snapshot.json'), snapshotSchema)
  return snapshot !== null && existsSync(snapshot.file) ? snapshot.name : null
}

/** This record has a file of its own, because earlier releases reject unknown fields in snapshot.json. */
const snapshotVersionSchema = z.object({ version: z.literal(1), name: z.string(), k3s: z.string().max(128) })
const snapshotVersionPath = (stateDirectory: string): string => join(stateDirectory, 'snapshot-version.json')

/**
 * Returns the version that made the snapshot of an OS rollout, or null if it is not recorded. A retried upgrade takes a
 * new snapshot, when the servers may already run the new image's version.
 */
export function readSnapshotVersion(stateDirectory: string, name: string | null): string | null {
  const record = readJsonFile(snapshotVersionPath(stateDirectory), snapshotVersionSchema)
  return record !== null && record.name === name ? record.k3s : null
}

export async function recordSnapshot(stateDirectory: string, name: string, file: string): Promise<void> {
  await syncFiles([file])

  const k3s = readLastStart(stateDirectory)?.k3s
  if (k3s !== undefined && name.startsWith('muster-os-')) {
    await writeDurably(snapshotVersionPath(stateDirectory), `${JSON.stringify({ version: 1, name, k3s })}\n`)
  }

  await writeDurably(join(stateDirectory, 'snapshot.json'), `${JSON.stringify({ version: 1, name, file })}\n`)
  await deleteOldSnapshots(dirname(file))
}

/** How many snapshots are kept for each kind of rollout. */
const SNAPSHOTS_KEPT = 2
/** The name prefixes of the snapshots taken before OS rollouts and before settings rollouts. */
const ROLLOUT_SNAPSHOT_PATTERNS = [/^muster-os-\d+-[0-9a-f]{8}-/, /^muster-\d+-[0-9a-f]{8}-/] as const

/** Prunes muster's rollout snapshots. k3s' own retention works per name, and every rollout uses a new name. */
async function deleteOldSnapshots(directory: string): Promise<void> {
  const names = await readdir(directory)
  for (const pattern of ROLLOUT_SNAPSHOT_PATTERNS) {
    const snapshotPaths = names.filter((name) => pattern.test(name)).map((name) => join(directory, name))
    const datedSnapshots = await Promise.all(
      snapshotPaths.map(async (path) => ({ path, modifiedAt: (await stat(path)).mtimeMs })),
    )
    const oldSnapshots = datedSnapshots.sort((a, b) => b.modifiedAt - a.modifiedAt).slice(SNAPSHOTS_KEPT)
    for (const { path } of oldSnapshots) await rm(path, { force: true })
  }
}
