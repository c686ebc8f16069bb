/** Keeps k3s and k0s from storing the datastore, its snapshots or volumes where a reboot would erase them. */
import { join } from 'node:path'
import type { HostProblem } from '../../../../core/base/problem.ts'
import type { KubernetesSettings } from '../../../../core/kubernetes/settings.ts'
import type { KubernetesSpec } from '../../../../core/plan/specs.ts'
import { resolveSymlinks } from '../../../base/files/mounts.ts'
import { volatileMountReason } from '../../../state/ephemeral.ts'
import { DatastoreError } from '../../datastore-problems.ts'
import { ownerK3sSettings } from '../../k3s/drop-ins.ts'
import { K3S_CONFIG_PATH } from '../../k3s/paths.ts'
import type { KubernetesPaths } from '../paths.ts'
import { readLastStart, writeLastStart } from './last-start.ts'

interface VolatileDirectory {
  readonly path: string
  readonly contents: string
  /** The configuration key or flag that selects the directory. */
  readonly setting: string
  readonly reason: string
}

/** These parts of the data directory may be mounts or symlinks of their own. */
const DATA_PARTS = { k3s: ['.', 'server/db/etcd', 'storage'], k0s: ['.', 'etcd'] }
/** The arguments of k3s servers that name a directory, by the role of the machines that write to it. */
const AGENT_FLAGS = { 'default-local-storage-path': 'local volumes' }
const K3S_FLAGS = { agent: AGENT_FLAGS, server: { ...AGENT_FLAGS, 'etcd-snapshot-dir': 'etcd snapshots' } }

export function volatileDirectories(
  { kind, role }: Pick<KubernetesSpec, 'kind' | 'role'>,
  dataDirectory: string,
  settings: KubernetesSettings | null,
  root: string,
): VolatileDirectory[] {
  const directories = DATA_PARTS[kind].map((part) => ({
    path: join(dataDirectory, part),
    contents: `the data of ${kind}`,
    setting: 'distribution.data_dir',
  }))

  for (const [flag, contents] of kind === 'k3s' ? Object.entries(K3S_FLAGS[role]) : []) {
    const path = ownerK3sSettings(settings, 'server', join(root, K3S_CONFIG_PATH)).value(flag)
    if (path) directories.push({ path, contents, setting: `--${flag}` })
  }

  return directories.flatMap((directory) => {
    const reason = volatileMountReason(resolveSymlinks(directory.path), root)
    return reason === null ? [] : { ...directory, reason }
  })
}

export const volatileProblem = ({ path, contents, setting, reason }: VolatileDirectory): HostProblem => ({
  code: 'disk.ephemeral',
  message: `${path} is for ${contents}, but does not survive a reboot: ${reason}`,
  hint: `mount a disk there, or change ${setting}, and move any existing data before the next reboot. In a lab, set \`muster.allow_ephemeral: true\``,
})

/** Refuses a volatile directory that the last start did not use. A machine that already runs that way keeps running. */
export class VolatileDirectoryGuard {
  readonly #paths: Pick<KubernetesPaths, 'data' | 'state'>
  readonly #root: string
  readonly #isEnabled: boolean

  constructor(paths: Pick<KubernetesPaths, 'data' | 'state'>, root: string, isEnabled: boolean) {
    this.#paths = paths
    this.#root = root
    this.#isEnabled = isEnabled
  }

  /** Adds the directories that are in use to a record of 0.9.0, so that later changes are noticed. */
  async adopt(spec: GuardedSpec): Promise<void> {
    const lastStart = readLastStart(this.#paths.state)
    if (lastStart === null || lastStart.volatile !== undefined) return

    const volatile = this.#directories(spec).map(({ path }) => path)
    // A full disk must not stop the machine. The next pass tries again.
    await writeLastStart(this.#paths.state, { ...lastStart, volatile }).catch(() => undefined)
  }

  /** Throws if the spec has a new volatile directory. Returns the paths to record with the start. */
  check(spec: GuardedSpec): string[] {
    const directories = this.#directories(spec)
    const lastStart = readLastStart(this.#paths.state)
    const usedPaths = lastStart === null ? [] : lastStart.volatile

    const newDirectory = usedPaths && directories.find(({ path }) => !usedPaths.includes(path))
    if (this.#isEnabled && newDirectory !== undefined) throw new DatastoreError(volatileProblem(newDirectory))
    return directories.map(({ path }) => path)
  }

  #directories(spec: GuardedSpec): VolatileDirectory[] {
    return volatileDirectories(spec, this.#paths.data, spec.settings, this.#root)
  }
}

type GuardedSpec = Pick<KubernetesSpec, 'kind' | 'role' | 'settings'>
