/**
 * Reads and updates contexts.yaml, the user's list of clusters, and preserves its comments. The file defines which
 * machines the CLI trusts, so it must be writable only by its owner.
 */

import {
  closeSync,
  existsSync,
  fstatSync,
  lchownSync,
  openSync,
  readFileSync,
  realpathSync,
  rmSync,
  type Stats,
  statSync,
} from 'node:fs'
import { mkdir } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  type Alias,
  Document,
  isAlias,
  isMap,
  isScalar,
  isSeq,
  LineCounter,
  parseDocument,
  visit,
  YAMLMap,
  type YAMLSeq,
} from 'yaml'
import * as z from 'zod'
import { lineAt, repeated } from '../../config/reading/document.ts'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { nodeIdSchema } from '../../core/base/record.ts'
import { writeDurablySync } from '../../host/base/files/durable-file.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { parseRelayAddress } from '../../host/base/host-port.ts'
import { CliError, UsageError } from '../framework/errors.ts'
import { nearest } from '../framework/nearest.ts'

export const CONTEXT_NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/

/** Accepts numbers as strings, because YAML parses a name such as `12` as a number. */
const wordSchema = z.union([z.string(), z.number()]).transform(String)

const ADDRESSES_MAX = 64
export const RENDEZVOUS_MAX = 3

const siteSchema = z
  .strictObject({
    addresses: z
      .array(wordSchema.pipe(z.string().min(1).max(300)))
      .max(ADDRESSES_MAX)
      .default([]),
    /** The rendezvous servers that relay the CLI's connection if it cannot reach the cluster directly. */
    rendezvous: z
      .array(
        z
          .string()
          .max(300)
          .refine((text) => parseRelayAddress(text) !== null),
      )
      .max(RENDEZVOUS_MAX)
      .optional(),
    /**
     * An ID for the whole cluster. Until the first connection, the CLI uses it to look up the servers at the
     * rendezvous.
     */
    site: nodeIdSchema.optional(),
    key: z.string().min(1).max(4_096),
    network: wordSchema.nullable().default(null),
    /** The trusted members, keyed by node ID. */
    members: z.record(nodeIdSchema, z.strictObject({ name: wordSchema, server: z.boolean() })).default({}),
    /** The address at which the CLI last reached the cluster. */
    reached: wordSchema.nullable().default(null),
    seen: z.string().max(40).nullable().default(null),
  })
  .refine(({ addresses, rendezvous = [] }) => addresses.length + rendezvous.length > 0, {
    path: ['addresses'],
  })

export interface ClusterContext extends Readonly<z.infer<typeof siteSchema>> {
  /**
   * The virtual IP address that the cluster's servers share. contexts.yaml stores it in the `addresses` list, marked
   * with a YAML comment. A separate key is not possible, because earlier muster releases reject files with unknown
   * keys.
   */
  readonly shared: string | null
}

const fileSchema = z.strictObject({
  current: wordSchema.nullable().default(null),
  contexts: z.record(z.string(), z.unknown()).nullable().default({}),
})

/**
 * The expected format of each key in contexts.yaml, for error messages. `entry` and `file` are not real keys: they
 * describe one cluster's entry and the file as a whole.
 */
const FORMS: Readonly<Record<string, string>> = {
  current: 'the name of a cluster',
  contexts:
    'a map with the clusters’ names as keys, such as `shop: {addresses: [192.0.2.1], key: me.pem}`, without a - before them',
  addresses: `a list of 1 to ${ADDRESSES_MAX} addresses in [ ], such as [192.0.2.1]`,
  rendezvous: `a list of up to ${RENDEZVOUS_MAX} hosts in [ ], such as [rendezvous.example:4002]`,
  site: 'the ID that `muster image build` wrote, or be left out',
  key: 'the path of the file with your private key',
  network: 'the name of the network, or be left out',
  members: 'a map from node IDs to `{name: NAME, server: true}`; `muster context add --replace` rewrites it',
  reached: 'an address, or be left out',
  seen: 'a time, or be left out',
  entry: 'a map such as `{addresses: [192.0.2.1], key: me.pem}`',
  file: 'a map that begins with `contexts:`',
}

export interface ClusterContexts {
  readonly current: string | null
  readonly all: ReadonlyMap<string, ClusterContext>
  /** The errors of invalid entries. These entries are left out of `all`, so the other clusters remain usable. */
  readonly faulty: ReadonlyMap<string, UsageError>
}

/** A partial update of contexts.yaml. A null entry removes a cluster, undefined removes a key, and omitted keys are kept. */
export interface ContextsChange {
  readonly current?: string | null
  readonly sites?: ReadonlyMap<string, Partial<ClusterContext> | null>
}

const SHARED = 'shared by the servers; muster keeps it up to date'
const HEAD =
  ' Clusters that `muster --cluster NAME` reaches from here. `muster context` changes this file, and so may you.'
/** The size limit for contexts.yaml, which is enough for thousands of clusters. */
const BYTES_MAX = 4 * 1024 * 1024

export const readContexts = (path: string): ClusterContexts => sitesIn(parsed(path))

interface ParsedFile {
  readonly document: Document
  readonly current: string | null
  readonly sites: ReadonlyMap<string, z.infer<typeof siteSchema>>
  readonly faulty: ClusterContexts['faulty']
}

function sitesIn({ document, current, sites, faulty }: ParsedFile): ClusterContexts {
  const entries = entriesOf(document)
  const all = [...sites].map(([name, site]) => {
    const at = sharedIndexIn(addressListOf(entries.get(name), document))
    const addresses = site.addresses.filter((_, index) => index !== at)
    return [name, { ...site, addresses, shared: site.addresses[at] ?? null }] as const
  })
  return { current, all: new Map(all), faulty }
}

function addressListOf(entry: YAMLMap | undefined, document: Document): YAMLSeq | null {
  const found = entry?.get('addresses', true)
  const list = isAlias(found) ? found.resolve(document) : found
  return isSeq(list) ? list : null
}

/**
 * Returns the index of the cluster's virtual IP in an address list, or -1 if there is none. A list with only one
 * address also yields -1, because callers remove the item at this index and the list must not become empty.
 */
const sharedIndexIn = (list: YAMLSeq | null): number =>
  list === null || list.items.length < 2
    ? -1
    : list.items.findLastIndex((item) => isScalar(item) && item.comment?.trim() === SHARED)

function setShared(list: YAMLSeq | null, shared: string | null, document: Document): void {
  const at = sharedIndexIn(list)
  if (list === null || (at >= 0 && list.get(at) === shared)) return
  if (at >= 0) list.delete(at)
  if (shared === null || list.items.length >= ADDRESSES_MAX) return
  const item = document.createNode(shared)
  item.comment = ` ${SHARED}`
  list.add(item)
}

function parsed(path: string): ParsedFile {
  const text = textOf(path)
  const lines = new LineCounter()
  const document =
    text === null || text.trim() === ''
      ? new Document({})
      : parseDocument(text, { lineCounter: lines, uniqueKeys: false })
  keepNamesAsWritten(document)
  const [syntaxError] = document.errors
  if (syntaxError !== undefined) {
    const line = syntaxError.linePos?.[0].line
    throw unusableFile(
      path,
      `${line === undefined ? '' : `line ${line}: `}this is not valid YAML (${syntaxError.code})`,
    )
  }

  const violationAt = (place: readonly PropertyKey[], what: string): UsageError => {
    const line = lineAt(document, lines, place)
    return unusableFile(
      path,
      `${line === null ? '' : `line ${line}: `}${place.join('.') || 'the file'}: ${what}`,
    )
  }

  const file = fileSchema.safeParse(dataIn(document, path))
  if (!file.success) throw violationAt(...mistakeIn(file.error, []))
  const faulty = new Map<string, UsageError>()
  for (const place of repeated(document.contents, [], DEPTH)) {
    const twice = violationAt(place, 'appears twice; keep one of the two')
    if (place.length === 1) throw twice
    faulty.set(String(place[1]), twice)
  }
  const sites = new Map<string, z.infer<typeof siteSchema>>()
  for (const [name, entry] of Object.entries(file.data.contexts ?? {})) {
    const site = siteSchema.safeParse(entry)
    if (!CONTEXT_NAME.test(name)) faulty.set(name, violationAt(['contexts', name], NAME_RULE))
    else if (!site.success) faulty.set(name, violationAt(...mistakeIn(site.error, ['contexts', name])))
    else if (!faulty.has(name)) sites.set(name, site.data)
  }
  return { document, current: file.data.current, sites, faulty }
}

/** How many YAML nesting levels are checked for duplicate keys. This covers every level of a valid contexts.yaml. */
const DEPTH = 5
const NAME_RULE = 'a name has up to 64 letters, digits, dots, _ and -, and no spaces, such as shop-12'

/** Describes a schema error. `under` is the path of the cluster's entry, or empty for the whole file. */
function mistakeIn({ issues }: z.ZodError, under: readonly string[]): [place: PropertyKey[], what: string] {
  const isFile = under.length === 0
  // Report an unknown key first. A typo such as `address:` also causes a less helpful error about a missing key.
  const unknown = issues.find(({ code, path }) => code === 'unrecognized_keys' && path.length === 0)
  if (unknown?.code === 'unrecognized_keys') {
    const [key = ''] = unknown.keys
    const known = Object.keys((isFile ? fileSchema : siteSchema).shape)
    return [[...under, key], `unknown key; ${nearest(key, known, 'keys here')}`]
  }
  const path = issues[0]?.path.slice(0, 1) ?? []
  return [[...under, ...path], `must be ${FORMS[String(path[0] ?? (isFile ? 'file' : 'entry'))]}`]
}

/** Keeps numeric cluster names as strings, because YAML parses `12` and `012` as the same number. */
function keepNamesAsWritten(document: Document): void {
  const clusters = document.get('contexts', true)
  const names = isMap(clusters) ? clusters.items.map(({ key }) => key) : []
  for (const name of [...names, document.get('current', true)]) {
    if (isScalar(name) && typeof name.value === 'number') name.value = name.source ?? String(name.value)
  }
}

/** Replaces a YAML alias such as `b: *a` with a copy, so that b can be changed without changing a. */
function expandAliasedEntries(document: Document): void {
  const clusters = document.get('contexts', true)
  for (const entry of isMap(clusters) ? clusters.items : []) {
    if (isAlias(entry.value)) entry.value = document.createNode(entry.value.toJS(document))
  }
}

/** Indexes the entries by name. `document.get` is a linear search, which is too slow for thousands of entries. */
function entriesOf(document: Document): Map<string, YAMLMap> {
  const clusters = document.get('contexts', true)
  const pairs = isMap(clusters) ? clusters.items : []
  return new Map(
    pairs.flatMap(({ key, value }) =>
      isMap(value) ? [[String(isScalar(key) ? key.value : key), value]] : [],
    ),
  )
}

/**
 * Call this before editing a YAML document, and call the returned function afterwards. If the edit removed an anchor
 * (`&name`), that function replaces each dangling alias (`*name`) with its former value.
 */
function trackAliases(document: Document): () => void {
  const meant = new Map<Alias, unknown>()
  visit(document, { Alias: (_, alias) => void meant.set(alias, alias.toJS(document)) })
  return () =>
    visit(document, {
      Alias: (_, alias) =>
        alias.resolve(document) === undefined ? document.createNode(meant.get(alias)) : undefined,
    })
}

function dataIn(document: Document, path: string): unknown {
  try {
    return document.toJS({ maxAliasCount: 100 }) ?? {}
  } catch {
    throw unusableFile(path, 'an alias (*) has no anchor, or expands to too much')
  }
}

const unusableFile = (path: string, why: string): UsageError =>
  new UsageError(
    `${path}: ${why}`,
    'correct the file, or move it away and add the clusters again with `muster context add`',
  )

function textOf(path: string): string | null {
  let file: number
  try {
    file = openSync(path, 'r')
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return null
    throw unusableFile(path, `it cannot be read (${errorCode(error) ?? errorText(error)})`)
  }
  try {
    const { mode, size } = fstatSync(file)
    if ((mode & 0o022) !== 0) {
      throw new UsageError(
        `${path} is writable by other users, who could add their own machines as trusted cluster members`,
        `chmod 600 ${path}`,
      )
    }
    if (size > BYTES_MAX) throw unusableFile(path, 'it is too large')
    const { text, brokenLine } = decodeText(readFileSync(file))
    if (text === null) throw unusableFile(path, `line ${brokenLine}: this is not text`)
    return text
  } finally {
    closeSync(file)
  }
}

/** Rereads and updates contexts.yaml under a lock. Unrelated entries and comments are preserved. */
export async function changeContexts(
  named: string,
  change: (sites: ClusterContexts) => ContextsChange,
): Promise<void> {
  // Follow symbolic links, because some users keep the file in a dotfiles repository.
  const path = existsSync(named) ? realpathSync(named) : named
  try {
    const owner = statSync(nearestExisting(path))
    const firstCreated = await mkdir(dirname(path), { recursive: true, mode: 0o700 })
    if (firstCreated !== undefined) restoreOwner(dirname(path), firstCreated, owner)
    const unlock = await lockFile(path)
    try {
      const file = parsed(path)
      const { document } = file
      const { current, sites } = change(sitesIn(file))
      expandAliasedEntries(document)
      const writeOutBroken = trackAliases(document)
      if (!existsSync(path)) document.commentBefore = HEAD
      if (current !== undefined) document.set('current', current)
      if (!isMap(document.get('contexts', true))) document.set('contexts', document.createNode({}))
      const known = entriesOf(document)
      for (const [name, site] of sites ?? []) {
        if (site === null) {
          document.deleteIn(['contexts', name])
          continue
        }
        const { shared, ...keys } = site
        const entry = known.get(name) ?? new YAMLMap()
        for (const [key, item] of Object.entries(keys)) {
          if (item === undefined) entry.delete(key)
          else entry.set(key, document.createNode(item))
        }
        if (shared !== undefined) setShared(addressListOf(entry, document), shared, document)
        if (!known.has(name)) document.setIn(['contexts', name], entry)
      }
      writeOutBroken()
      writeDurablySync(path, document.toString({ lineWidth: 0 }))
      restoreOwner(path, path, owner)
    } finally {
      unlock()
    }
  } catch (error) {
    if (error instanceof UsageError || error instanceof CliError) throw error
    throw new CliError(
      'MUSTER_E_CONTEXTS',
      `${path} cannot be written (${errorCode(error) ?? errorText(error)})`,
      'set MUSTER_CONTEXTS to the path of a writable file',
    )
  }
}

const nearestExisting = (path: string): string => (existsSync(path) ? path : nearestExisting(dirname(path)))

/** Under `sudo -E`, root writes in the user's home. Gives a path and its parents, up to `top`, to that user. */
function restoreOwner(path: string, top: string, owner: Stats): void {
  if (process.geteuid?.() !== 0) return
  lchownSync(path, owner.uid, owner.gid)
  if (resolve(path) !== resolve(top)) restoreOwner(dirname(path), top, owner)
}

/** The age at which a lock file is assumed to be left over from a killed process. Updates take milliseconds. */
const STALE_MS = 10_000
const WAIT_MS = 15_000
const PAUSE_MS = 20

async function lockFile(path: string): Promise<() => void> {
  const lock = `${path}.lock`
  const until = performance.now() + WAIT_MS
  for (;;) {
    try {
      closeSync(openSync(lock, 'wx', 0o600))
      return () => rmSync(lock, { force: true })
    } catch (error) {
      if (errorCode(error) !== 'EEXIST' || performance.now() > until) throw error
    }
    const since = statSync(lock, { throwIfNoEntry: false })?.mtimeMs
    if (since !== undefined && Math.abs(Date.now() - since) > STALE_MS) rmSync(lock, { force: true })
    else await sleep(PAUSE_MS)
  }
}
