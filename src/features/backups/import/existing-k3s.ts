/**
 * Takes a snapshot of a k3s server that muster does not manage, without changing its files.
 *
 * A running etcd provides the snapshot directly. Otherwise k3s is started on a copy of the data, on loopback addresses.
 * It then converts SQLite to etcd (`--cluster-init`), or resets the etcd member to a single-member cluster.
 */
import { existsSync } from 'node:fs'
import { readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorCode } from '../../../core/base/error-text.ts'
import { type Digest, digest } from '../../../core/base/ids.ts'
import { listProcesses } from '../../../host/base/processes.ts'
import { type StreamedProgram, streamProgram } from '../../../host/base/run-program.ts'
import { urlOf } from '../../../host/distribution/etcd/arguments.ts'
import { connectEtcd, type EtcdClient } from '../../../host/distribution/etcd/client.ts'
import { saveSnapshot } from '../../../host/distribution/etcd/snapshot.ts'
import { checkPortFree } from '../../../host/distribution/free-port.ts'
import { SERVER_PASSWORD, wasReset } from '../../../host/distribution/k3s/cluster-reset.ts'
import { readData } from '../../../host/distribution/k3s/data.ts'
import { k3sExitReason } from '../../../host/distribution/k3s/exit-reason.ts'
import { etcdCredentials } from '../../../host/distribution/k3s/observe.ts'
import { k3sPaths, serverPaths } from '../../../host/distribution/k3s/paths.ts'
import { caHash } from '../../../host/distribution/k3s/tokens.ts'
import { API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT } from '../../../host/distribution/kubernetes/paths.ts'
import { ChecksumCache } from '../../../host/distribution/kubernetes/program/fetch.ts'
import { findProgram, type InstalledProgram } from '../../../host/distribution/kubernetes/program/program.ts'
import type { DatastoreSnapshot } from '../../../host/distribution/opened-backup.ts'
import { BackupError } from '../backup-errors.ts'
import { copyServer } from './copy-server.ts'
import { serverArgumentsIn } from './node-args.ts'

export interface ExistingK3s {
  readonly data: string
  /** The path of the k3s binary, or null to search the usual paths. */
  readonly program: string | null
  readonly work: string
  readonly path: string
  /** Called before the data is copied and converted, which is slow. */
  onCopy(): void
}

export interface K3sSnapshot extends DatastoreSnapshot {
  readonly version: string
  readonly status: { readonly revision: number; readonly keys: number }
  /** Hash of the cluster's CA. */
  readonly cluster: Digest
  /** The names of the Nodes. */
  readonly nodes: readonly string[]
  /** The arguments of a k3s server. Null if no server has a Node, as with `--disable-agent`. */
  readonly serverArguments: readonly string[] | null
  /** Whether k3s encrypts Secrets at rest. */
  readonly isEncrypted: boolean
}

const URL = urlOf('127.0.0.1', ETCD_CLIENT_PORT)
/** The node IP of the temporary k3s. It cannot be 127.0.0.1, because etcd would bind that address twice. */
const ADDRESS = '127.0.0.2'
const POLL_MS = 500
/** The timeout for converting SQLite to etcd. It is just above the 15 minutes after which k3s itself gives up. */
const CONVERSION_MS = 16 * 60_000
const PROGRAM_MS = 60_000
const END_MS = 30_000

export async function snapshotExistingK3s(existing: ExistingK3s): Promise<K3sSnapshot> {
  const { data, work } = existing
  const paths = serverPaths(data)
  const { server } = paths
  await checkReadable(server)
  const { marker, hasLog } = readData(paths)
  if (marker !== null) {
    throw new BackupError(
      `the k3s in ${server} is already managed by muster`,
      'use `muster snapshot save` to back up this cluster',
    )
  }
  const sqlite = join(server, 'db/state.db')
  const isSqlite = !hasLog && existsSync(sqlite)
  if (!hasLog && !isSqlite) throw noDatastore(server)
  const program = await programOf(existing)

  const save = async (from: string, dropped: readonly string[]): Promise<K3sSnapshot> => ({
    ...(await takeSnapshot(from, join(work, 'snapshot'), dropped)),
    version: program.version,
  })

  if (await isOpen(isSqlite ? sqlite : join(paths.etcd, 'member/snap/db'))) {
    if (isSqlite) {
      throw new BackupError(
        'k3s is running, and muster can copy its SQLite database only while k3s is stopped',
        'stop it with `systemctl stop k3s`, then run this command again; pods keep running meanwhile',
      )
    }
    return save(server, [])
  }
  for (const port of [API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT]) await checkPortFree('127.0.0.1', port)
  existing.onCopy()
  const copy = join(work, 'k3s')
  await copyServer(server, join(copy, 'server'), isSqlite)
  const start = starterOf(program.path, existing.path)
  if (!isSqlite) await resetMembership(start, copy)
  return whileServed(start, copy, () => save(join(copy, 'server'), isSqlite ? EXPIRING : []))
}

async function checkReadable(server: string): Promise<void> {
  try {
    await readdir(server)
  } catch (error) {
    if (errorCode(error) === 'EACCES') {
      throw new BackupError(`no permission to read ${server}`, 'run this as root')
    }
    throw new BackupError(
      `there is no k3s server in ${server}`,
      'run this on a server of the old cluster, or specify the k3s data directory with --data-dir',
    )
  }
}

const noDatastore = (server: string): BackupError =>
  new BackupError(
    `${server} contains neither SQLite nor etcd: this k3s keeps its data in an external database`,
    'export its objects as manifests, with `kubectl get … -o yaml` or Velero: k3s cannot convert an external database to etcd',
  )

function programOf({ data, work, program, path }: ExistingK3s): Promise<InstalledProgram> {
  const directories = { directory: work, runDirectory: work, dataDirectory: data, binDirectory: null }
  const paths = k3sPaths({ root: '/', ...directories })
  const sources = { paths, local: program, store: null, checksums: new ChecksumCache(), path }
  const fetching = { signal: AbortSignal.timeout(PROGRAM_MS), onProblem: () => undefined }
  return findProgram({ artefacts: [], version: null }, sources, fetching)
}

/**
 * Saves an etcd snapshot.
 * @param dropped key prefixes to delete from etcd first; pass none unless etcd runs on a temporary copy of the data
 */
async function takeSnapshot(
  server: string,
  path: string,
  dropped: readonly string[],
): Promise<Omit<K3sSnapshot, 'version'>> {
  const keys = await etcdCredentials({ server })
  const authority = caHash(await readFile(join(server, 'tls/server-ca.crt'), 'utf8').catch(() => ''))
  const token = await readFile(join(server, 'token'), 'utf8').catch(() => '')
  // Strip the token's `K10HASH::USER:` prefix instead of splitting at colons, because the password may contain colons.
  const password = token.trim().replace(/^K10[0-9a-f]*::[^:]*:/, '')
  if (keys === null || authority === null || password === '') {
    throw new BackupError(
      `${server} has no ${password === '' ? 'token' : 'certificates'}`,
      'run this on a working server of the old cluster',
    )
  }
  const etcd = connectEtcd(keys)
  try {
    for (const prefix of dropped) await etcd.deleteAll(URL, prefix)
    const { revision, count } = await etcd.list(URL, '', 0)
    const nodes = await nodesIn(etcd)
    await saveSnapshot(URL, keys, path)
    return {
      path,
      cluster: digest(authority),
      secrets: { [SERVER_PASSWORD]: password },
      status: { revision, keys: count },
      ...nodes,
      isEncrypted: existsSync(join(server, 'cred/encryption-config.json')),
    }
  } catch (error) {
    throw new BackupError(
      `could not save a snapshot of k3s’ etcd: ${(error as Error).message}`,
      'check whether k3s works (`k3s kubectl get nodes`), then try again',
    )
  } finally {
    etcd.close()
  }
}

const NODES = '/registry/minions/'
/** The number of Nodes per request. A Node has several kilobytes, and a page must fit into one gRPC message. */
const PAGE = 20

async function nodesIn(etcd: EtcdClient): Promise<Pick<K3sSnapshot, 'nodes' | 'serverArguments'>> {
  const nodes: string[] = []
  let serverArguments: readonly string[] | null = null
  for (let after: string | undefined; ; ) {
    const { keys, values } = await etcd.list(URL, NODES, PAGE, after)
    nodes.push(...keys.map((key) => key.slice(NODES.length)))
    serverArguments ??= serverArgumentsIn(values)
    after = keys.at(-1)
    if (keys.length < PAGE) return { nodes, serverArguments }
  }
}

/**
 * The etcd key prefixes to delete from an imported datastore. These keys normally expire, but lose their leases when
 * k3s converts from SQLite. The `kubernetes` Service would then list the old server's address forever.
 */
const EXPIRING = ['/registry/masterleases/', '/registry/peerserverleases/', '/registry/events/']

const flagsIn = (copy: string): string[] => [
  'server',
  ...[`--data-dir=${copy}`, `--write-kubeconfig=${join(copy, 'kubeconfig')}`],
  ...[`--node-ip=${ADDRESS}`, '--bind-address=127.0.0.1', '--disable-agent', '--etcd-disable-snapshots'],
  ...[
    '--disable-apiserver',
    '--disable-controller-manager',
    '--disable-scheduler',
    '--disable-cloud-controller',
    '--disable=servicelb',
  ],
  // If the imported cluster encrypts Secrets, pass --secrets-encryption. k3s then saves the encryption key in the
  // datastore, from which the new cluster's servers read it.
  ...(existsSync(join(copy, 'server/cred/encryption-config.json')) ? ['--secrets-encryption'] : []),
]

type Start = ReturnType<typeof starterOf>

const starterOf = (program: string, path: string) => (args: readonly string[]) =>
  streamProgram(program, args, {
    mergesStderr: true,
    cwd: '/',
    graceMs: END_MS,
    // Ignore the existing config files: they belong to the old cluster, and may name a server to join.
    env: { PATH: path, K3S_CONFIG_FILE: '/dev/null' },
    isEnvWhole: true,
  })

const outputOf = ({ output, ended }: StreamedProgram): Promise<string> => text(output).finally(() => ended)

const failed = (output: string): BackupError =>
  new BackupError(
    `k3s could not convert a copy of its datastore: ${k3sExitReason(output).text}`,
    'the original data is unchanged; check whether k3s starts as usual, then try again',
  )

/** Resets the copied etcd member to a single-member cluster, because it has no quorum otherwise. */
async function resetMembership(start: Start, copy: string): Promise<void> {
  const all = await outputOf(start([...flagsIn(copy), '--cluster-reset']))
  if (!wasReset(all)) throw failed(all)
}

async function whileServed<T>(start: Start, copy: string, use: () => Promise<T>): Promise<T> {
  const k3s = start([...flagsIn(copy), '--cluster-init'])
  let hasEnded = false
  const ended = outputOf(k3s).then((all) => {
    hasEnded = true
    return all
  })
  try {
    const begun = performance.now()
    while (!(await isConverted(join(copy, 'server')))) {
      if (hasEnded || performance.now() - begun > CONVERSION_MS) {
        k3s.stop()
        throw failed(await ended)
      }
      await sleep(POLL_MS)
    }
    return await use()
  } finally {
    k3s.stop()
    await ended
  }
}

/** Whether k3s has finished converting SQLite to etcd, which is the case once it has written its bootstrap data. */
async function isConverted(server: string): Promise<boolean> {
  const keys = await etcdCredentials({ server })
  if (keys === null || existsSync(join(server, 'db/state.db'))) return false
  const etcd = connectEtcd(keys)
  try {
    return (await etcd.list(URL, '/bootstrap/', 0)).count > 0
  } catch {
    return false
  } finally {
    etcd.close()
  }
}

/** Whether any process has the file open. Without root, only the current user's processes are visible. */
async function isOpen(path: string): Promise<boolean> {
  const file = await stat(path)
  for (const pid of await listProcesses()) {
    const open = await readdir(`/proc/${pid}/fd`).catch(() => [])
    const found = await Promise.all(open.map((fd) => stat(`/proc/${pid}/fd/${fd}`).catch(() => null)))
    if (found.some((one) => one?.ino === file.ino && one.dev === file.dev)) return true
  }
  return false
}
