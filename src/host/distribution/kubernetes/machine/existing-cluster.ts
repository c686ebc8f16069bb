/** Detects a k3s or k0s that was installed without muster and would occupy its ports. Its data is never modified. */
import { existsSync, lstatSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { DatastoreError } from '../../datastore-problems.ts'
import type { DataState } from '../../marker.ts'
import { type BinaryInfo, fileHeader } from '../binary/binary-info.ts'
import type { KubernetesPaths } from '../paths.ts'
import { existingInstallation } from '../problems/kubernetes-problems.ts'

export function findExistingCluster(
  { binaryInfo, data, server }: Pick<KubernetesPaths, 'binaryInfo' | 'data' | 'server'>,
  { isPresent, marker }: DataState,
  root: string,
): DatastoreError | null {
  const services = Object.values(binaryInfo.services).filter((name) =>
    isUnmanagedService(binaryInfo, name, root),
  )
  const hasData = isPresent && marker === null
  // A k3s or k0s service without a data directory has never run, so it does not count as an existing installation.
  if (!hasData && (services.length === 0 || !existsSync(data))) return null
  return existingInstallation(binaryInfo.kind, services, hasData ? server : null)
}

/** The paths of the service file and of the symlink that enables the service, for systemd and for OpenRC. */
const SERVICE_PATHS = [
  ['etc/systemd/system/NAME.service', 'etc/systemd/system/multi-user.target.wants/NAME.service'],
  ['etc/init.d/NAME', 'etc/runlevels/default/NAME'],
] as const

const isUnmanagedService = (binaryInfo: BinaryInfo, name: string, root: string): boolean =>
  SERVICE_PATHS.some(([unitPath, enabledLink]) => {
    const resolvePath = (path: string): string => join(root, path.replace('NAME', name))
    if (lstatSync(resolvePath(enabledLink), { throwIfNoEntry: false }) === undefined) return false
    return (
      existsSync(resolvePath(unitPath)) &&
      !readFileSync(resolvePath(unitPath), 'utf8').includes(fileHeader(binaryInfo))
    )
  })
