/** The download cache of a machine without peers. */
import { type FileHandle, open } from 'node:fs/promises'
import { onTestFinished } from 'vitest'
import { type Content, startContent } from '../../../src/host/downloads/content.ts'
import { testDirectory } from '../../directories.ts'

export interface LoneContent {
  readonly content: Content
  readonly directory: string
  /** The names of the logged events. */
  readonly events: string[]
}

/** Starts a cache that is stopped when the running test finishes. It deletes every file that the OS does not list. */
export async function loneContent(directory: string = testDirectory()): Promise<LoneContent> {
  const events: string[] = []
  const content = await startContent({
    directory,
    bytesPerSecond: null,
    origin: { caFile: null, env: {} },
    log: (_level, event) => void events.push(event),
    count: () => undefined,
  })
  onTestFinished(() => content.stop())
  for (const owner of ['distribution', 'bundles', 'apps'] as const) await content.keep([], owner)
  return { content, directory, events }
}

/** Makes the next fdatasync fail, as on a thin-provisioned or network disk that is full. */
export async function failNextSync(): Promise<void> {
  await using handle = await open(import.meta.filename)
  const prototype: FileHandle = Object.getPrototypeOf(handle)
  const { datasync } = prototype
  const restore = (): void => {
    prototype.datasync = datasync
  }
  // This is a plain function, because a spy would handle the rejection.
  prototype.datasync = () => {
    restore()
    return Promise.reject(Object.assign(new Error('ENOSPC'), { code: 'ENOSPC', syscall: 'fdatasync' }))
  }
  onTestFinished(restore)
}
