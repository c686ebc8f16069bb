/** Creates the Service that runs k3s or k0s under systemd, OpenRC or muster's own supervisor. */
import type { KubernetesPaths } from '../kubernetes/paths.ts'
import { unusableBinary } from '../kubernetes/problems/kubernetes-problems.ts'
import { KUBERNETES_STOP_GRACE_MS } from '../timing.ts'
import { detachedService, pidByOutput } from './detached-service.ts'
import { managedService } from './managed-service.ts'
import { openrc } from './openrc.ts'
import type { Service, ServiceManager, ServiceOwner } from './service.ts'
import { systemd } from './systemd.ts'

export function createService(
  manager: ServiceManager,
  paths: KubernetesPaths,
  root: string,
  owner: ServiceOwner,
): Service {
  switch (manager) {
    case 'systemd':
      return managedService(systemd(paths, root), paths.run, owner)
    case 'openrc':
      return managedService(openrc(paths, root), paths.run, owner)
    case 'own': {
      const { log, binaryInfo } = paths
      const { kind, exitReason, withoutEtcd } = binaryInfo
      const processOptions = {
        log,
        exitReason,
        withoutEtcd,
        graceMs: KUBERNETES_STOP_GRACE_MS,
        find: () => pidByOutput({ path: log }),
        unusableBinaryError: async (binary: string, output: string) => unusableBinary(kind, binary, output),
      }
      return detachedService(processOptions, owner)
    }
  }
}
