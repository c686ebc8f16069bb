/** What a simulated machine keeps through a power cut. */
import type { WriteSpan } from '../../src/core/base/write-span.ts'
import type { Grant, Tenure } from '../../src/features/volumes/core/pairing.ts'

/** One step in the history of some data. Only the oracles read the steps that are not an app's writes. */
export interface Step {
  readonly kind: 'write' | 'failover' | 'move' | 'restore' | 'empty'
  readonly at: number
  /** For a failover: the writes that muster reports as possibly lost, in virtual time. */
  readonly reported?: WriteSpan | undefined
  readonly previous: Step | null
}

/** A container that has mounted a directory keeps writing to it, wherever the directory is renamed. */
export interface Directory {
  head: Step
  /** The sources from which the data descends. A directory without any has never been part of a pairing. */
  ancestry?: readonly string[]
}

export interface StandbyCopy {
  /** Null for a seed. */
  readonly pairing: string | null
  readonly source: string
  readonly takenAt: number
  readonly directory: Directory
  isStaged: boolean
  /** False once the directory has been swapped in or set aside. */
  hasData: boolean
}

export class Disk {
  /** The volumes' directories and the set-aside directories, by path. */
  readonly directories = new Map<string, Directory>()
  /** The data that waits to be swapped in, by path. */
  readonly incoming = new Map<
    string,
    { readonly order: string; readonly source: Pick<StandbyCopy, 'directory' | 'hasData'> }
  >()
  /** The standby copies and seeds, by path. */
  readonly copies = new Map<string, StandbyCopy>()
  /** The fences by ID. `closesAt` is in virtual time. */
  readonly fences = new Map<string, { readonly paths: readonly string[]; closesAt: number }>()
  tenures: readonly Tenure[] = []
  grants: readonly Grant[] = []

  isFenced(path: string, now: number): boolean {
    return this.fences.values().some(({ paths, closesAt }) => closesAt <= now && paths.includes(path))
  }

  /** Keeps a directory as DIR.aside-TIME, and returns that path. */
  keepAside(path: string, directory: Directory, now: number): string {
    const time = new Date(now).toISOString().replaceAll(/[-:]/g, '')
    this.directories.set(`${path}.aside-${time}`, directory)
    return `${path}.aside-${time}`
  }

  setAside(path: string, now: number): string | null {
    const directory = this.directories.get(path)
    this.directories.delete(path)
    return directory === undefined ? null : this.keepAside(path, directory, now)
  }
}

export const isSetAside = (path: string): boolean => path.includes('.aside-')

/** Lists a history, newest first. */
export function* stepsOf(head: Step): Generator<Step> {
  for (let step: Step | null = head; step !== null; step = step.previous) yield step
}
