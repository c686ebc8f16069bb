/** Connects the commands that take a machine out of service to the vetoes and to the drain. */

import { departureKindOf } from '../../core/membership/vetoes.ts'
import type { Command, CommandAnswer } from '../../core/plan/commands.ts'
import type { ApiIssuer, DepartureOptions } from '../api/request-schemas.ts'
import { type DrainCaller, drainThenExecute, signedRequest } from '../departure/drain-first.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import type { CoreDriver } from '../state/core-driver.ts'
import type { DaemonContext } from './context.ts'
import { refusalToLeave, sendThroughFeatures } from './vetoes.ts'

export interface Departures {
  /** Submits any cluster command. */
  submitCommand(command: Command, issuer: ApiIssuer): Promise<CommandAnswer>
  /** Checks the vetoes and drains this machine, and then calls `execute` to reset it. */
  reset(options: DepartureOptions, execute: () => Promise<CommandAnswer>): Promise<CommandAnswer>
}

export function createDepartures(
  { features, identity }: DaemonContext,
  driver: CoreDriver,
  ask: QueryPeer,
): Departures {
  const cluster: DrainCaller = { status: driver.status, ask, lastRequests: new Map() }

  /** Without Kubernetes or a shared address, a machine has nothing to hand over. */
  const servesClients = (): boolean => {
    const settings = driver.plan()?.settings
    return settings !== undefined && (settings.k3s !== null || settings.address !== undefined)
  }

  return {
    submitCommand(command, { drain = 'wait', ...issuer }) {
      const execute = (): Promise<CommandAnswer> => sendThroughFeatures(features, driver, command, issuer)
      if (!servesClients()) return execute()

      const kind = departureKindOf(command, issuer.why)
      const [node] = driver.targetsOf(command)
      return drainThenExecute(cluster, {
        ...driver.previewDeparture({
          command,
          origin: identity.id,
          operator: issuer.operator,
          basis: issuer.basis,
        }),
        mode: drain,
        signed: signedRequest(command, issuer.operator),
        veto: async () =>
          kind && node ? refusalToLeave(features, { kind, node }, issuer.allowUnchecked) : null,
        execute,
      })
    },

    reset({ drain = 'wait', allowUnchecked }, execute) {
      const veto = (): Promise<CommandAnswer | null> =>
        refusalToLeave(features, { kind: 'reset', node: identity.id }, allowUnchecked)

      const members = servesClients() && driver.mayDrainForReset() ? (driver.plan()?.members ?? []) : []
      return drainThenExecute(cluster, {
        machines: members.filter(({ id }) => id === identity.id),
        busyAnswer: null,
        mode: drain,
        signed: null,
        veto,
        execute: async () => (await veto()) ?? execute(),
      })
    },
  }
}
