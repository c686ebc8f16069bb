/** Powers off the whole cluster in a safe order, and brings its apps back after the next boot. */

import { type BoundRoute, bindRoutes, errorResponse, jsonLines } from '../../host/api/routing.ts'
import { readMachineEnvironment } from '../../host/base/environment/machine-environment.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { withLocalApi } from '../../host/distribution/control-plane.ts'
import { uptimeNow, writeShutdown } from '../../host/state/shutdown-file.ts'
import type { Backups } from '../backups/backups.ts'
import { SHUTDOWN_ROUTES } from './api.ts'
import type { ShutdownMachine } from './machine.ts'
import { shutdownCaller, shutdownHandlers } from './peer-call.ts'
import { powerSwitch } from './power-off.ts'
import { Shutdown } from './shutdown.ts'

export function shutdownFeature(
  context: FeatureContext,
  backups: Pick<Backups, 'beforeShutdown'>,
): Feature & Pick<Shutdown, 'suppressesAlerts'> {
  const { config, driver, self } = context
  const machine: ShutdownMachine = {
    ...context,
    id: self,
    plan: driver.plan,
    uptime: uptimeNow,
    call: shutdownCaller(context),
    withApi: (use) => withLocalApi(context, use),
    backUp: async () => (await backups.beforeShutdown()).about.name,
    saveRecord: (record) => writeShutdown(config.stateDirectory, record),
    power: powerSwitch(readMachineEnvironment(process.env).service),
    onHold: (hold) => driver.handle({ kind: 'shutdown', hold }),
  }
  const shutdown = new Shutdown(machine, context.shutdown)
  return {
    stop: () => shutdown.stop(),
    problems: () => shutdown.problems(),
    routes: shutdownRoutes((request) => shutdown.begin(request)),
    peerCalls: shutdownHandlers((request, from) => shutdown.answer(request, from)),
    suppressesAlerts: (about) => shutdown.suppressesAlerts(about),
  }
}

export const shutdownRoutes = (begin: Shutdown['begin']): BoundRoute[] =>
  bindRoutes(SHUTDOWN_ROUTES, {
    shutdown(request) {
      const result = begin(request)
      return 'ok' in result
        ? errorResponse(409, { code: 'MUSTER_E_REFUSED', message: result.message, hint: result.hint ?? '' })
        : jsonLines(result)
    },
  })
