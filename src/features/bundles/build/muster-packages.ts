/**
 * Adds muster's own installation packages to an offline bundle. It looks for this release's packages in the directory
 * of the configuration file. If there are none, it archives the locally installed muster, provided that its CPU
 * architecture matches the bundle's.
 */

import { createWriteStream, existsSync } from 'node:fs'
import { glob, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { createGzip } from 'node:zlib'
import { packTar, type TarSource } from 'modern-tar/fs'
import { hostArchitecture } from '../../../host/distribution/kubernetes/binary/elf.ts'
import { INSTALLED_FILE_PATTERNS, installationPrefix } from '../../../tools/system/installed-files.ts'
import type { BundlePart } from './parts.ts'

/** Maps GOARCH names to the architecture names of muster's tarballs. */
const CPU_ARCHITECTURES: Readonly<Record<string, string>> = { amd64: 'x64', arm64: 'arm64' }

export interface PackageSearch {
  readonly version: string
  readonly architectures: readonly string[]
  readonly folders: readonly string[]
  readonly binary: string
}

export function musterParts({ version, architectures, folders, binary }: PackageSearch): {
  readonly parts: readonly BundlePart[]
  readonly remarks: readonly string[]
} {
  const parts: BundlePart[] = []
  const warnings: string[] = []
  for (const arch of architectures) {
    const cpu = CPU_ARCHITECTURES[arch]
    if (cpu === undefined) continue
    const tarball = `muster-${version}-linux-${cpu}.tar.gz`

    const packagePart = (file: string, from: BundlePart['from']): BundlePart => ({
      what: 'muster',
      name: file,
      arch,
      source: null,
      file,
      from,
    })

    const packages = [tarball, `muster_${version}_${arch}.deb`].flatMap((file) => {
      const path = folders.map((folder) => join(folder, file)).find((candidate) => existsSync(candidate))
      return path === undefined ? [] : [packagePart(file, { kind: 'path', path })]
    })
    parts.push(...packages)
    if (packages.length > 0) continue

    const prefix = arch === hostArchitecture() ? installationPrefix(binary) : null
    if (prefix === null) {
      warnings.push(
        `muster itself is missing for ${arch}: put ${tarball} beside the configuration file, or specify its folder with --from`,
      )
      continue
    }

    parts.push(packagePart(tarball, { kind: 'installed', prefix }))
    if (!existsSync(join(prefix, 'lib/muster/carried'))) {
      warnings.push(
        `the bundle includes this computer’s muster installation, without the library libatomic and the tools ip and wg: if the machines lack them, put ${tarball} beside the configuration`,
      )
    }
  }
  return { parts, remarks: warnings }
}

export async function packInstalled(
  prefix: string,
  name: string,
  path: string,
  signal: AbortSignal,
): Promise<void> {
  const sources: TarSource[] = []
  for await (const entry of glob(INSTALLED_FILE_PATTERNS, { cwd: prefix, withFileTypes: true })) {
    const source = join(entry.parentPath, entry.name)
    // Make root the owner, because root runs these files on the target machine.
    const header = { target: join(name, source.slice(prefix.length + 1)), uid: 0, gid: 0 }
    if (entry.isFile()) sources.push({ ...header, type: 'file', source })
    // The patterns match only muster's own directories, so unpacking changes no directory such as /usr/local/bin.
    // Without an entry, a directory would get the umask of the user who unpacks it.
    if (entry.isDirectory()) {
      const { mtime } = await stat(source)
      sources.push({
        ...header,
        type: 'content',
        content: null,
        target: `${header.target}/`,
        mode: 0o755,
        mtime,
      })
    }
  }

  sources.sort((a, b) => (a.target < b.target ? -1 : 1))
  // Use a low compression level: most of the data is the Node binary, on which higher levels save little.
  await pipeline(packTar(sources, { concurrency: 1 }), createGzip({ level: 3 }), createWriteStream(path), {
    signal,
  })
}
