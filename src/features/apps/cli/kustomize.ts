/** Renders a kustomization like `kubectl apply -k`, and then decrypts the SOPS files that it includes. */

import { readdir, readFile } from 'node:fs/promises'
import { basename, join, resolve } from 'node:path'
import { downloaderEnvironment } from '../../../cli/config/release-downloads.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { yamlDocuments } from '../../../config/manifest/kubernetes-yaml.ts'
import { valueAtPath } from '../../../config/manifest/object-checks.ts'
import { type DecryptOptions, encryptedWith } from '../../../config/reading/sops.ts'
import { readConfig } from '../../../config.ts'
import { detectNonSopsEncryption } from '../../../host/base/files/encrypted-file.ts'
import { isRecord } from '../../../host/base/files/json.ts'
import { runProgram } from '../../../host/base/run-program.ts'
import type { SourceOptions } from './app-source.ts'
import { decryptedFile, type UserFile, verifyChecksum } from './user-file.ts'

const RENDER_TIMEOUT_MS = 5 * 60_000
/** kustomize writes exactly this line between objects. */
const DOCUMENT_SEPARATOR = /^---\n/m

export async function renderKustomization(
  folder: string,
  options: SourceOptions,
  context: Context,
): Promise<UserFile> {
  const rendered = await render(folder, context)
  verifyChecksum({ label: folder, bytes: Buffer.from(rendered) }, basename(resolve(folder)), options)

  // Each object is decrypted separately, because kustomize reorders the objects of all files.
  const objects = rendered
    .split(DOCUMENT_SEPARATOR)
    .map((text) => decryptedObject(text, folder, context.io.env))
  const text = objects.map(({ bytes }) => bytes.toString()).join('---\n')
  return { label: folder, bytes: Buffer.from(text), secrets: objects.flatMap(({ secrets }) => secrets) }
}

async function render(folder: string, context: Context): Promise<string> {
  const env = downloaderEnvironment(context)
  for (const [binary, ...args] of renderCommands(env)) {
    const result = await runProgram(binary, [...args, resolve(folder)], { env, timeoutMs: RENDER_TIMEOUT_MS })
    if (result.ok) return `${result.stdout}\n`
    if (result.errno === 'ENOENT' || result.errno === 'EACCES') continue

    await refuseEncryptedFiles(folder, result.why)
    throw new UsageError(
      `kustomize cannot render ${folder}: ${result.why}`,
      'correct the kustomization. If it needs options, render it yourself and pass the result to muster',
    )
  }
  throw new UsageError(
    `${folder} is a kustomization, and neither kubectl nor kustomize is installed`,
    'install one of them, or run the command as root on a server',
  )
}

/** Yields the commands to try for rendering a kustomization, ending with the kubectl built into k3s or k0s. */
function* renderCommands(env: Context['io']['env']): Generator<[string, ...string[]]> {
  yield ['kubectl', 'kustomize']
  yield ['kustomize', 'build']
  try {
    const { k3s, stateDirectory } = readConfig({ files: [], env, flags: {}, mayBeMember: true })
    const installedBinaries = ['k3s', 'k0s'].map((kind) =>
      join(k3s.binDirectory ?? join(stateDirectory, kind, 'bin'), kind),
    )
    for (const binary of [...installedBinaries, k3s.bin ?? 'k3s']) yield [binary, 'kubectl', 'kustomize']
  } catch {
    // Without a readable muster configuration, the k3s or k0s binary cannot be found, so its kubectl is not tried.
  }
}

/** Names the cause if kustomize has failed on a file that a tool other than SOPS has encrypted. */
async function refuseEncryptedFiles(folder: string, error: string): Promise<void> {
  const names = await readdir(folder, { recursive: true }).catch(() => [])
  for (const name of names.filter((fileName) => error.includes(fileName))) {
    const path = join(folder, name)
    const tool = detectNonSopsEncryption(await readFile(path).catch(() => Buffer.alloc(0)))
    if (tool !== null) throw new UsageError(`${path} ${encryptedWith(tool).message}`, tool.hint)
  }
}

function decryptedObject(text: string, folder: string, env: Context['io']['env']): UserFile {
  const [document] = yamlDocuments(text)
  const object = document !== undefined && 'value' in document ? document.value : null
  const label = `${valueAtPath(object, 'kind')} ${valueAtPath(object, 'metadata', 'name')} of ${folder}`
  const isGenerated = valueAtPath(object, 'kind') === 'Secret' && valueAtPath(object, 'sops') === undefined
  if (!isGenerated || !isRecord(object) || !isRecord(object.data)) {
    return decryptedFile(label, Buffer.from(text), { env, isRewritten: true })
  }

  const storedEntries = Object.entries(object.data).map(
    ([key, value]): SecretEntry => [key, Buffer.from(String(value ?? ''), 'base64')],
  )
  const entries = decryptedEntries(storedEntries, label, { env })
  const isUnchanged = entries.every(([, value], index) => value === storedEntries[index]?.[1])
  const data = Object.fromEntries(entries.map(([key, value]) => [key, value.toString('base64')]))
  const result = isUnchanged ? text : `${JSON.stringify({ ...object, data })}\n`
  return { label, bytes: Buffer.from(result), secrets: [] }
}

type SecretEntry = readonly [key: string, value: Buffer]

/** Decrypts a secretGenerator's data. Its `files` become one entry each, and its `envs` one entry for each line. */
function decryptedEntries(
  entries: readonly SecretEntry[],
  label: string,
  options: DecryptOptions,
): SecretEntry[] {
  const isVariable = ([key, value]: SecretEntry): boolean =>
    key.startsWith('sops_') || value.toString().startsWith('ENC[AES256_GCM,')

  const variables = entries.some(([key]) => key === 'sops_mac') ? entries.filter(isVariable) : []
  const files = entries
    .filter((entry) => !variables.includes(entry))
    .map(([key, value]): SecretEntry => [key, decryptedFile(`${key} in ${label}`, value, options).bytes])
  if (variables.length === 0) return files

  const dotenv = Buffer.from(variables.map(([key, value]) => `${key}=${value}\n`).join(''))
  const lines = decryptedFile(label, dotenv, { ...options, isRewritten: true }).bytes.toString()
  const decrypted = [...lines.matchAll(/([^=\n]+)=([^\n]*)/g)]
  return [...files, ...decrypted.map(([, key = '', value = '']): SecretEntry => [key, Buffer.from(value)])]
}
