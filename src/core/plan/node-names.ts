/** Derives unique node names from host names, so that a name collision never keeps a node from joining. */
import type { NodeId } from '../base/ids.ts'

/** Returns the preferred name, with part of the node ID appended if the name is taken. The result is a DNS label. */
export function uniqueName(wish: string, id: NodeId, taken: ReadonlySet<string>): string {
  if (!taken.has(wish)) return wish
  const tail = tailOf(id)
  for (let length = 4; length < tail.length; length += 2) {
    const name = `${wish.slice(0, 62 - length)}-${tail.slice(-length)}`
    if (!taken.has(name)) return name
  }
  for (let n = 2; ; n++) {
    const name = `${wish.slice(0, 50)}-${n}`
    if (!taken.has(name)) return name
  }
}

/** Removes the part of the node ID that {@link uniqueName} has appended. */
export function preferredName(name: string, id: NodeId): string {
  const [, wish = name, suffix = ''] = /^(.+)-([a-z0-9]{4,})$/.exec(name) ?? []
  return tailOf(id).endsWith(suffix) ? wish : name
}

const tailOf = (id: NodeId): string => id.toLowerCase().replace(/[^a-z0-9]/g, '')
