/** Measures disaster recovery on three new machines, as a client sees it. */
import { installMissing } from '../machines/packages.ts'
import { createRecoverySite, recoveryPrograms } from '../recovery/site.ts'
import { loseAllMachines, openShop, recover } from '../recovery/steps.ts'
import { type Figure, inSeconds } from './figure.ts'
import type { Bench } from './setting.ts'

export async function recovery({ program, say }: Bench): Promise<Figure[]> {
  const programs = recoveryPrograms(process.env)
  if (programs === null) {
    say('recovery: skipped, because it needs K3S_BIN, K3S_IMAGES, WEED_BIN and HELM_BIN')
    return []
  }
  await installMissing('pods', say)
  const site = await createRecoverySite(program, programs, say)
  try {
    await openShop(site)
    await loseAllMachines(site)
    const { answered, returned } = await recover(site)
    return [
      inSeconds('recovery, from the command to the last app’s answer', [answered]),
      inSeconds('recovery, until the command returns', [returned]),
    ]
  } finally {
    await site.lab.destroy()
  }
}
