/** Erases a machine that `muster node reset` has removed, and lets it rejoin the cluster as a new machine. */
import type { Feature, FeatureContext } from '../../host/daemon/feature.ts'
import { notesOf } from '../../host/daemon/parts.ts'
import { rebootMachine } from '../../host/os/rollout-step/reboot.ts'
import { systemShell } from '../../host/os/shell.ts'
import { bootId } from '../../host/state/identity/fingerprint.ts'
import type { FactoryReset } from './factory-reset.ts'
import { startFactoryReset } from './factory-reset.ts'

export function factoryResetFeature(context: FeatureContext): Feature & FactoryReset {
  const { config, driver } = context
  const shell = systemShell({ env: process.env, notes: notesOf(config) })
  let id: string | null = null
  return startFactoryReset({
    ...context,
    root: '/',
    stateDirectory: config.stateDirectory,
    shell,
    bootId: bootId() ?? '',
    resetMark: driver.resetMark,
    configured: context.configuredToken,
    cluster: () => {
      if (driver.plan() !== null) id ??= driver.status().cluster.id
      const token = context.token.newest()
      return id === null || token === null ? null : { id, token }
    },
    reboot: () => rebootMachine({}, shell, '/'),
  })
}
