/** Summarises machine settings as names and checksums, to show what an upgrade changes without exposing passwords. */
import { hash } from 'node:crypto'
import { stringify } from 'yaml'
import type { MachineConfig } from './machine-config.ts'
import { besideEntries, entriesOf } from './network.ts'

const NAME_MAX = 200

interface OutlineItem {
  readonly name: string
  readonly sum: string
}

type Named = readonly [name: string, value: unknown]

const keysOf = (account: string, keys: readonly string[] = []): Named[] =>
  keys.map((key) => [`the SSH key …${/ AAAA\S*(\S{8}.*)/.exec(key)?.[1]} of ${account}`, key.trim()])

/**
 * Lists the cloud-config's OS settings with a checksum of each value, to show what an upgrade would change. `hostname`
 * is omitted, because an upgrade never renames a machine.
 */
export function outlineOf(config: MachineConfig): OutlineItem[] {
  const {
    users = [],
    ssh_authorized_keys: rootKeys,
    write_files: files = [],
    network = {},
    hostname: _,
    ...rest
  } = config
  const all: Named[] = [
    ...users.flatMap(({ ssh_authorized_keys: keys, ...user }): Named[] => [
      [`the account ${user.name}`, user],
      ...keysOf(user.name, keys),
    ]),
    ...keysOf('root', rootKeys),
    ...files.map((file): Named => [`the file ${file.path}`, file]),
    ...entriesOf(network).map(
      ({ section, name, settings }): Named => [`network.${section}.${name}`, settings],
    ),
    ...Object.entries(besideEntries(network)).flatMap(([key, value]): Named[] =>
      key === 'version' ? [] : [[`network.${key}`, value]],
    ),
    ...Object.entries(rest),
  ]
  return [...Map.groupBy(all, ([name]) => name.slice(0, NAME_MAX))].map(([name, values]) => ({
    name,
    sum: hash(
      'sha256',
      stringify(values, { sortMapEntries: true, version: '1.1', aliasDuplicateObjects: false }),
    ),
  }))
}

export function changesBetween(before: readonly OutlineItem[], after: readonly OutlineItem[]): string[] {
  const had = new Map(before.map(({ name, sum }) => [name, sum]))
  const stays = new Set(after.map(({ name }) => name))
  return [
    ...before.flatMap(({ name }) => (stays.has(name) ? [] : `takes out ${name}`)),
    ...after.flatMap(({ name, sum }) =>
      had.get(name) === sum ? [] : `${had.has(name) ? 'changes' : 'adds'} ${name}`,
    ),
  ]
}
