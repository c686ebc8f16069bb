/** Backs up a k3s cluster that muster does not manage, encrypted with the token of the cluster that will import it. */
import { mkdir, rm, stat } from 'node:fs/promises'
import { errorText } from '../../../core/base/error-text.ts'
import type { Token } from '../../../core/base/token.ts'
import { DatastoreError } from '../../../host/distribution/datastore-problems.ts'
import { SEARCH_PATH } from '../../../host/distribution/kubernetes/paths.ts'
import { nodeName } from '../../../host/state/identity/claim.ts'
import { BackupError } from '../backup-errors.ts'
import { checkBackup, encryptBackup } from '../backup-file.ts'
import { extractFixedFlags, type SavedSettings } from '../saved-settings.ts'
import { type ExistingK3s, type K3sSnapshot, snapshotExistingK3s } from './existing-k3s.ts'
import { filesNamedInArgs, type NeededSettings, neededSettings } from './node-args.ts'

export interface ExistingBackupOptions extends Omit<ExistingK3s, 'workDirectory' | 'path'> {
  /** The output file. Temporary files are created next to it. */
  readonly file: string
  readonly name: string
  readonly node: string
  readonly at: Date
  readonly token: Token
}

export interface ExistingBackup extends Pick<K3sSnapshot, 'version'> {
  readonly bytes: number
  /** The number of keys in etcd. */
  readonly keys: number
  /** The settings that the new cluster needs to use the imported datastore, or null if they are unknown. */
  readonly requiredSettings: NeededSettings | null
  /**
   * Whether the command-line arguments of the imported k3s server were found. Without them, the only setting that
   * muster can derive for the new cluster is whether Secrets are encrypted.
   */
  readonly isComplete: boolean
  /** The files that the imported k3s arguments refer to, such as an audit policy. */
  readonly files: readonly string[]
  /** The Nodes to which muster would give a different name. */
  readonly renamedNodes: readonly { readonly from: string; readonly to: string }[]
}

const FORMER_NETWORK_NAME = 'its former cluster'

export async function backUpExistingK3s(options: ExistingBackupOptions): Promise<ExistingBackup> {
  const { file, name, node, at, token } = options
  const workDirectory = `${file}.work`
  try {
    await rm(workDirectory, { recursive: true, force: true })
    await mkdir(workDirectory, { mode: 0o700 })
  } catch (error) {
    throw new BackupError(
      `${file} cannot be written: ${errorText(error)}`,
      'specify a file on a writable disk with enough space',
    )
  }

  try {
    const snapshot = await snapshotExistingK3s({ ...options, workDirectory, path: SEARCH_PATH })
    const { cluster, version, status, serverArguments, isEncrypted, nodes } = snapshot

    const isComplete = serverArguments !== null
    const requiredSettings =
      isComplete || isEncrypted ? neededSettings(serverArguments ?? [], isEncrypted) : null
    const args = requiredSettings?.args ?? []
    const fixedFlags = isComplete ? extractFixedFlags(args) : { 'secrets-encryption': String(isEncrypted) }
    const settings: SavedSettings = { manifests: [], fixed: fixedFlags, args: isComplete ? [...args] : null }

    const { size } = await stat(snapshot.path)
    const header = {
      name,
      at: at.getTime(),
      cluster,
      network: FORMER_NETWORK_NAME,
      node,
      kind: 'k3s',
    } as const
    await encryptBackup(
      { ...snapshot, settings },
      { ...header, version, bytes: size, status, isScheduled: false },
      token,
      file,
    )

    const { bytes } = await checkBackup(file)
    const renamed = nodes.map((from) => ({ from, to: nodeName(from) })).filter(({ from, to }) => from !== to)
    return {
      bytes,
      version,
      keys: status.keys,
      requiredSettings,
      isComplete,
      files: filesNamedInArgs(args),
      renamedNodes: renamed,
    }
  } catch (error) {
    throw error instanceof DatastoreError ? new BackupError(error.problem.message, error.problem.hint) : error
  } finally {
    await rm(workDirectory, { recursive: true, force: true })
  }
}
