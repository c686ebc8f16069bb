/** This machine's health and that of the cluster's apps, for members that ask. */
import type { AppHealth } from '../../../core/status/health.ts'
import type { Backups } from '../../distribution/backups/backups.ts'
import {
  type LocalControlPlane,
  parseKubeconfig,
  runsControlPlane,
} from '../../distribution/control-plane.ts'
import { connectKubernetes } from '../../distribution/kubernetes/api.ts'
import { InquiryError } from '../inquiry/protocol.ts'
import { appsOf } from './apps.ts'
import type { MachineHealthReport } from './health-poller.ts'
import { machineHealth } from './machine.ts'

export interface LocalHealth {
  machine(): Promise<MachineHealthReport>
  /** @throws InquiryError if this is no working Kubernetes server */
  apps(): Promise<readonly AppHealth[]>
}

export interface LocalHealthOptions extends LocalControlPlane {
  readonly directory: string
  readonly backups: Pick<Backups, 'newest'>
}

export const localHealth = ({ directory, backups, ...own }: LocalHealthOptions): LocalHealth => ({
  machine: async () => ({ ...(await machineHealth(directory)), backup: backups.newest() }),
  async apps() {
    if (!runsControlPlane(own))
      throw new InquiryError(
        'MUSTER_E_NO_KUBERNETES',
        'it does not run the Kubernetes API',
        'ask a server that is ready',
      )
    const { server, credentials } = parseKubeconfig(await own.kubeconfig())
    const api = connectKubernetes(server, credentials)
    try {
      return await appsOf(api)
    } finally {
      api.close()
    }
  },
})
