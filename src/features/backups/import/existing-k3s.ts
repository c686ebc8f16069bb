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
import { etcdUrl } from '../../../host/distribution/etcd/arguments.ts'
import { connectEtcd, type EtcdClient } from '../../../host/distribution/etcd/client.ts'
import { saveSnapshot } from '../../../host/distribution/etcd/snapshot.ts'
import { checkPortFree } from '../../../host/distribution/free-port.ts'
import { SERVER_PASSWORD, wasReset } from '../../../host/distribution/k3s/cluster-reset.ts'
import { readData } from '../../../host/distribution/k3s/data.ts'
import { k3sExitReason } from '../../../host/distribution/k3s/exit-reason.ts'
import { etcdCredentials } from '../../../host/distribution/k3s/observe.ts'
import { k3sPaths, serverPaths } from '../../../host/distribution/k3s/paths.ts'
import { caHash } from '../../../host/distribution/k3s/tokens.ts'
import { findBinary, type InstalledBinary } from '../../../host/distribution/kubernetes/binary/binary.ts'
import { ChecksumCache } from '../../../host/distribution/kubernetes/binary/fetch.ts'
import { API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT } from '../../../host/distribution/kubernetes/paths.ts'
import type { DatastoreSnapshot } from '../../../host/distribution/opened-backup.ts'
import { BackupError } from '../backup-errors.ts'
import { copyServer } from './copy-server.ts'
import { parseServerArguments } from './node-args.ts'

export interface ExistingK3s {
  /** The k3s data directory. */
  readonly data: string
  /** The path of the k3s binary, or null to search the usual paths. */
  readonly binary: string | null
  readonly workDirectory: string
  /** The directories that are searched for programs, in the format of $PATH. */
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

const ETCD_URL = etcdUrl('127.0.0.1', ETCD_CLIENT_PORT)
/** The node IP of the temporary k3s. It cannot be 127.0.0.1, because etcd would bind that address twice. */
const TEMPORARY_NODE_IP = '127.0.0.2'
const POLL_INTERVAL_MS = 500
/** The timeout for converting SQLite to etcd. It is just above the 15 minutes after which k3s itself gives up. */
const CONVERSION_TIMEOUT_MS = 16 * 60_000
const FIND_BINARY_TIMEOUT_MS = 60_000
const STOP_GRACE_MS = 30_000

export async function snapshotExistingK3s(existing: ExistingK3s): Promise<K3sSnapshot> {
  const { data: dataDirectory, workDirectory } = existing
  const paths = serverPaths(dataDirectory)
  const { server: serverDirectory } = paths
  await checkReadable(serverDirectory)

  const { marker, hasLog } = readData(paths)
  if (marker !== null) {
    throw new BackupError(
      `the k3s in ${serverDirectory} is already managed by muster`,
      'use `muster snapshot save` to back up this cluster',
    )
  }

  const sqlitePath = join(serverDirectory, 'db/state.db')
  const isSqlite = !hasLog && existsSync(sqlitePath)
  if (!hasLog && !isSqlite) throw noDatastoreError(serverDirectory)
  const binary = await findK3sBinary(existing)

  const save = async (from: string, droppedPrefixes: readonly string[]): Promise<K3sSnapshot> => ({
    ...(await takeSnapshot(from, join(workDirectory, 'snapshot'), droppedPrefixes)),
    version: binary.version,
  })

  if (await isOpenInAnyProcess(isSqlite ? sqlitePath : join(paths.etcd, 'member/snap/db'))) {
    if (isSqlite) {
      throw new BackupError(
        'k3s is running, and muster can copy its SQLite database only while k3s is stopped',
        'stop it with `systemctl stop k3s`, then run this command again; pods keep running meanwhile',
      )
    }
    return save(serverDirectory, [])
  }

  for (const port of [API_PORT, ETCD_CLIENT_PORT, ETCD_PEER_PORT]) await checkPortFree('127.0.0.1', port)
  existing.onCopy()
  const copyDirectory = join(workDirectory, 'k3s')
  await copyServer(serverDirectory, join(copyDirectory, 'server'), isSqlite)

  const startK3s = createK3sStarter(binary.path, existing.path)
  if (!isSqlite) await resetMembership(startK3s, copyDirectory)
  return withTemporaryK3s(startK3s, copyDirectory, () =>
    save(join(copyDirectory, 'server'), isSqlite ? EXPIRING_KEY_PREFIXES : []),
  )
}

async function checkReadable(serverDirectory: string): Promise<void> {
  try {
    await readdir(serverDirectory)
  } catch (error) {
    if (errorCode(error) === 'EACCES') {
      throw new BackupError(`no permission to read ${serverDirectory}`, 'run this as root')
    }
    throw new BackupError(
      `there is no k3s server in ${serverDirectory}`,
      'run this on a server of the old cluster, or specify the k3s data directory with --data-dir',
    )
  }
}

const noDatastoreError = (serverDirectory: string): BackupError =>
  new BackupError(
    `${serverDirectory} contains neither SQLite nor etcd: this k3s keeps its data in an external database`,
    'export its objects as manifests, with `kubectl get … -o yaml` or Velero: k3s cannot convert an external database to etcd',
  )

function findK3sBinary({
  data: dataDirectory,
  workDirectory,
  binary,
  path,
}: ExistingK3s): Promise<InstalledBinary> {
  const directories = {
    directory: workDirectory,
    runDirectory: workDirectory,
    dataDirectory,
    binDirectory: null,
  }
  const paths = k3sPaths({ root: '/', ...directories })
  const sources = {
    paths,
    configuredBinary: binary,
    store: null,
    checksums: new ChecksumCache(),
    searchPath: path,
  }
  const fetching = { signal: AbortSignal.timeout(FIND_BINARY_TIMEOUT_MS), onProblem: () => undefined }
  return findBinary({ artefacts: [], version: null }, sources, fetching)
}

/**
 * Saves an etcd snapshot.
 * @param droppedPrefixes key prefixes to delete from etcd first; pass none unless etcd runs on a temporary copy
 */
async function takeSnapshot(
  serverDirectory: string,
  path: string,
  droppedPrefixes: readonly string[],
): Promise<Omit<K3sSnapshot, 'version'>> {
  const keys = await etcdCredentials({ server: serverDirectory })
  const caDigest = caHash(await readFile(join(serverDirectory, 'tls/server-ca.crt'), 'utf8').catch(() => ''))
  const token = await readFile(join(serverDirectory, 'token'), 'utf8').catch(() => '')
  // Strip the token's `K10HASH::USER:` prefix instead of splitting at colons, because the password may contain colons.
  const password = token.trim().replace(/^K10[0-9a-f]*::[^:]*:/, '')
  if (keys === null || caDigest === null || password === '') {
    throw new BackupError(
      `${serverDirectory} has no ${password === '' ? 'token' : 'certificates'}`,
      'run this on a working server of the old cluster',
    )
  }

  const etcd = connectEtcd(keys)
  try {
    for (const prefix of droppedPrefixes) await etcd.deleteAll(ETCD_URL, prefix)
    // An empty prefix matches all keys, and a limit of 0 only counts them.
    const { revision, count } = await etcd.list(ETCD_URL, '', 0)
    const nodes = await readNodes(etcd)
    await saveSnapshot(ETCD_URL, keys, path)
    return {
      path,
      cluster: digest(caDigest),
      secrets: { [SERVER_PASSWORD]: password },
      status: { revision, keys: count },
      ...nodes,
      isEncrypted: existsSync(join(serverDirectory, 'cred/encryption-config.json')),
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

const NODE_KEY_PREFIX = '/registry/minions/'
/** The number of Nodes per request. A Node has several kilobytes, and a page must fit into one gRPC message. */
const NODES_PER_PAGE = 20

async function readNodes(etcd: EtcdClient): Promise<Pick<K3sSnapshot, 'nodes' | 'serverArguments'>> {
  const nodes: string[] = []
  let serverArguments: readonly string[] | null = null
  for (let after: string | undefined; ;) {
    const { keys, values } = await etcd.list(ETCD_URL, NODE_KEY_PREFIX, NODES_PER_PAGE, after)
    nodes.push(...keys.map((key) => key.slice(NODE_KEY_PREFIX.length)))
    serverArguments ??= parseServerArguments(values)
    after = keys.at(-1)
    if (keys.length < NODES_PER_PAGE) return { nodes, serverArguments }
  }
}

/**
 * The etcd key prefixes to delete from an imported datastore. These keys normally expire, but lose their leases when
 * k3s converts from SQLite. The `kubernetes` Service would then list the old server's address forever.
 */
const EXPIRING_KEY_PREFIXES = ['/registry/masterleases/', '/registry/peerserverleases/', '/registry/events/']

const temporaryServerFlags = (copyDirectory: string): string[] => [
  'server',
  ...[`--data-dir=${copyDirectory}`, `--write-kubeconfig=${join(copyDirectory, 'kubeconfig')}`],
  ...[
    `--node-ip=${TEMPORARY_NODE_IP}`,
    '--bind-address=127.0.0.1',
    '--disable-agent',
    '--etcd-disable-snapshots',
  ],
  ...[
    '--disable-apiserver',
    '--disable-controller-manager',
    '--disable-scheduler',
    '--disable-cloud-controller',
    '--disable=servicelb',
  ],
  // If the imported cluster encrypts Secrets, pass --secrets-encryption. k3s then saves the encryption key in the
  // datastore, from which the new cluster's servers read it.
  ...(existsSync(join(copyDirectory, 'server/cred/encryption-config.json')) ? ['--secrets-encryption'] : []),
]

type StartK3s = ReturnType<typeof createK3sStarter>

const createK3sStarter = (binary: string, searchPath: string) => (args: readonly string[]) =>
  streamProgram(binary, args, {
    mergesStderr: true,
    cwd: '/',
    graceMs: STOP_GRACE_MS,
    // Ignore the existing config files: they belong to the old cluster, and may name a server to join.
    env: { PATH: searchPath, K3S_CONFIG_FILE: '/dev/null' },
    isEnvWhole: true,
  })

const readOutput = ({ output, ended }: StreamedProgram): Promise<string> => text(output).finally(() => ended)

const conversionError = (output: string): BackupError =>
  new BackupError(
    `k3s could not convert a copy of its datastore: ${k3sExitReason(output).text}`,
    'the original data is unchanged; check whether k3s starts as usual, then try again',
  )

/** Resets the copied etcd member to a single-member cluster, because it has no quorum otherwise. */
async function resetMembership(startK3s: StartK3s, copyDirectory: string): Promise<void> {
  const output = await readOutput(startK3s([...temporaryServerFlags(copyDirectory), '--cluster-reset']))
  if (!wasReset(output)) throw conversionError(output)
}

async function withTemporaryK3s<T>(
  startK3s: StartK3s,
  copyDirectory: string,
  use: () => Promise<T>,
): Promise<T> {
  const k3s = startK3s([...temporaryServerFlags(copyDirectory), '--cluster-init'])
  let hasEnded = false
  const ended = readOutput(k3s).then((output) => {
    hasEnded = true
    return output
  })

  try {
    const startedAt = performance.now()
    while (!(await isConverted(join(copyDirectory, 'server')))) {
      if (hasEnded || performance.now() - startedAt > CONVERSION_TIMEOUT_MS) {
        k3s.stop()
        throw conversionError(await ended)
      }
      await sleep(POLL_INTERVAL_MS)
    }
    return await use()
  } finally {
    k3s.stop()
    await ended
  }
}

/** Whether k3s has finished converting SQLite to etcd, which is the case once it has written its bootstrap data. */
async function isConverted(serverDirectory: string): Promise<boolean> {
  const keys = await etcdCredentials({ server: serverDirectory })
  if (keys === null || existsSync(join(serverDirectory, 'db/state.db'))) return false

  const etcd = connectEtcd(keys)
  try {
    return (await etcd.list(ETCD_URL, '/bootstrap/', 0)).count > 0
  } catch {
    return false
  } finally {
    etcd.close()
  }
}

/** Whether any process has the file open. Without root, only the current user's processes are visible. */
async function isOpenInAnyProcess(path: string): Promise<boolean> {
  const file = await stat(path)
  for (const pid of await listProcesses()) {
    const descriptors = await readdir(`/proc/${pid}/fd`).catch(() => [])
    const openFiles = await Promise.all(
      descriptors.map((fd) => stat(`/proc/${pid}/fd/${fd}`).catch(() => null)),
    )
    if (openFiles.some((openFile) => openFile?.ino === file.ino && openFile.dev === file.dev)) return true
  }
  return false
}
