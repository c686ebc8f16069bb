/**
 * What the machine that has a volume does when a server asks. It starts nothing by itself, so an old copy is never
 * saved. Its files are beside the volume, where a rename or a clone reaches them:
 *
 *     DIR                      the volume
 *     DIR.aside-TIME           what it had before a restore or a move; only people delete it
 *     .muster/DIR/known        says that muster has saved or restored DIR on this disk
 *     .muster/DIR/mirror/      see mirror.ts
 *     .muster/DIR/incoming/    a restore: `part`, and once it is whole and synced, the order's ID
 */
import { existsSync } from 'node:fs'
import { readdir, readFile, realpath, rename, stat } from 'node:fs/promises'
import { basename, dirname, join, resolve } from 'node:path'
import { errorText } from '../../../core/base/error-text.ts'
import { makeDirectoryDurably, syncDirectory, writeDurably } from '../../../host/base/files/durable-file.ts'
import { SerialQueue } from '../../../host/base/serial-queue.ts'
import type { Asks, CallHandlers } from '../calls.ts'
import type { Saved } from '../core/record.ts'
import { DAY_MS } from '../core/snapshots.ts'
import { Misfit, VolumeError } from '../errors.ts'
import { requireRestic, restoreSnapshot, saveDirectory } from '../restic.ts'
import { NoRoom, requireRoom, withinRoom } from '../room.ts'
import { type Pace, removeTree, runTool } from '../tools.ts'
import { copyConsistently } from './consistent-copy.ts'
import { thawNoted } from './pause.ts'
import { writersOf } from './writers.ts'

/** A mirror that no backup has used for this long is not worth its room. */
const UNUSED_MS = 2 * DAY_MS

const beside = (path: string, ...parts: string[]): string =>
  join(dirname(path), '.muster', basename(path), ...parts)

export class Holder {
  readonly #directory: string
  readonly #cgroups: string
  readonly #pauseNote: string
  /** It names the volumes that have a mirror, one in a line. */
  readonly #mirrorsFile: string
  /** By the volume's path. */
  readonly #turns = new Map<string, SerialQueue>()
  /** One copy at a time: two volumes may have the same pod, and one pause would end the other. */
  readonly #copies = new SerialQueue()

  constructor(directory: string, cgroups: string) {
    this.#directory = directory
    this.#cgroups = cgroups
    this.#pauseNote = join(directory, 'paused')
    this.#mirrorsFile = join(directory, 'mirrors')
    void this.#copies.run(() => thawNoted(this.#pauseNote)).catch(() => undefined)
  }

  readonly handlers: Omit<CallHandlers, 'backups' | 'wake'> = {
    look: this.#inTurn(async ({ path }) =>
      !existsSync(path) ? 'missing' : existsSync(beside(path, 'known')) ? 'known' : 'unknown',
    ),
    save: this.#inTurn((asked, signal) => this.#save(asked, signal)),
    clear: this.#inTurn(clear),
    fetch: this.#inTurn(fetchBeside),
    swap: this.#inTurn((asked) => this.#swap(asked)),
    retire: this.#inTurn(async ({ path }) => {
      await this.#requireUnused(path)
      const aside = await moveAside(path)
      await removeTree(beside(path))
      return aside
    }),
  }

  /** Deletes the mirrors of volumes that are gone, those that are not used, and those whose room is needed. */
  async sweep(): Promise<void> {
    for (const path of await this.#mirrored()) {
      const isNeedless = async (): Promise<boolean> => {
        const stamps = await stat(beside(path, 'mirror', 'stamps.json')).catch(() => null)
        if (stamps === null || !existsSync(path) || Date.now() - stamps.mtimeMs > UNUSED_MS) return true
        return await requireRoom(path, 0, 'backup').then(
          () => false,
          () => true,
        )
      }
      if (existsSync(beside(path, 'mirror')) && (await isNeedless()))
        await this.#turnOf(path).run(async () => (await isNeedless()) && removeTree(beside(path, 'mirror')))
    }
  }

  async #mirrored(): Promise<string[]> {
    return (await readFile(this.#mirrorsFile, 'utf8').catch(() => '')).match(/^\/.+$/gm) ?? []
  }

  #turnOf(path: string): SerialQueue {
    const turn = this.#turns.get(path) ?? new SerialQueue()
    this.#turns.set(path, turn)
    return turn
  }

  #inTurn<Asked extends { readonly path: string }, Given>(
    job: (asked: Asked, signal: AbortSignal) => Promise<Given>,
  ) {
    return async (asked: Asked, signal: AbortSignal): Promise<Given> => {
      const path = await realpath(asked.path).catch(() => resolve(asked.path))
      return await this.#turnOf(path).run(async () => {
        signal.throwIfAborted()
        return await job({ ...asked, path }, signal)
      })
    }
  }

  async #save(
    { path, repository, method, about, isUrgent }: Asks<'save'>,
    signal: AbortSignal,
  ): Promise<Saved> {
    const pace = { signal, isUrgent }
    await requireRestic(pace)
    await markKnown(path)
    if (method.kind === 'stopped') await this.#requireUnused(path)
    const { source, ...saved } =
      method.kind === 'paused'
        ? await this.#copies.run(() => this.#copy(path, method.pauseMs, pace))
        : ({
            source: path,
            kind: method.kind === 'stopped' ? 'consistent' : method.kind,
            pausedMs: 0,
            misfit: null,
          } as const)
    const bytes = Number.parseInt(await runTool('du', ['-sbx', source], { ...pace, isLive: true }), 10)
    // restic goes by time stamps, which miss writes through memory. The mirror has none, and a move must lose none.
    const distrustsTimes = method.kind === 'stopped'
    await saveDirectory(
      repository,
      source,
      { ...about, kind: saved.kind, bytes },
      { ...pace, distrustsTimes },
    )
    return { ...saved, bytes }
  }

  async #copy(
    volume: string,
    pauseMs: number,
    pace: Pace,
  ): Promise<Omit<Saved, 'bytes'> & { source: string }> {
    const directory = beside(volume, 'mirror')
    try {
      const mirrored = (await this.#mirrored()).filter((path) => existsSync(beside(path, 'mirror')))
      await makeDirectoryDurably(this.#directory)
      if (!mirrored.includes(volume)) await writeDurably(this.#mirrorsFile, [...mirrored, volume].join('\n'))
      const { path, pausedMs } = await withinRoom(beside(volume), 'backup', pace.signal, (signal) =>
        copyConsistently({
          ...pace,
          signal,
          volume,
          directory,
          pauseMs,
          cgroups: this.#cgroups,
          pauseNote: this.#pauseNote,
        }),
      )
      return { source: path, kind: 'consistent', pausedMs, misfit: null }
    } catch (error) {
      pace.signal.throwIfAborted()
      if (!(error instanceof Misfit)) await removeTree(directory)
      const misfit = `${error instanceof NoRoom ? 'there is no room for a copy: ' : ''}${errorText(error)}`
      return { source: volume, kind: 'unfit', pausedMs: 0, misfit: misfit.slice(0, 1_000) }
    }
  }

  async #swap({ path, order }: Asks<'swap'>): Promise<string | null> {
    const incoming = beside(path, 'incoming', order)
    const [restored] = await readdir(incoming)
    // The empty directory stays, to say that this was done.
    if (restored === undefined) return null
    await this.#requireUnused(path)
    await markKnown(path)
    const aside = await moveAside(path)
    try {
      await rename(join(incoming, restored), path)
    } catch (error) {
      if (aside !== null) await rename(aside, path)
      throw error
    }
    await syncDirectory(dirname(path))
    await syncDirectory(incoming)
    return aside
  }

  async #requireUnused(path: string): Promise<void> {
    if (existsSync(path) && (await writersOf(path, this.#cgroups)).length > 0)
      throw new VolumeError(`a pod still uses ${path}`, 'stop that pod, and try again')
  }
}

async function markKnown(path: string): Promise<void> {
  await makeDirectoryDurably(beside(path))
  if (!existsSync(beside(path, 'known'))) await writeDurably(beside(path, 'known'), '')
}

async function clear({ path, bytes }: Asks<'clear'>, signal: AbortSignal): Promise<null> {
  await requireRestic({ signal, isUrgent: true })
  await makeDirectoryDurably(beside(path))
  if (existsSync(path) && (await stat(path)).dev !== (await stat(beside(path))).dev)
    throw new VolumeError(
      `${path} is a mount point, which cannot be moved aside`,
      'restore it with plain restic (docs/volumes.md)',
    )
  await removeTree(beside(path, 'incoming'))
  await requireRoom(beside(path), bytes, 'restore').catch(() => removeTree(beside(path, 'mirror')))
  await requireRoom(beside(path), bytes, 'restore')
  return null
}

async function fetchBeside(
  { path, repository, snapshot, order }: Asks<'fetch'>,
  ended: AbortSignal,
): Promise<null> {
  const part = beside(path, 'incoming', 'part')
  await makeDirectoryDurably(part)
  try {
    await withinRoom(part, 'restore', ended, (signal) =>
      restoreSnapshot(repository, snapshot, part, { signal, isUrgent: true }),
    )
    // Another machine made it. A link in the volume's place would give the pod any directory of this one.
    const [top, ...more] = await readdir(part, { withFileTypes: true })
    if (!top?.isDirectory() || more.length > 0)
      throw new VolumeError('that backup is not one directory', 'choose another with --at')
    await runTool('sync', ['--file-system', part], { signal: ended, isUrgent: true })
    await rename(part, beside(path, 'incoming', order))
    await syncDirectory(dirname(part))
    return null
  } finally {
    await removeTree(part)
  }
}

async function moveAside(path: string): Promise<string | null> {
  if (!existsSync(path)) return null
  const aside = `${path}.aside-${new Date().toISOString().replaceAll(/[-:]/g, '')}`
  await rename(path, aside)
  await syncDirectory(dirname(path))
  return aside
}
