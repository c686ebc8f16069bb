/**
 * Uses a real directory and simulates the worst that POSIX allows: unsynced content may be lost or partial, and each
 * rename in an unsynced directory may or may not have happened.
 */

import { copyFileSync, existsSync, readFileSync, renameSync, statSync, truncateSync } from 'node:fs'
import type * as FsPromises from 'node:fs/promises'
import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { resolveSymlinks } from '../../../src/host/base/files/mounts.ts'
import { openStateStore } from '../../../src/host/state/store.ts'
import { testDirectory } from '../../directories.ts'

const disk = vi.hoisted(() => ({
  /** The number of steps until the power cut, or null if none is scheduled. */
  left: null as number | null,
  steps: [] as string[],
  /** Files with unsynced bytes. */
  unsynced: new Set<string>(),
  /** Unsynced renames: from → to. */
  renamed: [] as [string, string][],
}))

class PowerCut extends Error {}

vi.mock('node:fs/promises', async (importOriginal) => {
  const real = await importOriginal<typeof FsPromises>()
  const step = async <T>(name: string, operation: () => Promise<T>, after: () => void): Promise<T> => {
    if (disk.left === null) return await operation()
    if (disk.left === 0) throw new PowerCut(name)
    disk.left -= 1
    disk.steps.push(name)
    const result = await operation()
    after()
    return result
  }
  return {
    ...real,
    open: async (given: string, flags: string, mode?: number) => {
      const path = resolveSymlinks(given)
      const handle = await step(
        `open ${flags}`,
        () => real.open(path, flags, mode),
        () => {
          if (flags === 'w') disk.unsynced.add(path)
        },
      )
      return {
        chmod: (bits: number) =>
          step(
            'chmod',
            () => handle.chmod(bits),
            () => undefined,
          ),
        writeFile: (bytes: Uint8Array) =>
          step(
            'write',
            () => handle.writeFile(bytes),
            () => undefined,
          ),
        sync: () =>
          step(
            flags === 'w' ? 'sync file' : 'sync directory',
            () => handle.sync(),
            () => {
              if (flags === 'w') disk.unsynced.delete(path)
              else disk.renamed = disk.renamed.filter(([, to]) => dirname(to) !== path)
            },
          ),
        close: () => handle.close(),
      }
    },
    rename: (source: string, target: string) => {
      const [from, to] = [resolveSymlinks(source), resolveSymlinks(target)]
      if (disk.left !== null && disk.left > 0) copyFileSync(to, `${to}.before`)
      return step(
        'rename',
        () => real.rename(from, to),
        () => {
          if (disk.unsynced.delete(from)) disk.unsynced.add(to)
          disk.renamed.push([from, to])
        },
      )
    },
    rm: (path: string, options: { force: true }) =>
      step(
        'remove',
        () => real.rm(path, options),
        () => undefined,
      ),
  }
})

let directory: string
beforeEach(async () => {
  directory = testDirectory()
})
afterEach(async () => {
  disk.left = null
})

const format = { version: 1, parse: (value: unknown) => value }
const OLD = { saved: 'before', filler: 'x'.repeat(100) }
const NEW = { saved: 'after', filler: 'y'.repeat(300) }

/** Saves OLD, then NEW with a power cut after `steps` steps. @returns whether NEW was acknowledged */
async function saveUntil(steps: number): Promise<boolean> {
  const store = await openStateStore(directory, format)
  await store.save(OLD)
  Object.assign(disk, { left: steps, steps: [], unsynced: new Set(), renamed: [] })
  const acknowledged = await store.save(NEW).then(
    () => true,
    () => false,
  )
  disk.left = null
  await store.close()
  return acknowledged
}

/** Simulates the data loss of a power cut. Each unsynced file keeps its first `kept` bytes. */
function loseUnsyncedData(kept: number, losesRenames: boolean): void {
  if (losesRenames) {
    for (const [from, to] of disk.renamed.splice(0).reverse()) {
      renameSync(to, from)
      renameSync(`${to}.before`, to)
      if (disk.unsynced.delete(to)) disk.unsynced.add(from)
    }
  }
  for (const path of disk.unsynced) {
    if (existsSync(path)) truncateSync(path, Math.min(kept, statSync(path).size))
  }
}

describe('saving the state', () => {
  it('is atomic and durable: a power cut during the save leaves the old or the new state, and a later power cut leaves the new state', async () => {
    const outcomes = new Set<string>()
    let total = Number.POSITIVE_INFINITY
    for (let steps = 0; steps <= total; steps++) {
      for (const losesRenames of [true, false]) {
        for (const kept of [0, 10, 60, 1_000]) {
          await rm(directory, { recursive: true, force: true })
          const acknowledged = await saveUntil(steps)
          if (acknowledged) total = steps
          loseUnsyncedData(kept, losesRenames)
          const store = await openStateStore(directory, format)
          const loaded = store.load()
          await store.close()
          const about = `after ${disk.steps.join(', ')}; ${kept} bytes kept, renames lost: ${losesRenames}`
          if (loaded.kind !== 'state') throw new Error(`${loaded.kind} ${about}`)
          expect(acknowledged ? [NEW] : [OLD, NEW], about).toContainEqual(loaded.value)
          outcomes.add(
            `${JSON.stringify(loaded.value) === JSON.stringify(NEW) ? 'new' : 'old'} ${acknowledged}`,
          )
        }
      }
    }
    expect([...outcomes].sort()).toEqual(['new false', 'new true', 'old false'])
  })

  it('writes, syncs the file, renames it and syncs the directory, in that order', async () => {
    expect(await saveUntil(100)).toBe(true)
    expect(disk.steps).toEqual([
      'open w',
      'chmod',
      'write',
      'sync file',
      'rename',
      'open r',
      'sync directory',
    ])
    expect(readFileSync(join(directory, 'state')).length).toBeGreaterThan(300)
  })
})
