/** Decrypts a backup for a restore, and deletes the decrypted copy if no restore follows. */
import { existsSync } from 'node:fs'
import { readdir, rm, stat, utimes } from 'node:fs/promises'
import { dirname, isAbsolute, join } from 'node:path'
import type { Digest } from '../../core/base/ids.ts'
import type { Token } from '../../core/base/token.ts'
import type { Manifest } from '../../core/kubernetes/settings.ts'
import { makeDirectoryDurably } from '../../host/base/files/durable-file.ts'
import { openedBackupPath } from '../../host/distribution/opened-backup.ts'
import { assertFreeSpace } from '../../host/downloads/store.ts'
import { locateAddress } from '../../host/net/shared-address/network-interface.ts'
import { BackupError, unknownTokenError } from './backup-errors.ts'
import { checkBackup, isEncryptedWith, openBackup } from './backup-file.ts'
import { type BackupLocations, isServer } from './backup-locations.ts'
import { type ClusterSetup, listUploadedImages } from './core/setup.ts'
import { BackupFolder } from './destination.ts'
import { withFlagsOfDropIns } from './drop-in-flags.ts'
import { findBackup } from './find-backup.ts'
import { adoptManifests, buildTakeover, imageWarnings, setupWarnings, unpackManifests } from './takeover.ts'
import type { BackupOptions, RecoverableBackup } from './types.ts'

/** How long the user has to confirm a restore. */
const UNPACKED_TTL_MS = 60 * 60_000

/**
 * Finds, decrypts and validates a backup in preparation for a restore.
 * @param withSetup true if the cluster's settings and uploaded container images are restored too
 */
export async function openForRestore(
  from: string,
  providedToken: Token | null,
  locations: BackupLocations,
  options: BackupOptions,
  withSetup: boolean,
): Promise<RecoverableBackup> {
  const { directory, distribution, log } = options
  const cluster = locations.cluster()
  if (!isServer(cluster)) {
    throw new BackupError(
      'cannot restore a backup: this node is not a server',
      `run this on a server: ${cluster.servers.map(({ name }) => name).join(', ')}`,
    )
  }

  try {
    const path = await findBackup(from, cluster, locations, log)
    const tokens = [providedToken, ...options.tokens()].filter((token) => token !== null)
    const checked = await checkBackup(path, from)
    const { about, id } = checked
    if (about.kind !== cluster.kind) {
      throw new BackupError(
        `${from} is a backup of ${about.kind}, but this cluster runs ${cluster.kind}`,
        `create a cluster with \`distribution: {kind: ${about.kind}}\`, and restore the backup there`,
      )
    }

    const token = tokens.find((candidate) => isEncryptedWith(candidate, about))
    if (token === undefined) throw unknownTokenError(from)

    await makeDirectoryDurably(directory)
    await assertFreeSpace(directory, about.bytes, from)
    // Name the directory after the backup's ID, so that unpacking the same backup twice does not leave two copies.
    const unpackDirectory = openedBackupPath(directory, id)
    const opened = await openBackup(path, [token], unpackDirectory, from)
    await distribution.checkBackup(opened)

    const { kind } = cluster
    const { k3s } = cluster.setup.settings
    const setup = opened.settings?.setup ?? null
    const otherSettings = opened.settings?.other ?? {}
    if (kind === 'etcd' || k3s === null) {
      return { ...checked, setup, otherSettings, lostImages: [], takeover: null }
    }

    if (options.settings.isDrill) await refuseKubeVip(setup)
    const recorded = opened.settings && (await withFlagsOfDropIns(opened.settings, k3s, opened.path))
    // If the cluster's settings are restored too, ignore the backup's k3s arguments here. A warning that they differ
    // from the current arguments would be pointless, because the current arguments are about to be replaced.
    const savedSettings = withSetup && recorded?.setup ? { ...recorded, args: null } : recorded
    const takeover = buildTakeover(
      savedSettings,
      { kind, settings: k3s, isSameCluster: about.cluster === cluster.id },
      from,
    )
    await unpackManifests(savedSettings, takeover, unpackDirectory)

    const sources = [
      ...(isAbsolute(from) ? [new BackupFolder(dirname(from), dirname(from), false)] : []),
      ...locations.offSite,
    ]
    const lostImages: RecoverableBackup['lostImages'][number][] = []
    for (const image of withSetup && setup ? listUploadedImages(setup) : []) {
      const reason = await locations.images.fetch(image, about.cluster, token, sources)
      if (reason !== null) lostImages.push({ ...image, why: reason })
    }

    const warnings = [
      ...takeover.remarks,
      ...(savedSettings && withSetup ? await imageWarnings(savedSettings, setup?.archives ?? []) : []),
      ...(setup && !withSetup ? setupWarnings(setup, cluster.setup, from) : []),
    ]

    return {
      ...checked,
      setup,
      otherSettings,
      lostImages,
      volumes: savedSettings?.volumes,
      takeover: { ...takeover, remarks: warnings },
    }
  } finally {
    await rm(locations.workDirectory, { recursive: true, force: true })
  }
}

/**
 * Refuses a test restore (`backups.drill`) if the backup uses kube-vip with an IP address in this machine's network.
 * The restored kube-vip pods would take that address away from the production cluster.
 */
async function refuseKubeVip(setup: ClusterSetup | null): Promise<void> {
  const address = setup?.settings.k3s?.kubevip?.eip
  if (address !== undefined && (await locateAddress(address)).kind !== 'none') {
    throw new BackupError(
      `the backup contains kube-vip, which would take the address ${address} from the live cluster`,
      'run this test restore in a different network than the live cluster',
    )
  }
}

/**
 * Restarts the expiry time of an unpacked backup, and adds its manifests to the content store. Returns the manifests,
 * or null if the backup is no longer unpacked or its manifests are damaged.
 */
export async function retainUnpackedBackup(
  id: Digest,
  options: BackupOptions,
): Promise<readonly Manifest[] | null> {
  const unpackDirectory = openedBackupPath(options.directory, id)
  if (!existsSync(join(unpackDirectory, 'snapshot'))) return null

  const now = new Date(options.clock.now())
  await utimes(unpackDirectory, now, now)
  return options.cluster()?.setup.settings.k3s == null ? [] : adoptManifests(unpackDirectory, options.content)
}

/** Deletes unpacked backups that have been unused for an hour, because they contain secrets. */
export async function deleteStaleUnpacked({ directory, clock }: BackupOptions): Promise<void> {
  const unpackRoot = join(directory, 'open')
  for (const id of await readdir(unpackRoot).catch(() => [])) {
    const { mtimeMs } = await stat(join(unpackRoot, id))
    if (clock.now() - mtimeMs > UNPACKED_TTL_MS) {
      await rm(join(unpackRoot, id), { recursive: true, force: true })
    }
  }
}
