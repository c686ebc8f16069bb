/**
 * Tracks which data format level the muster release in each inactive OS slot supports. Most slots cannot be inspected,
 * so muster records its level whenever it runs in an image. An image without a record is assumed to support only the
 * lowest level.
 */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as z from 'zod'
import { FIRST_LEVEL, MAX_FORMAT_LEVEL } from '../../core/base/levels.ts'
import { levelSchema } from '../../core/base/record.ts'
import type { SlotLevels } from '../../core/plan/os.ts'
import { makeDirectoryDurably, writeDurably } from '../base/files/durable-file.ts'
import { jsonOrNull } from '../base/files/json.ts'
import type { SlotStatus } from './slot-engine.ts'

/**
 * The format level that muster supports in each known OS image, as [image digest, level] pairs, oldest first. The image
 * that the machine was installed with has a null digest.
 */
const imageLevelsSchema = z.array(z.tuple([z.string().nullable(), levelSchema])).catch([])
const IMAGE_LEVELS_MAX = 32

/**
 * Returns a function that records the running image's format level and reports the levels of the other slots.
 * @param isNew whether this is the first time that muster runs on this machine
 */
export function trackSlotLevels(directory: string, isNew: boolean) {
  const path = join(directory, 'levels.json')
  let levelsByDigest: Map<string | null, number> | null = null

  return async ({
    booted,
    slots,
    reversible,
  }: Pick<SlotStatus, 'booted' | 'slots' | 'reversible'>): Promise<SlotLevels> => {
    levelsByDigest ??= new Map(
      imageLevelsSchema.parse(jsonOrNull(await readFile(path, 'utf8').catch(() => ''))),
    )
    // An image without a digest is recorded only on a new machine, where it must be the installed image.
    if (levelsByDigest.get(booted.digest) !== MAX_FORMAT_LEVEL && (booted.digest !== null || isNew)) {
      levelsByDigest.set(booted.digest, MAX_FORMAT_LEVEL)
      // Save the images' format levels, but ignore write errors, so that the OS status is still reported on a full
      // disk. An image without a saved level is assumed to support only the lowest level, which merely causes a
      // warning.
      const text = JSON.stringify([...levelsByDigest].slice(-IMAGE_LEVELS_MAX))
      await makeDirectoryDurably(directory)
        .then(() => writeDurably(path, text))
        .catch(() => undefined)
    }

    const otherSlots = slots
      .filter(({ slot, state }) => slot !== booted.slot && state !== 'empty' && state !== 'bad')
      .map(({ slot, digest }) => ({ slot, level: levelsByDigest?.get(digest) ?? FIRST_LEVEL }))
    const fallbackLevels = otherSlots.filter(({ slot }) => slot !== 'recovery').map(({ level }) => level)
    // A fallback image may exist although the update tool lists no slot for it. Its level is then unknown.
    const isUnlisted = fallbackLevels.length === 0 && (reversible !== null || slots.length === 0)
    return {
      fallback: isUnlisted ? FIRST_LEVEL : Math.min(MAX_FORMAT_LEVEL, ...fallbackLevels),
      recovery: otherSlots.find(({ slot }) => slot === 'recovery')?.level ?? null,
    }
  }
}
