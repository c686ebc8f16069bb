/**
 * k3s syncs none of its keys, certificates and passwords, and a start trusts each one that exists. It writes them
 * at its first start, at a renewal and at a restore; the CAs again whenever one shared file differs from the
 * datastore's copy. What is missing it makes again, or takes from the datastore. So muster takes torn files away.
 */
import { createPrivateKey, randomBytes, X509Certificate } from 'node:crypto'
import { existsSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { makeDirectoryDurably, syncFiles, writeDurably } from '../../base/files/durable-file.ts'
import { jsonOrNull } from '../../base/files/json.ts'
import { readIfExists } from '../kubernetes/managed-files.ts'
import { discard, filesIn, isBlank } from '../kubernetes/power-cut/torn-files.ts'
import type { K3sPaths } from './paths.ts'

/** k3s must not be running. @returns the files that were taken away */
export async function discardTornCredentials(paths: K3sPaths): Promise<string[]> {
  const texts = new Map<string, string>()
  for (const path of await credentialFiles(paths)) texts.set(path, (await readIfExists(path)) ?? '')
  const whole = new Map([...texts].filter(([path, text]) => !isTorn(path, text)))
  const stale = [...whole.keys()].filter((path) => isStale(path, whole, paths))
  const all = [...stale, ...[...texts.keys()].filter((path) => !whole.has(path))]
  for (const path of all) await discard(path)
  return all
}

export const syncCredentials = async (paths: K3sPaths): Promise<void> =>
  syncFiles(await credentialFiles(paths))

/**
 * The servers remember the first password that a node shows, and refuse any other. k3s would show one that is
 * not on the disk yet, so muster makes it.
 */
export async function ensureNodePassword({ nodePassword }: K3sPaths): Promise<void> {
  if (existsSync(nodePassword) && !(await isBlank(nodePassword))) return
  await makeDirectoryDurably(dirname(nodePassword), 0o755)
  await writeDurably(nodePassword, `${randomBytes(16).toString('hex')}\n`)
}

/** `name` is that of etcd's member, which announces a new one by itself. */
const CREDENTIAL = /\.(?:crt|key|kubeconfig|json|psk)$|\/(?:passwd|name)$/

async function credentialFiles({ server, agent, etcd }: K3sPaths): Promise<string[]> {
  const found = await Promise.all([
    filesIn(join(server, 'tls'), { recursive: true }),
    // containerd's directory has the key of the embedded registry.
    ...[join(server, 'cred'), etcd, agent, join(agent, 'containerd')].map((directory) => filesIn(directory)),
  ])
  return found.flat().filter((path) => CREDENTIAL.test(path))
}

function isTorn(path: string, text: string): boolean {
  if (text === '' || text.startsWith('\0\0') || text.endsWith('\0\0')) return true
  if (basename(path) === PORT_CERTIFICATE) return jsonOrNull(text) === null
  return text.match(/^-----BEGIN /gm)?.length !== text.match(/^-----END .+-----/gm)?.length
}

const PORT_CERTIFICATE = 'dynamic-cert.json'

/** Files of `tls` that must be made again when another file is. */
const MADE_WITH: Readonly<Record<string, readonly string[]>> = {
  // k3s writes a kubeconfig only when it signs the certificate that this names.
  'client-admin.crt': ['cred/admin.kubeconfig'],
  'client-supervisor.crt': ['cred/supervisor.kubeconfig'],
  'client-controller.crt': ['cred/controller.kubeconfig'],
  'client-scheduler.crt': ['cred/scheduler.kubeconfig'],
  'client-kube-apiserver.crt': ['cred/api-server.kubeconfig'],
  'client-k3s-cloud-controller.crt': ['cred/cloud-controller.kubeconfig'],
  // k3s would go on showing it, even if the CA is a new one.
  [PORT_CERTIFICATE]: ['tls/server-ca.crt', 'tls/server-ca.key'],
}

/** The file is whole, but what belongs to it is not. */
function isStale(path: string, whole: ReadonlyMap<string, string>, { server }: K3sPaths): boolean {
  if (MADE_WITH[basename(path)]?.some((other) => !whole.has(join(server, other)))) return true
  if (!path.endsWith('.crt') || path.endsWith('-ca.crt')) return false
  // A renewal writes the key first, and then the certificate.
  const key = path.replace(/crt$/, 'key')
  return whole.has(key) && !isPair(whole.get(path), whole.get(key))
}

function isPair(certificate = '', key = ''): boolean {
  try {
    return new X509Certificate(certificate).checkPrivateKey(createPrivateKey(key))
  } catch {
    return false
  }
}
