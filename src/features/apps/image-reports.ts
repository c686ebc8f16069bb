/** Collects which app images each machine has imported, and checks whether a machine's disks are nearly full. */

import { statfs } from 'node:fs/promises'
import * as z from 'zod'
import type { FeatureContext } from '../../host/daemon/feature.ts'
import { peerCall } from '../../host/net/rpc/call.ts'
import { itemFrom } from '../../host/net/rpc/collect.ts'
import { type ImageReport, imageReportSchema } from './images/app-images.ts'

export const IMAGES_CALL = peerCall({
  about: 'app-images',
  request: z.object({}),
  item: imageReportSchema,
  isRoutine: true,
})
/** The maximum number of machines whose image import is monitored. The remaining machines still import the images. */
const MONITORED_MACHINES_MAX = 32

/** Asks the reachable members which images they have imported. A member's report is null if it does not respond. */
export function collectImageReports({
  members,
  ask,
}: FeatureContext): Promise<{ name: string; report: ImageReport | null }[]> {
  const reports = members()
    .filter(({ alive }) => alive)
    .slice(0, MONITORED_MACHINES_MAX)
    .map(async ({ id, name }) => ({ name, report: await itemFrom(ask, id, IMAGES_CALL, {}) }))
  return Promise.all(reports)
}

/** Whether a disk has less than 15 % free, where the kubelet begins to delete images and volume backups stop. */
export async function isDiskLow(directories: readonly string[]): Promise<boolean> {
  const disks = await Promise.all(directories.map((path) => statfs(path).catch(() => null)))
  return disks.some((disk) => disk !== null && disk.bavail < 0.15 * disk.blocks)
}
