/** Validates the `muster:` block of one file. Invalid values are dropped, so that one run finds all errors. */
import type { z } from 'zod'
import { type ConfigIssue, type ConfigLocation, formatKeyPath, REPORTED_KEYS_MAX } from '../config-error.ts'
import { manualPath } from '../manual.ts'
import type { ConfigDocument } from '../reading/document.ts'
import { suggestKey } from '../reading/suggestion.ts'
import { type MusterKeys, musterKeys, musterSchema } from './schema.ts'

export interface MusterBlock {
  readonly document: ConfigDocument
  readonly values: MusterKeys
  /** The paths of invalid keys under `muster:`. An empty string stands for the whole block. */
  readonly invalidKeys: readonly string[]
  locationOf(key: string): ConfigLocation
}

export const TOKEN_HINT =
  'use the token of the other machines; for a new cluster, make one for all machines with `muster token new --expect N --network NAME`'

const HINTS_BY_KEY: Readonly<Record<string, string>> = {
  token: TOKEN_HINT,
  admission:
    'open admits every machine that has the token; with approve, an operator admits each one with `muster node approve`',
  address: 'use an address that no machine has, outside the DHCP server’s range',
  operators: 'copy each key as a whole from `muster operator new`; write a read-only key as reader:12D3KooW…',
  role: 'muster chooses the servers; with `server_preference: prefer` this machine becomes one if possible',
  'distribution.version': 'write the full name of the release; leave it out if kind is etcd',
  'distribution.kind':
    'k3s and k0s run Kubernetes, etcd runs only etcd on the servers, and none builds only the mesh',
  'distribution.images':
    'list image archives, as `docker save` makes them: {url: …, checksum: …}. Kubernetes pulls all other images itself',
  'distribution.manifests':
    'list the manifests for Kubernetes to apply: {url: …, checksum: …}, {file: …}, or {name: …, content: …} with the text itself',
  'distribution.external_db': 'write the URL in the format of the k3s flag --datastore-endpoint',
  'vpn.cidr': 'use a private range that none of your networks uses, such as 10.86.0.0/16',
  'discovery.peers':
    'write IP, IP:PORT, HOST:PORT, or a multiaddr such as /ip4/192.0.2.1/tcp/7946; IPv6 in quotes, such as "[2001:db8::1]:7946"',
  'discovery.rendezvous':
    'write /ip4/IP/tcp/PORT/p2p/ID, or /dnsaddr/NAME/p2p/ID; if a machine has several addresses, use the one with /tcp/',
  'remote.rendezvous':
    'list the hosts that run `muster rendezvous`, such as [rendezvous.example] or [192.0.2.7:4002], without /p2p/ID',
  listen: 'write IP or IP:PORT, such as 0.0.0.0; IPv6 in quotes, such as "::"',
  founders: 'leave it out to let every machine with the token take part in forming the cluster',
}

export function readMusterBlock(document: ConfigDocument, errors: ConfigIssue[]): MusterBlock | null {
  if (!document.topKeys().includes('muster')) return null

  const errorCountBefore = errors.length
  const locationOf = (key: string): ConfigLocation => document.locationOf(['muster', ...key.split('.')])
  let data = document.block('muster', errors)
  const invalidKeys: string[] = errors.length > errorCountBefore ? [''] : []
  const schema = musterSchema()

  // The loop terminates, because each iteration removes at least one invalid key.
  for (;;) {
    const result = schema.safeParse(data)
    if (result.success) return { document, values: result.data, invalidKeys, locationOf }
    for (const issue of result.error.issues.filter(isDistinctIssue)) {
      errors.push(...toConfigIssues(issue, document))
      const paths = invalidPaths(issue)
      for (const path of paths) invalidKeys.push(path.join('.'))
      data = withoutPaths(data, paths)
    }
  }
}

/** False for the "too long" error that zod adds to a type error, as when a string is given instead of a list. */
const isDistinctIssue = (
  issue: z.core.$ZodIssue,
  _: number,
  allIssues: readonly z.core.$ZodIssue[],
): boolean =>
  issue.code !== 'too_big' ||
  !allIssues.some(({ code, path }) => code === 'invalid_type' && path.join('.') === issue.path.join('.'))

/** Returns the configuration keys that a validation error makes unusable. One bad item invalidates its whole list. */
function invalidPaths(issue: z.core.$ZodIssue): string[][] {
  const listItemIndex = issue.path.findIndex((part) => typeof part === 'number')
  const path = (listItemIndex === -1 ? issue.path : issue.path.slice(0, listItemIndex)).map(String)
  return issue.code === 'unrecognized_keys' && listItemIndex === -1
    ? issue.keys.map((key) => [...path, key])
    : [path]
}

/** Removes the given key paths in a single pass, because thousands of keys may be invalid. */
function withoutPaths(data: unknown, paths: readonly (readonly string[])[]): unknown {
  if (typeof data !== 'object' || data === null || paths.some(({ length }) => length === 0)) return {}

  const pathsByFirstKey = Map.groupBy(paths, ([first = '']) => first)
  return Object.fromEntries(
    Object.entries(data).flatMap(([key, value]) => {
      const subpaths = pathsByFirstKey.get(key)?.map((path) => path.slice(1))
      if (subpaths === undefined) return [[key, value]]
      return subpaths.some(({ length }) => length === 0) ? [] : [[key, withoutPaths(value, subpaths)]]
    }),
  )
}

function toConfigIssues(issue: z.core.$ZodIssue, document: ConfigDocument): ConfigIssue[] {
  if (issue.code === 'unrecognized_keys') {
    const knownKeys = musterKeys()
    const isInList = issue.path.some((part) => typeof part === 'number')
    const reportedIssues = issue.keys.slice(0, REPORTED_KEYS_MAX).map((key): ConfigIssue => {
      const path = [...issue.path.map(String), key]
      const location = document.locationOf(['muster', ...path])
      if (isInList) {
        return { ...location, message: issue.message, hint: 'correct the key’s name, or remove the key' }
      }
      return {
        ...location,
        kind: 'unknown-key',
        message: 'unknown key',
        ...suggestKey(path, knownKeys, 'muster'),
      }
    })

    const firstUnreportedKey = issue.keys[REPORTED_KEYS_MAX]
    if (firstUnreportedKey === undefined) return reportedIssues
    const message = `and ${issue.keys.length - REPORTED_KEYS_MAX} more unknown keys from here on`
    const location = document.locationOf(['muster', ...issue.path, firstUnreportedKey])
    return [...reportedIssues, { ...location, message, hint: 'check that you specified the correct file' }]
  }

  const key = formatKeyPath(issue.path.filter((part) => typeof part !== 'number'))
  const hint = HINTS_BY_KEY[key] ?? `${manualPath('config/reference.yaml')} explains every key`
  return [{ ...document.locationOf(['muster', ...issue.path]), message: issue.message, hint }]
}
