/** Lists the features of the CLI. A command's code is loaded only when it is needed, to keep start-up fast. */
import type { CliFeature } from '../cli/framework/context.ts'

export const CLI_FEATURES: readonly CliFeature[] = [
  { commands: { dashboard: async () => (await import('./dashboard/cli/dashboard.ts')).addDashboardCommand } },
  {
    commands: { app: async () => (await import('./apps/cli/app.ts')).addApp },
    settingsEffects: async (...change) =>
      (await import('./apps/cli/manifest-warnings.ts')).manifestEffects(...change),
  },
  {
    commands: {
      kubeconfig: async () => (await import('./access/cli/kubeconfig.ts')).addKubeconfigCommand,
      kubectl: async () => (await import('./access/cli/kubectl.ts')).addKubectlCommand,
      'exec-credential': async () => (await import('./access/cli/plugin.ts')).addCredentialCommand,
      'api-proxy': async () => (await import('./access/cli/plugin.ts')).addProxyCommand,
      forward: async () => (await import('./access/cli/forward.ts')).addForwardCommand,
    },
  },
  { commands: { sites: async () => (await import('./fleet/cli/sites-commands.ts')).addSitesCommands } },
  { commands: { bundle: async () => (await import('./bundles/cli/bundle.ts')).addBundle } },
  { commands: { snapshot: async () => (await import('./backups/cli/snapshot.ts')).addSnapshot } },
  { commands: { snapshot: async () => (await import('./recovery/cli/recover.ts')).addSnapshotRecover } },
  {
    commands: { volume: async () => (await import('./volumes/cli/volume.ts')).addVolume },
    beforeDeparture: async (...args) => (await import('./volumes/cli/offer-move.ts')).offerMove(...args),
    beforeReset: async (directory) => (await import('./volumes/standby/fence.ts')).removeFences(directory),
  },
  { commands: { events: async () => (await import('./alerts/cli/events.ts')).addEventsCommand } },
  { commands: { disk: async () => (await import('./disk-encryption/cli/disk.ts')).addDisk } },
  { commands: { shutdown: async () => (await import('./shutdown/cli/shutdown.ts')).addShutdown } },
  { commands: { node: async () => (await import('./factory-reset/cli/node-reset.ts')).addNodeReset } },
]
