import { expect } from 'vitest'
import { cableFault, moveVolumeToLeaseHolder } from '../../lab/bench/apps/cable-fault.ts'
import { withShop } from '../../lab/bench/apps/shop.ts'
import { findProgram } from '../../lab/machines/program.ts'
import { itNeeds, testedK3s } from '../k3s/tested-program.ts'

/** The length of the fault, plus the client's timeout. */
const DOWNTIME_MAX_S = 14

const log = (line: string): void => void process.stderr.write(`${line}\n`)

itNeeds(
  ['real', 'containerd', 'images'],
  'an app with a volume is down for less than 14 s if the volume’s machine is disconnected for 12 s',
  async () => {
    const parts = { k3s: testedK3s.binary ?? '', images: testedK3s.images ?? '' }
    await withShop({ program: await findProgram() }, parts, async (shop) => {
      await shop.open()
      await moveVolumeToLeaseHolder(shop)
      const withLeases = await cableFault(shop, 'blocked', log)
      expect(withLeases.log).toMatch(/datastore\.exited.*leaderelection lost/i)
      expect(withLeases.log.match(/node\.heartbeat-sent/g)?.length).toBeGreaterThan(4)
      expect(withLeases.downtime).toBeLessThan(DOWNTIME_MAX_S)

      // The first fault has moved the leases to other servers.
      const withoutLeases = await cableFault(shop, 'normal', log)
      expect(withoutLeases.log).not.toContain('datastore.exited')
      expect(withoutLeases.downtime).toBeLessThan(DOWNTIME_MAX_S)
    })
  },
)
