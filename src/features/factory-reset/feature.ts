/** Erases a machine that `muster node reset` has removed, and lets it rejoin the cluster as a new machine. */

import { type BoundRoute, bindRoutes } from '../../host/api/routing.ts'
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { notesPathOf } from '../../host/daemon/parts.ts'
import { findNodeByName, type NamedNode } from '../../host/net/rpc/peers.ts'
import { PeerCallError } from '../../host/net/rpc/protocol.ts'
import { rebootMachine } from '../../host/os/rollout-step/reboot.ts'
import { systemShell } from '../../host/os/shell.ts'
import { bootId } from '../../host/state/identity/fingerprint.ts'
import { FACTORY_RESET_ROUTES } from './api.ts'
import { type FactoryResetOptions, startFactoryReset } from './factory-reset.ts'
import { type PrepareReset, resetCaller, resetHandlers } from './peer-call.ts'

export function factoryResetFeature(context: FeatureContext): Feature {
  const { config, driver } = context
  const shell = systemShell({ env: process.env, markerDirectory: notesPathOf(config) })
  const reset = startFactoryReset({
    ...context,
    root: '/',
    stateDirectory: config.stateDirectory,
    shell,
    bootId: bootId() ?? '',
    resetMark: driver.resetMark,
    configuredToken: context.configuredToken,
    cluster: clusterToRejoin(context),
    reboot: () => rebootMachine({}, shell, '/'),
  })

  return {
    ...reset,
    routes: factoryResetRoutes(context.members, resetCaller(context)),
    peerCalls: resetHandlers(context, reset.prepare),
  }
}

/** Returns a function that names the cluster to rejoin. It remembers the first ID that it learns. */
export function clusterToRejoin(
  context: Pick<FeatureContext, 'driver' | 'token'>,
): FactoryResetOptions['cluster'] {
  let clusterId: string | null = null
  return () => {
    if (clusterId === null && context.driver.plan() !== null) {
      const { cluster, problems } = context.driver.status()
      // Another cluster's token could join nothing if it were pinned to this cluster.
      if (!problems.some(({ code }) => code === 'token.other-cluster')) clusterId = cluster.id
    }
    const token = context.token.newest()
    return clusterId === null || token === null ? null : { id: clusterId, token }
  }
}

export const factoryResetRoutes = (
  members: () => readonly NamedNode[],
  prepare: PrepareReset,
): BoundRoute[] =>
  bindRoutes(FACTORY_RESET_ROUTES, {
    async prepareReset({ node, mark }, signal) {
      try {
        return await prepare(findNodeByName(node, members()), mark, signal)
      } catch (error) {
        if (!(error instanceof PeerCallError)) throw error
        return { ok: false as const, message: error.message, hint: error.hint }
      }
    },
  })
