/**
 * The k0s applier (pkg/applier), which runs only on the leading controller. Each directory in `manifests` is a
 * stack. The applier emits no events. After ten failures, a stack is not retried until one of its files changes.
 */
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { scaled } from '../kubernetes/build-info.ts'
import { kindOf, type ManifestObject, type Owner, objectsIn, prune, write } from '../kubernetes/deploy.ts'
import { servedKinds } from '../kubernetes/discovery.ts'
import { goErrorText, log } from '../kubernetes/log.ts'
import type { Objects } from '../kubernetes/objects.ts'

const TRIES = 10
/** The pause doubles after each try, so that the last one comes after 51 s. */
const FIRST_PAUSE_MS = 100
const DEBOUNCE_MS = 1_000

interface Stack {
  /** The names and modification times of the stack's files. */
  readonly stamp: string
  tries: number
  dueAt: number
}

export class Applier {
  readonly #objects: Objects
  readonly #directory: string
  readonly #stacks = new Map<string, Stack>()

  constructor(objects: Objects, directory: string) {
    this.#objects = objects
    this.#directory = directory
  }

  /** Forgets all stacks. A new leader reapplies them, and does not prune directories that were deleted earlier. */
  resign(): void {
    this.#stacks.clear()
  }

  async round(): Promise<void> {
    const entries = existsSync(this.#directory) ? readdirSync(this.#directory, { withFileTypes: true }) : []
    const names = entries.filter((entry) => entry.isDirectory()).map(({ name }) => name)
    for (const name of [...this.#stacks.keys()].filter((each) => !names.includes(each))) {
      this.#stacks.delete(name)
      await this.#apply(name, [])
    }
    for (const name of names) await this.#reconcile(name)
  }

  async #reconcile(name: string): Promise<void> {
    const files = readdirSync(join(this.#directory, name))
      .filter((file) => file.endsWith('.yaml'))
      .map((file) => join(this.#directory, name, file))
    const stamp = files.map((file) => `${file} ${statSync(file).ctimeMs}`).join()
    const stack = this.#stacks.get(name)
    if (stack?.stamp !== stamp) {
      this.#stacks.set(name, { stamp, tries: 0, dueAt: performance.now() + scaled(DEBOUNCE_MS) })
      return
    }
    if (stack.tries >= TRIES || performance.now() < stack.dueAt) return
    try {
      await this.#apply(
        name,
        files.flatMap((file) => objectsIn(readFileSync(file, 'utf8'))),
      )
      stack.tries = TRIES
    } catch (error) {
      stack.dueAt = performance.now() + scaled(FIRST_PAUSE_MS * 2 ** stack.tries++)
      log('warning', `Failed to apply manifests in attempt #${stack.tries}: ${goErrorText(error)}`)
    }
  }

  /** Continues after a rejected object, but then prunes nothing. Cluster-scoped objects are applied first. */
  async #apply(name: string, wanted: readonly ManifestObject[]): Promise<void> {
    const objects = this.#objects
    const owner: Owner = {
      label: 'k0s.k0sproject.io/stack',
      value: name,
      applied: 'k0s.k0sproject.io/last-applied-configuration',
    }
    const rank = ({ metadata }: ManifestObject): number => Number(metadata.namespace !== undefined)
    const errors: string[] = []
    for (const object of wanted.toSorted((a, b) => rank(a) - rank(b))) {
      const kind = kindOf(await servedKinds(objects), object)
      if (kind === undefined) errors.push(`mapping error: no matches for kind "${object.kind}"`)
      else
        await write(objects, kind, object.metadata.namespace ?? '', object, owner).catch((error: unknown) =>
          errors.push(`cannot create resource ${object.metadata.name}: ${goErrorText(error)}`),
        )
    }
    if (errors.length > 0) throw new Error(errors.join('\n'))
    for (const kind of await servedKinds(objects)) await prune(objects, kind, wanted, owner)
  }
}
