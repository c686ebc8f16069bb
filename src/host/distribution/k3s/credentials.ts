/**
 * Discards k3s keys, certificates and passwords that a power cut has corrupted. k3s never fsyncs these files, and
 * trusts any that exist. It writes them at the first start, at renewals and at restores, and rewrites the CAs whenever
 * a shared file differs from the datastore's copy. k3s regenerates missing files, or reads them from the datastore.
 *
 * This module also flushes those files, and creates the node password durably.
 */
import { createPrivateKey, randomBytes, X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { makeDirectoryDurably, syncFiles, writeDurably } from '../../base/files/durable-file.ts'
import { jsonOrNull } from '../../base/files/json.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import { discardCorruptFile, isBlankFile, listFiles } from '../kubernetes/power-cut/torn-files.ts'
import type { K3sPaths } from './paths.ts'

/** Discards corrupt credential files and the files that depend on them. Returns their paths. k3s must be stopped. */
export async function discardTornCredentials(paths: K3sPaths): Promise<string[]> {
  const texts = new Map<string, string>()
  for (const path of await credentialFiles(paths)) texts.set(path, (await readIfExists(path)) ?? '')

  const intactFiles = new Map([...texts].filter(([path, text]) => !isTorn(path, text)))
  const stalePaths = [...intactFiles.keys()].filter((path) => isStale(path, intactFiles, paths))
  const discardedPaths = [...stalePaths, ...[...texts.keys()].filter((path) => !intactFiles.has(path))]

  for (const path of discardedPaths) await discardCorruptFile(path)
  return discardedPaths
}

export const syncCredentials = async (paths: K3sPaths): Promise<void> =>
  syncFiles(await credentialFiles(paths))

/**
 * Creates k3s' node password file and flushes it to disk before k3s starts. Servers accept only the first password that
 * a node presents. k3s does not flush a password that it generates, so a power cut could lock the node out.
 * The copy in muster's state takes precedence, because an OS upgrade can replace /etc.
 */
export async function ensureNodePassword({ nodePassword, savedNodePassword }: K3sPaths): Promise<void> {
  const savedPassword = await readPassword(savedNodePassword)
  const currentPassword = await readPassword(nodePassword)
  const password = savedPassword ?? currentPassword ?? `${randomBytes(16).toString('hex')}\n`

  if (savedPassword === null) {
    await makeDirectoryDurably(dirname(savedNodePassword))
    await writeDurably(savedNodePassword, password)
  }

  if (currentPassword === password) return
  await makeDirectoryDurably(dirname(nodePassword), 0o755)
  await writeDurably(nodePassword, password)
}

const readPassword = async (path: string): Promise<string | null> =>
  existsSync(path) && !(await isBlankFile(path)) ? await readIfExists(path) : null

/** Matches the files that k3s can regenerate if they are corrupt: its credentials and its etcd member `name` file. */
const CREDENTIAL_FILE_PATTERN = /\.(?:crt|key|kubeconfig|json|psk)$|\/(?:passwd|name)$/

async function credentialFiles({ server, agent, etcd }: K3sPaths): Promise<string[]> {
  const fileLists = await Promise.all([
    listFiles(join(server, 'tls'), { recursive: true }),
    // Also search containerd's directory for credentials, because k3s keeps its embedded registry's private key there.
    ...[join(server, 'cred'), etcd, agent, join(agent, 'containerd')].map((directory) =>
      listFiles(directory),
    ),
  ])
  return fileLists.flat().filter((path) => CREDENTIAL_FILE_PATTERN.test(path))
}

/** Whether a file was only partly written: it is empty, padded with zeros, or has incomplete JSON or PEM blocks. */
function isTorn(path: string, text: string): boolean {
  if (text === '' || text.startsWith('\0\0') || text.endsWith('\0\0')) return true
  if (basename(path) === SERVING_CERTIFICATE) return jsonOrNull(text) === null
  return text.match(/^-----BEGIN /gm)?.length !== text.match(/^-----END .+-----/gm)?.length
}

const SERVING_CERTIFICATE = 'dynamic-cert.json'

/**
 * Maps each certificate file to its related files. If one of those is missing or corrupt, k3s must reissue the
 * certificate.
 */
const RELATED_FILES: Readonly<Record<string, readonly string[]>> = {
  // To make k3s regenerate a corrupt kubeconfig, muster must discard the client certificate that the kubeconfig uses.
  'client-admin.crt': ['cred/admin.kubeconfig'],
  'client-supervisor.crt': ['cred/supervisor.kubeconfig'],
  'client-controller.crt': ['cred/controller.kubeconfig'],
  'client-scheduler.crt': ['cred/scheduler.kubeconfig'],
  'client-kube-apiserver.crt': ['cred/api-server.kubeconfig'],
  'client-k3s-cloud-controller.crt': ['cred/cloud-controller.kubeconfig'],
  // If the server CA is corrupt, also discard the cached serving certificate. Otherwise k3s would generate a new CA but
  // keep serving the certificate that the old CA signed.
  [SERVING_CERTIFICATE]: ['tls/server-ca.crt', 'tls/server-ca.key'],
}

/**
 * Whether a readable certificate must be reissued, because its key does not match or its kubeconfig or CA is corrupt.
 */
function isStale(path: string, intactFiles: ReadonlyMap<string, string>, { server }: K3sPaths): boolean {
  if (RELATED_FILES[basename(path)]?.some((relatedFile) => !intactFiles.has(join(server, relatedFile)))) {
    return true
  }
  if (!path.endsWith('.crt') || path.endsWith('-ca.crt')) return false

  // Check that the certificate matches its private key. A power cut during a renewal can leave only the key renewed.
  const keyPath = path.replace(/crt$/, 'key')
  return intactFiles.has(keyPath) && !isMatchingKeyPair(intactFiles.get(path), intactFiles.get(keyPath))
}

function isMatchingKeyPair(certificate = '', key = ''): boolean {
  try {
    return new X509Certificate(certificate).checkPrivateKey(createPrivateKey(key))
  } catch {
    return false
  }
}
