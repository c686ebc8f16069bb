/** Finds the manifests in a folder like `kubectl apply -f`, and renders a kustomization like `kubectl apply -k`. */

import { readdir, readFile } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { downloaderEnvironment } from '../../../cli/config/release-downloads.ts'
import type { Context } from '../../../cli/framework/context.ts'
import { UsageError } from '../../../cli/framework/errors.ts'
import { readManifest } from '../../../config/manifest/read-manifest.ts'
import { readConfig } from '../../../config.ts'
import { runProgram } from '../../../host/base/run-program.ts'

export interface ManifestSource {
  /** A file, a URL, `-` for stdin, or the folder of a kustomization. */
  readonly path: string
  readonly isKustomization?: true
}

const KUSTOMIZATION_FILE = /^(kustomization\.ya?ml|Kustomization)$/
const RENDER_MS = 5 * 60_000

/** Expands a folder argument into the manifests it contains. Other paths are passed on without being validated. */
export async function expand(path: string, recursive: boolean, context: Context): Promise<ManifestSource[]> {
  if (path === '-' || path.includes('://')) return [{ path }]
  // Treat a kustomization.yaml as input for kustomize only if it is not a valid manifest. A Flux Kustomization object,
  // for example, often has that file name.
  const bytes = KUSTOMIZATION_FILE.test(basename(path)) ? await readFile(path).catch(() => null) : null
  if (bytes !== null && readManifest(bytes, path).kind === 'error')
    return [{ path: dirname(path), isKustomization: true }]
  const entries = await readdir(path, { withFileTypes: true }).catch(() => null)
  if (entries === null) return [{ path }]
  if (entries.some(({ name }) => KUSTOMIZATION_FILE.test(name))) return [{ path, isKustomization: true }]
  const files = (recursive ? await readdir(path, { withFileTypes: true, recursive }) : entries)
    .filter((entry) => !entry.isDirectory() && /\.(ya?ml|json)$/.test(entry.name))
    .map(({ parentPath, name }) => join(parentPath, name))
  if (files.length === 0)
    throw new UsageError(
      `${path} contains no .yaml, .yml or .json files`,
      'specify the folder that has the manifests, or add --recursive to read subfolders',
    )
  if (!recursive && entries.some((entry) => entry.isDirectory() && !entry.name.startsWith('.')))
    context.printNote(`The subfolders of ${path} are skipped. To include them, add --recursive.`)
  return files.sort().map((file) => ({ path: file }))
}

export async function renderKustomization(folder: string, context: Context): Promise<Buffer> {
  const env = downloaderEnvironment(context)
  for (const [program, ...args] of renderers(env)) {
    const result = await runProgram(program, [...args, resolve(folder)], { env, timeoutMs: RENDER_MS })
    if (result.ok) return Buffer.from(`${result.stdout}\n`)
    if (result.errno !== 'ENOENT' && result.errno !== 'EACCES')
      throw new UsageError(
        `kustomize cannot render ${folder}: ${result.why}`,
        'correct the kustomization. If it needs options, render it yourself and pipe the result to `muster app apply - --name NAME`',
      )
  }
  throw new UsageError(
    `${folder} is a kustomization, and neither kubectl nor kustomize is installed`,
    'install one of them, or run the command as root on a server',
  )
}

/** Yields the commands to try for rendering a kustomization, ending with the kubectl built into k3s or k0s. */
function* renderers(env: Context['io']['env']): Generator<[string, ...string[]]> {
  yield ['kubectl', 'kustomize']
  yield ['kustomize', 'build']
  try {
    const { k3s, stateDirectory } = readConfig({ files: [], env, flags: {}, mayBeMember: true })
    const installed = ['k3s', 'k0s'].map((kind) =>
      join(k3s.binDirectory ?? join(stateDirectory, kind, 'bin'), kind),
    )
    for (const binary of [...installed, k3s.bin ?? 'k3s']) yield [binary, 'kubectl', 'kustomize']
  } catch {
    // Without a readable muster configuration, the k3s or k0s binary cannot be found, so its kubectl is not tried.
  }
}
