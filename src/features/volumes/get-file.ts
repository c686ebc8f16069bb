/** Streams a file or directory of a backup or of an unused copy to the API client. The app is not affected. */
import { once } from 'node:events'
import { resolve as resolvePath } from 'node:path'
import * as z from 'zod'
import { handleCall, type PeerCallHandler, peerCall } from '../../host/net/rpc/call.ts'
import type { QueryPeer } from '../../host/net/rpc/peers.ts'
import type { FileLine, FileRequest } from './api.ts'
import type { BackupServer } from './backup-server/backup-server.ts'
import { findBackups } from './backup-server/find-backups.ts'
import { otherClaimWarnings, requireCopy } from './backup-server/find-copies.ts'
import { serveRepository } from './backup-server/rest-server.ts'
import { repositorySchema, volumePathSchema } from './calls.ts'
import type { Directory } from './core/copies.ts'
import { JOURNAL_SUFFIXES, type JournalSuffix, journalsSchema } from './core/journals.ts'
import { claimSchema } from './core/record.ts'
import {
  alternativesTo,
  chooseSnapshot,
  type LocatedSnapshot,
  locatedSnapshotSchema,
} from './core/snapshots.ts'
import { forwardError, VolumeError } from './errors.ts'
import { openInCopy } from './machine/read-copy.ts'
import { findInSnapshot, type Repository, readFromSnapshot } from './restic.ts'
import type { Volumes } from './volumes.ts'

/**
 * The peer RPC that asks another server for read-only access to one of its restic repositories. Access lasts until the
 * caller disconnects, so the request sets `follow` to disable the RPC timeout.
 */
const SERVE_REPOSITORY_CALL = peerCall({
  about: 'volume-repository',
  request: z.object({
    claim: claimSchema,
    store: locatedSnapshotSchema.shape.store.exclude(['bucket']),
    follow: z.literal(true),
  }),
  item: repositorySchema,
  isForServers: true,
})

/** The peer RPC that streams a file or folder of a machine's set-aside or unclaimed directory. */
const READ_COPY_CALL = peerCall({
  about: 'volume-copy-file',
  request: z.object({ directory: volumePathSchema, path: z.string(), follow: z.literal(true) }),
  item: z.union([
    z.object({ data: z.string() }),
    z.object({ isFolder: z.boolean(), journals: journalsSchema.optional() }),
  ]),
  isForServers: true,
})
/** A chunk of this size fits a frame of a peer RPC after base64 encoding. */
const CHUNK_BYTES = 32 * 1024

export const readCopyHandler: PeerCallHandler = handleCall(
  READ_COPY_CALL,
  async function* ({ directory, path }, signal) {
    try {
      const { isFolder, journals, chunks } = await openInCopy(directory, path, signal)
      yield { isFolder, journals }
      for await (const chunk of chunks) {
        for (let at = 0; at < chunk.length; at += CHUNK_BYTES) {
          yield { data: Buffer.from(chunk.subarray(at, at + CHUNK_BYTES)).toString('base64') }
        }
      }
    } catch (error) {
      forwardError(error)
    }
  },
)

async function* readCopy(
  volumes: Volumes,
  ask: QueryPeer,
  { claim, path, from }: FileRequest & { readonly from: Directory },
  signal: AbortSignal,
): AsyncGenerator<FileLine> {
  const copy = await volumes.withServer((server) => requireCopy(server, from, signal))
  const warnings = otherClaimWarnings(copy, claim)
  for await (const raw of await ask(
    from.machine,
    READ_COPY_CALL,
    { directory: from.path, path, follow: true },
    signal,
  )) {
    const item = READ_COPY_CALL.item.parse(raw)
    yield 'data' in item
      ? item
      : { backup: null, warnings, tarDepth: item.isFolder ? 1 : null, journals: item.journals }
  }
  signal.throwIfAborted()
}

async function localRepository(
  { localStore, offSiteStores, key }: BackupServer,
  claim: string,
  store: LocatedSnapshot['store'],
): Promise<Repository> {
  const repository = await [localStore, ...offSiteStores]
    .find(({ kind }) => kind === store)
    ?.find(await key(), claim)
  if (repository) return repository
  throw new VolumeError(
    `${localStore.locationName()} cannot read the storage location (${store}) that contains the backup`,
    'run the command on another server',
  )
}

export const serveRepositoryHandler = (volumes: Volumes): PeerCallHandler =>
  handleCall(SERVE_REPOSITORY_CALL, async function* ({ claim, store }, signal) {
    const { promise: servedRepository, resolve, reject } = Promise.withResolvers<Repository>()
    const serving = volumes
      .withServer(async (server) => {
        const accessOptions = { host: server.host(), mayAppend: false, signal, onBytes: () => undefined }
        await serveRepository(
          await localRepository(server, claim, store),
          accessOptions,
          async (repository) => {
            resolve(repository)
            if (!signal.aborted) await once(signal, 'abort')
          },
        )
      })
      .catch(reject)
    yield await servedRepository.catch(forwardError)
    await serving
  })

/** Chooses the backup that the request asks for, and returns it with a repository from which it can be read. */
async function openBackup(server: BackupServer, ask: QueryPeer, request: FileRequest, signal: AbortSignal) {
  const { claim } = request
  const { self, cluster, now } = server.view()
  const { backups, silent: unlisted } = await findBackups(server, claim, signal)
  const backup = chooseSnapshot(backups, request, cluster, now)
  const warnings = unlisted.map(({ name, why: reason }) => `cannot list all backups on ${name}: ${reason}`)
  if (backup === null) {
    throw new VolumeError(
      [`no backup of ${claim} ${backups.length > 0 ? 'is that old' : 'was found'}`, ...warnings].join('; '),
      `see \`muster volume list${backups.length > 0 ? ` ${claim}` : ''}\``,
    )
  }

  if (request.at === null) warnings.push(...Object.values(alternativesTo(backup, backups)).flat())
  if (chooseSnapshot(backups, { ...request, live: true }, cluster, now) !== backup) {
    warnings.push('there is a newer live copy, which you can select with --live')
  }

  const { store } = backup
  if (backup.server === self || store === 'bucket') {
    return { backup, warnings, repository: await localRepository(server, claim, store) }
  }
  // Ask the backup server for access to its restic repository. Keep the RPC stream open, as closing it ends access.
  const items = await ask(backup.server, SERVE_REPOSITORY_CALL, { claim, store, follow: true }, signal)
  return {
    backup,
    warnings,
    repository: SERVE_REPOSITORY_CALL.item.parse((await items[Symbol.asyncIterator]().next()).value),
  }
}

/**
 * Yields a line that describes the backup, and then the file in base64 chunks. A directory is sent as a tar archive.
 */
export async function* getFile(
  volumes: Volumes,
  ask: QueryPeer,
  request: FileRequest,
  disconnected: AbortSignal,
): AsyncGenerator<FileLine> {
  const finished = new AbortController()
  const jobOptions = { signal: AbortSignal.any([disconnected, finished.signal]), isUrgent: true }
  try {
    const { from } = request
    if (from !== undefined) return yield* readCopy(volumes, ask, { ...request, from }, jobOptions.signal)

    const { repository, backup, warnings } = await volumes.withServer((server) =>
      openBackup(server, ask, request, jobOptions.signal),
    )
    const path = resolvePath('/', request.path)
    const find = (suffix: string) => findInSnapshot(repository, backup.id, path + suffix, jobOptions)
    const node = await find('')
    if (node?.type !== 'file' && node?.type !== 'dir') {
      throw new VolumeError(
        node === null
          ? `the backup of ${new Date(backup.at).toISOString()} does not contain ${request.path}`
          : `${request.path} is a ${node.type}, not a regular file or a directory`,
        "specify the path of a file or folder relative to the volume, without the pod's mount path; --at selects an earlier backup",
      )
    }

    const journals: JournalSuffix[] = []
    for (const suffix of node.type === 'file' ? JOURNAL_SUFFIXES : []) {
      const sibling = await find(suffix)
      if (sibling !== null && sibling.type !== 'dir') journals.push(suffix)
    }

    const tarDepth = node.type === 'dir' ? node.path.split('/').length - 1 : null
    yield { backup, warnings, tarDepth, journals }
    for await (const chunk of readFromSnapshot(repository, backup.id, node.path, jobOptions)) {
      yield { data: Buffer.from(chunk).toString('base64') }
    }
  } catch (error) {
    forwardError(error)
  } finally {
    finished.abort()
  }
}
