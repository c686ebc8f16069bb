/** Sets up the A/B slots and the image server of a demo that upgrades its machines. */
import { join } from 'node:path'
import type { LabHost } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import { OriginServer } from '../machines/origin.ts'
import { type SlotMachines, slotMachines } from '../slots/slot-machines.ts'
import { makeSystem, type SystemImage } from '../slots/system-image.ts'

/** The additional parts of a demo whose machines boot from slots. */
export interface SlotSetup {
  readonly machines: SlotMachines
  readonly origin: OriginServer
  make(version: string, diesOn: readonly string[]): SystemImage
  listener: { onReboot(host: LabHost): void; onBoot(host: LabHost, version: string): void } | null
}

const IMAGE_BYTES = 32 * 1024 * 1024

export async function createSlotSetup(lab: Lab): Promise<SlotSetup> {
  const origin = await OriginServer.start(lab)
  const make = (version: string, diesOn: readonly string[]): SystemImage =>
    makeSystem(join(lab.directory, `${version}.img`), { version, diesOn: [...diesOn] }, IMAGE_BYTES)
  const made: SlotSetup = {
    origin,
    make,
    listener: null,
    machines: slotMachines({
      lab,
      system: make('v1', []),
      onReboot: (host) => made.listener?.onReboot(host),
      onBoot: (host, { version }) => made.listener?.onBoot(host, version),
    }),
  }
  return made
}
