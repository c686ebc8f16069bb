/** Good OS images on three real k3s servers pass the serving checks without a failed request. */
import { expect, it } from 'vitest'
import { secondsAddedByChecks } from '../../lab/slots/check-time.ts'
import { failures, lastPasses, site, useSite } from '../k3s/serving-site.ts'
import { describeNeeds } from '../k3s/tested-program.ts'
import { TEST_LONG } from '../options.ts'

const GOOD_UPGRADES = TEST_LONG ? [1, 2, 3, 4, 5] : [1]

describeNeeds(['containerd', 'images'], 'three servers', () => {
  useSite(3, 0)

  it.each(GOOD_UPGRADES)(
    'complete an upgrade to a working OS image even if one app was already broken (repetition %i)',
    async (number) => {
      await site.upgrade(`good-${number}`)
      expect(await site.outcome(`good-${number}`)).toMatchObject({ state: 'done' })
      console.log(`the checks added ${site.hosts.map(secondsAddedByChecks).join(', ')} s`)
      expect(lastPasses()).toMatchObject(site.hosts.map(() => ({ skipped: null })))
      expect(failures()).toEqual([])
    },
  )
})
