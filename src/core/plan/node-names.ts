/** Derives unique node names from host names, so that a name collision never keeps a node from joining. */
import type { NodeId } from '../base/ids.ts'

/** Returns the preferred name, with part of the node ID appended if the name is taken. The result is a DNS label. */
export function uniqueName(preferred: string, id: NodeId, takenNames: ReadonlySet<string>): string {
  if (!takenNames.has(preferred)) return preferred

  const idCharacters = alphanumericId(id)
  for (let length = 4; length < idCharacters.length; length += 2) {
    const name = `${preferred.slice(0, 62 - length)}-${idCharacters.slice(-length)}`
    if (!takenNames.has(name)) return name
  }

  for (let counter = 2; ; counter++) {
    const name = `${preferred.slice(0, 50)}-${counter}`
    if (!takenNames.has(name)) return name
  }
}

/** Removes the part of the node ID that {@link uniqueName} has appended. */
export function preferredName(name: string, id: NodeId): string {
  const [, preferred = name, suffix = ''] = /^(.+)-([a-z0-9]{4,})$/.exec(name) ?? []
  return alphanumericId(id).endsWith(suffix) ? preferred : name
}

const alphanumericId = (id: NodeId): string => id.toLowerCase().replace(/[^a-z0-9]/g, '')
