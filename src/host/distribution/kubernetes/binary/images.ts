/** Installs image archives where k3s or k0s imports them at startup. Since January 2025, k3s also imports later. */
import { existsSync } from 'node:fs'
import { open, rename } from 'node:fs/promises'
import { join } from 'node:path'
import type { KubernetesSettings } from '../../../../core/kubernetes/settings.ts'
import type { KubernetesPaths } from '../paths.ts'
import { fileNotPresent } from '../problems/kubernetes-problems.ts'
import { type BinarySources, installVerifiedCopy } from './binary.ts'
import { type FetchOptions, fetchArtefact } from './fetch.ts'

/** The file extensions from which k3s detects an archive's format. They must be in lower case. */
const KNOWN_EXTENSION = /\.(?:tar\.(?:bz2|gz|lz4|zst)|tbz|tgz|tzst|txt)$/

const COMPRESSION_MAGICS = [
  ['1f8b', '.tar.gz'],
  ['28b52ffd', '.tar.zst'],
  ['425a68', '.tar.bz2'],
  ['04224d18', '.tar.lz4'],
] as const

/** Returns an archive's path. For k3s, a name without a known extension gets the one that matches the content. */
export function imagePath({ images, binaryInfo }: KubernetesPaths, name: string): string {
  if (binaryInfo.kind === 'k0s' || KNOWN_EXTENSION.test(name)) return join(images, name)
  const candidateNames = [
    withTarExtension(name),
    ...COMPRESSION_MAGICS.map(([, extension]) => `${name}${extension}`),
    name,
  ]
  return (
    candidateNames.map((fileName) => join(images, fileName)).find((path) => existsSync(path)) ??
    join(images, withTarExtension(name))
  )
}

const withTarExtension = (name: string): string => (name.endsWith('.tar') ? name : `${name}.tar`)

export async function installImages(
  settings: KubernetesSettings,
  sources: BinarySources,
  fetchOptions: FetchOptions,
): Promise<void> {
  const { paths, store, checksums } = sources
  const { kind } = paths.binaryInfo
  for (const [index, image] of settings.images.entries()) {
    const path = imagePath(paths, image.name)
    if ((await checksums.sha256(path)) !== image.sha256) {
      if (store === null) throw fileNotPresent(kind, image.name, image.sha256, path)
      const key = `muster.distribution.images.${index}`
      const source = await fetchArtefact(kind, store, { ...image, size: null }, key, fetchOptions)
      await installVerifiedCopy(source, { path, mode: 0o600, sha256: image.sha256 }, sources)
    }

    if (kind === 'k3s' && !KNOWN_EXTENSION.test(image.name)) {
      await rename(path, await pathWithExtension(paths, image.name, path))
    }
  }
}

async function pathWithExtension({ images }: KubernetesPaths, name: string, path: string): Promise<string> {
  await using file = await open(path, 'r')
  const head = Buffer.alloc(4)
  await file.read(head, 0, head.length, 0)
  const extension = COMPRESSION_MAGICS.find(([magic]) => head.toString('hex').startsWith(magic))?.[1]
  return join(images, extension === undefined ? withTarExtension(name) : `${name}${extension}`)
}
