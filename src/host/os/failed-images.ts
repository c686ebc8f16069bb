/** Remembers the OS images that have failed in this cluster, because the plan keeps only the latest rollout. */
import { join } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import * as z from 'zod'
import {
  FAILED_IMAGES_MAX,
  type FailedImage,
  failedImageSchema,
  failedImagesAfter,
  type PastUpgrades,
  upgradeUnderWay,
} from '../../core/os/repeated-upgrade.ts'
import { guarded } from '../../core/status/guard.ts'
import { osRolloutOf } from '../../core/status/status.ts'
import { writeDurablySync } from '../base/files/durable-file.ts'
import { readJsonFile } from '../base/files/json.ts'
import { pollEvery } from '../base/shared-timer.ts'
import { peerCall } from '../net/rpc/call.ts'
import { itemsFrom, liveServers } from '../net/rpc/collect.ts'
import type { QueryPeer } from '../net/rpc/peers.ts'
import type { CoreDriver } from '../state/core-driver.ts'

const POLL_INTERVAL_MS = 1_000

type Cluster = Pick<CoreDriver, 'plan' | 'status'>

export const FAILED_IMAGES_CALL = peerCall({
  about: 'failed-images',
  request: z.object({}),
  item: failedImageSchema,
  itemsMax: FAILED_IMAGES_MAX,
  timeoutMs: 5_000,
  isRoutine: true,
})

export function trackFailedImages(
  stateDirectory: string,
  { plan, status }: Cluster,
  onError: (error: unknown) => void,
): { known(): FailedImage[]; stop(): void } {
  const file = join(stateDirectory, 'failed-images.json')
  let failedImages = readJsonFile(file, z.array(failedImageSchema)) ?? []
  let savedImages = failedImages

  const recordFailures = (): void => {
    const previousImages = failedImages
    failedImages = failedImagesAfter(
      previousImages,
      plan()?.os ?? null,
      () => osRolloutOf(status())?.state === 'done',
    )
    if (isDeepStrictEqual(savedImages, failedImages)) return

    try {
      writeDurablySync(file, `${JSON.stringify(failedImages)}\n`)
      savedImages = failedImages
    } catch (error) {
      // Each poll repeats the write, but only the first failure after a change is reported.
      if (!isDeepStrictEqual(previousImages, failedImages)) throw error
    }
  }

  const refresh = (): FailedImage[] => {
    guarded((_part, error) => onError(error), 'failed images', recordFailures, undefined)
    return failedImages
  }

  return { known: refresh, stop: pollEvery(POLL_INTERVAL_MS, refresh) }
}

/** Asks the servers too, because this machine may have been off or not yet a member when an image failed. */
export async function pastUpgrades({ plan, status }: Cluster, askPeer: QueryPeer): Promise<PastUpgrades> {
  const { self, nodes } = status()
  const peerIds = [self.id, ...liveServers(nodes, { except: self.id })]
  const lists = await Promise.all(peerIds.map((id) => itemsFrom(askPeer, id, FAILED_IMAGES_CALL, {})))

  return {
    underWay: upgradeUnderWay(plan()?.os ?? null, osRolloutOf(status())),
    failed: lists.flatMap((list) => list ?? []),
  }
}
