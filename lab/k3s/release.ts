/** A k3s release for a test: the real binary if there is one, and otherwise the fake. */
import { copyFile } from 'node:fs/promises'
import { execa } from 'execa'
import { K3S } from '../../src/host/distribution/k3s/binary.ts'
import { parseBinaryVersion } from '../../src/host/distribution/kubernetes/binary/binary-info.ts'
import { installK3s } from './install.ts'

export interface K3sRelease {
  readonly version: string
  /** Writes the binary to `path`, and returns `path`. */
  install(path: string): Promise<string>
}

export async function k3sRelease(binary: string | null, fakeVersion: string): Promise<K3sRelease> {
  if (binary === null)
    return { version: fakeVersion, install: (path) => installK3s(path, { version: fakeVersion }) }
  return { version: await k3sVersion(binary), install: (path) => copyFile(binary, path).then(() => path) }
}

export async function k3sVersion(binary: string): Promise<string> {
  const version = parseBinaryVersion(K3S, (await execa(binary, K3S.versionArguments)).stdout)
  if (version === null) throw new Error(`${binary} does not report a k3s version`)
  return version
}
