/**
 * Defines where a server stores volume backups: on its disk, in the backup directory and in the S3 bucket. Each
 * location has one restic repository per PersistentVolumeClaim, at `volumes/ID/NAMESPACE/NAME`. ID is derived from the
 * cluster's backup key, so that several clusters can share a bucket.
 */

import { readdir, realpath, rename, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { sha256Hex } from '../../../host/base/files/checksum.ts'
import { findUnmountedDisk } from '../../../host/base/files/declared-disks.ts'
import { makeDirectoryDurably, syncDirectory } from '../../../host/base/files/durable-file.ts'
import { nullIfMissing } from '../../../host/base/files/read.ts'
import { goOutboundVariables } from '../../../host/base/outbound/proxies.ts'
import { type FolderSettings, volatileFolderProblems } from '../../../host/observe/preflight/volatile-data.ts'
import { S3Destination, type S3Options } from '../../backups/s3-destination.ts'
import { loadS3Keys } from '../../backups/s3-target.ts'
import type { LocatedSnapshot } from '../core/snapshots.ts'
import { VolumeError } from '../errors.ts'
import { requireFreeSpace } from '../free-space.ts'
import { createRepository, type Repository, requireRestic } from '../restic.ts'
import { type JobOptions, removeTree } from '../tools.ts'

export interface BackupStore {
  readonly kind: LocatedSnapshot['store']
  /** The backup location's display name. */
  locationName(): string
  /** Lists the repositories as `NAMESPACE/NAME`. */
  claims(key: string): Promise<string[]>
  /**
   * Returns the claim's restic repository, or null if there is none.
   * @throws if this backup location is unreachable
   */
  find(key: string, claim: string): Promise<Repository | null>
  /**
   * Returns a PersistentVolumeClaim's restic repository, and creates it if necessary.
   * @param template an existing repository whose chunker parameters to copy, so that data is deduplicated between them
   */
  findOrCreate(
    key: string,
    claim: string,
    jobOptions: JobOptions,
    template?: Omit<Repository, 'password'>,
  ): Promise<Repository>
}

export class MissingFolder extends VolumeError {
  override readonly name = 'MissingFolder'
}

/**
 * Derives a separate restic password for each PersistentVolumeClaim, so that an agent can read only the backups of its
 * own volumes. docs/volumes-in-detail.md documents the formula.
 */
const derivePassword = (key: string, claim: string): string => sha256Hex(`${claim}:${key}`)

const repositoryPath = (key: string, claim: string): string =>
  `volumes/${sha256Hex(key).slice(0, 8)}/${claim}`

/**
 * Stores volume backups under the directory `root`. The directory is never created, because it may be an unmounted
 * share, and backups would then fill the local disk.
 */
export function directoryStore(
  kind: 'server' | 'folder',
  root: string,
  displayName: () => string,
  systemRoot = '/',
): BackupStore {
  const repositoryFor = (key: string, claim: string): Repository => ({
    address: join(root, repositoryPath(key, claim)),
    password: derivePassword(key, claim),
  })

  let pendingLookup: Promise<string | null> | null = null

  const find: BackupStore['find'] = async (key, claim) => {
    // Concurrent callers share one lookup of the backup directory. If that is a hanging network share, each separate
    // call would block one of Node's few I/O threads.
    pendingLookup ??= nullIfMissing(realpath(root)).finally(() => {
      pendingLookup = null
    })

    const realRoot = await pendingLookup
    if (realRoot === null) {
      throw new MissingFolder(`${root} does not exist`, 'create that folder, or mount its disk')
    }

    const disk = findUnmountedDisk(realRoot, systemRoot)
    if (disk !== null) {
      throw new VolumeError(
        `the disk at ${disk.mountPoint} is not mounted`,
        `mount the disk, or ${disk.removalHint}`,
      )
    }

    const repository = repositoryFor(key, claim)
    return (await nullIfMissing(stat(repository.address))) === null ? null : repository
  }

  return {
    kind,
    locationName: displayName,
    find,
    async claims(key) {
      const baseRepository = await find(key, '')
      return baseRepository === null
        ? []
        : await listClaimFolders(async (subpath) =>
            (await readdir(join(baseRepository.address, subpath), { withFileTypes: true })).flatMap(
              (entry) => (entry.isDirectory() ? entry.name : []),
            ),
          )
    },
    async findOrCreate(key, claim, jobOptions, template) {
      const repository = repositoryFor(key, claim)
      if ((await find(key, claim)) !== null) return repository

      await requireRestic(jobOptions)
      await requireFreeSpace(root, 0, 'restore')

      // Create the repository under a temporary name, because restic can neither use nor re-create a
      // half-initialised one.
      const partialPath = `${repository.address}_`
      await removeTree(partialPath)
      await makeDirectoryDurably(partialPath)
      await createRepository({ ...repository, address: partialPath }, jobOptions, template)
      await rename(partialPath, repository.address)
      await syncDirectory(dirname(partialPath))
      return repository
    },
  }
}

/** Returns the store of `backups.folder`, if one is configured. It can be read even if a reboot would erase it. */
export function folderStores(settings: FolderSettings, systemRoot = '/'): BackupStore[] {
  const { folder } = settings
  if (folder === null) return []

  const store = directoryStore('folder', folder, () => folder, systemRoot)
  const findOrCreate: BackupStore['findOrCreate'] = async (...args) => {
    const [problem] = await volatileFolderProblems(settings, systemRoot)
    if (problem !== undefined) throw new VolumeError(problem.message, problem.hint)
    return await store.findOrCreate(...args)
  }
  return [{ ...store, findOrCreate }]
}

export function bucketStore(options: S3Options): BackupStore {
  const destination = new S3Destination(options)
  const { region, origin } = options

  const locate = async (key: string, claim: string) => {
    const {
      endpoint,
      bucket,
      prefix,
      isVirtualHosted,
      isThere: exists,
    } = await destination.locate(`${repositoryPath(key, claim)}/config`)
    // With credentials in its environment, restic does not look for them at a cloud's metadata address.
    const { id, secret, sessionToken } = loadS3Keys(options)
    const repository: Repository = {
      address: `s3:${endpoint}/${bucket}/${prefix}${repositoryPath(key, claim)}`,
      password: derivePassword(key, claim),
      args: [`--option=s3.region=${region}`, `--option=s3.bucket-lookup=${isVirtualHosted ? 'dns' : 'path'}`],
      env: {
        ...goOutboundVariables(origin.env),
        AWS_ACCESS_KEY_ID: id,
        AWS_SECRET_ACCESS_KEY: secret,
        AWS_SESSION_TOKEN: sessionToken ?? undefined,
      },
    }
    return { repository, isThere: exists }
  }

  return {
    kind: 'bucket',
    locationName: () => destination.name,
    claims: (key) => listClaimFolders((subpath) => destination.foldersIn(repositoryPath(key, subpath))),
    find: (key, claim) =>
      locate(key, claim).then(({ repository, isThere: exists }) => (exists ? repository : null)),
    async findOrCreate(key, claim, jobOptions, template) {
      const { repository, isThere: exists } = await locate(key, claim)
      if (exists) return repository

      // Clean up after an interrupted `restic init`, whose leftover key file would make every later attempt fail.
      const path = repositoryPath(key, claim)
      const contents = await Promise.all(
        ['index', 'snapshots'].map((folder) => destination.locate(`${path}/${folder}/`)),
      )
      if (contents.every(({ isThere: exists }) => !exists)) await destination.removeBelow(`${path}/keys/`)
      await createRepository(repository, jobOptions, template)
      return repository
    },
  }
}

async function listClaimFolders(foldersIn: (path: string) => Promise<string[]>): Promise<string[]> {
  const paths: string[] = []
  for (const namespace of await foldersIn('')) {
    for (const name of await foldersIn(`${namespace}/`)) paths.push(`${namespace}/${name}`)
  }
  return paths
}
