/** Publishes k3s or k0s releases on a lab web server, and builds the settings that download them. */
import { join } from 'node:path'
import { k3sVersion } from '../../lab/k3s/release.ts'
import { installFake } from '../../lab/kubernetes/install.ts'
import type { OriginServer, Published } from '../../lab/machines/origin.ts'
import {
  type BinaryInfo,
  parseBinaryVersion,
} from '../../src/host/distribution/kubernetes/binary/binary-info.ts'
import type { Cluster } from '../e2e/cluster.ts'

export interface Release {
  readonly version: string
  readonly path: string
  readonly file: Published
}

export const ARCHITECTURE = process.arch === 'x64' ? 'amd64' : process.arch

/** Publishes the real binary `given`, or a fake of `version` if `given` is null. */
export async function publishRelease(
  { program, given, version }: { program: BinaryInfo; given: string | null; version: string },
  { cluster, origin, scratch }: { cluster: Cluster; origin: OriginServer; scratch: string },
): Promise<Release> {
  const name = `${program.kind}-${version}`
  const path = given ?? (await installFake(program.kind, join(scratch, name), { version }))
  const { stdout } = await cluster.host(1).exec([path, ...program.versionArguments])
  return { version: parseBinaryVersion(program, stdout) ?? '', path, file: await origin.publish(path, name) }
}

/** Returns the real k3s binary `real` with its version. If `real` is null, installs a fake of `version` in the lab. */
export async function k3sBinary(
  cluster: Cluster,
  real: string | null,
  version: string,
): Promise<Omit<Release, 'file'>> {
  if (real === null)
    return {
      version,
      path: await installFake('k3s', join(cluster.lab.directory, `k3s-${version}`), { version }),
    }
  return { path: real, version: await k3sVersion(real) }
}

export const downloadSettings = ({ version, file }: Release) => ({
  version,
  download: { [ARCHITECTURE]: file },
})
