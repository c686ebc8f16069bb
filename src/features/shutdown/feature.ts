/** Powers off the whole cluster in a safe order, and brings its apps back after the next boot. */

import type { NodeId } from '../../core/base/ids.ts'
import type { StatusDocument } from '../../core/status/status.ts'
import type { BoundRoute } from '../../host/api/routing.ts'
import { bindRoutes, errorResponse, jsonLines } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { withOwnApi } from '../../host/distribution/control-plane.ts'
import { nodeNamed } from '../../host/net/rpc/peers.ts'
import { PeerCallError } from '../../host/net/rpc/protocol.ts'
import { keepShutdown, uptimeNow } from '../../host/state/shutdown-file.ts'
import type { Backups } from '../backups/backups.ts'
import { FACTORY_RESET_ROUTES } from '../factory-reset/api.ts'
import type { FactoryReset } from '../factory-reset/factory-reset.ts'
import { SHUTDOWN_ROUTES } from './api.ts'
import { PowerRequests } from './peer-call.ts'
import { powerSwitch } from './power-off.ts'
import { Shutdown } from './shutdown.ts'

export function shutdownFeature(
  context: FeatureContext,
  backups: Pick<Backups, 'beforeShutdown'>,
  reset: FactoryReset,
): Feature & Pick<Shutdown, 'isQuiet'> {
  const { config, driver, self, status, log } = context
  const machine: ConstructorParameters<typeof Shutdown>[0] = {
    status,
    id: self,
    plan: driver.plan,
    uptime: uptimeNow,
    call: (...request) => power.shutdown(...request),
    withApi: (use) => withOwnApi(context, use),
    backUp: async () => (await backups.beforeShutdown()).about.name,
    keep: (record) => keepShutdown(config.stateDirectory, record),
    power: powerSwitch(process.env),
    onHold: (hold) => driver.handle({ kind: 'shutdown', hold }),
    log,
  }
  const shutdown = new Shutdown(machine, context.shutdown)
  const power = new PowerRequests({
    self,
    plan: driver.plan,
    isMember: driver.isMember,
    answerShutdown: (given, from) => shutdown.answer(given, from),
    prepareReset: reset.prepare,
    log,
  })
  return {
    stop: () => shutdown.stop(),
    problems: () => shutdown.problems(),
    routes: [
      ...shutdownRoutes((request) => shutdown.begin(request)),
      ...factoryResetRoutes(status, (...request) => power.prepareReset(...request)),
    ],
    peerCalls: power.peerCalls,
    join: (network) => power.join(network),
    isQuiet: (about) => shutdown.isQuiet(about),
  }
}

export const shutdownRoutes = (begin: Shutdown['begin']): BoundRoute[] =>
  bindRoutes(SHUTDOWN_ROUTES, {
    shutdown(request) {
      const begun = begin(request)
      return 'ok' in begun
        ? errorResponse(409, { code: 'MUSTER_E_REFUSED', message: begun.message, hint: begun.hint ?? '' })
        : jsonLines(begun)
    },
  })

export const factoryResetRoutes = (
  status: () => StatusDocument,
  prepare: PowerRequests['prepareReset'],
): BoundRoute[] =>
  bindRoutes(FACTORY_RESET_ROUTES, {
    async prepareReset({ node, mark }, signal) {
      try {
        const { id, name } = nodeNamed(node, status().nodes)
        return await prepare({ id: id as NodeId, name }, mark, signal)
      } catch (error) {
        if (!(error instanceof PeerCallError)) throw error
        return { ok: false as const, message: error.message, hint: error.hint }
      }
    },
  })
