/** Summarises machine settings as names and checksums, to show what an upgrade changes without exposing passwords. */
import { hash } from 'node:crypto'
import { stringify } from 'yaml'
import type { MachineConfig } from './machine-config.ts'
import { globalNetworkKeys, listNetworkEntries } from './network.ts'

const ITEM_NAME_LENGTH_MAX = 200

interface OutlineItem {
  readonly name: string
  readonly sum: string
}

type NamedValue = readonly [name: string, value: unknown]

const describeSshKeys = (account: string, keys: readonly string[] = []): NamedValue[] =>
  keys.map((key) => [`the SSH key …${/ AAAA\S*(\S{8}.*)/.exec(key)?.[1]} of ${account}`, key.trim()])

/**
 * Lists the cloud-config's OS settings with a checksum of each value, to show what an upgrade would change. `hostname`
 * is omitted, because an upgrade never renames a machine.
 */
export function summarizeMachineConfig(config: MachineConfig): OutlineItem[] {
  const {
    users = [],
    ssh_authorized_keys: rootKeys,
    write_files: files = [],
    network = {},
    hostname: _,
    ...otherKeys
  } = config

  const namedValues: NamedValue[] = [
    ...users.flatMap(({ ssh_authorized_keys: keys, ...user }): NamedValue[] => [
      [`the account ${user.name}`, user],
      ...describeSshKeys(user.name, keys),
    ]),
    ...describeSshKeys('root', rootKeys),
    ...files.map((file): NamedValue => [`the file ${file.path}`, file]),
    ...listNetworkEntries(network).map(
      ({ section, name, settings }): NamedValue => [`network.${section}.${name}`, settings],
    ),
    ...Object.entries(globalNetworkKeys(network)).flatMap(([key, value]): NamedValue[] =>
      key === 'version' ? [] : [[`network.${key}`, value]],
    ),
    ...Object.entries(otherKeys),
  ]

  return [...Map.groupBy(namedValues, ([name]) => name.slice(0, ITEM_NAME_LENGTH_MAX))].map(
    ([name, values]) => ({
      name,
      sum: hash(
        'sha256',
        stringify(values, { sortMapEntries: true, version: '1.1', aliasDuplicateObjects: false }),
      ),
    }),
  )
}

export function describeOutlineChanges(
  before: readonly OutlineItem[],
  after: readonly OutlineItem[],
): string[] {
  const previousChecksums = new Map(before.map(({ name, sum }) => [name, sum]))
  const remainingNames = new Set(after.map(({ name }) => name))

  return [
    ...before.flatMap(({ name }) => (remainingNames.has(name) ? [] : `takes out ${name}`)),
    ...after.flatMap(({ name, sum }) =>
      previousChecksums.get(name) === sum
        ? []
        : `${previousChecksums.has(name) ? 'changes' : 'adds'} ${name}`,
    ),
  ]
}
