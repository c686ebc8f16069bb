/** An operator applies a new version of an app. */
import type { FaultType } from './fault.ts'
import { commandOnServer } from './operator-command.ts'

export interface NewManifest {
  readonly kind: 'manifest'
  readonly version: number
}

export const manifest: FaultType<NewManifest> = {
  counters: ['manifests replaced'],
  inject: ({ world }, { machine, version }) =>
    commandOnServer(world, machine, () => ({
      verb: 'manifest',
      name: 'shop',
      file: { url: null, sha256: String(version).padStart(64, '0') },
    })),
}
