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
import { findDuplicateKeys, lineOfKeyPath } from '../../config/reading/document.ts'
import { errorCode, errorText } from '../../core/base/error-text.ts'
import { nodeIdSchema } from '../../core/base/record.ts'
import { writeDurablySync } from '../../host/base/files/durable-file.ts'
import { decodeText } from '../../host/base/files/text-encoding.ts'
import { parseRelayAddress } from '../../host/base/host-port.ts'
import { didYouMeanHint } from '../framework/did-you-mean.ts'
import { CliError, UsageError } from '../framework/errors.ts'

export const CONTEXT_NAME_PATTERN = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/

/** Accepts numbers as strings, because YAML parses a name such as `12` as a number. */
const stringOrNumberSchema = z.union([z.string(), z.number()]).transform(String)

const ADDRESSES_MAX = 64
export const RENDEZVOUS_MAX = 3

const siteSchema = z
  .strictObject({
    addresses: z
      .array(stringOrNumberSchema.pipe(z.string().min(1).max(300)))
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
    network: stringOrNumberSchema.nullable().default(null),
    /** The trusted members, keyed by node ID. */
    members: z
      .record(nodeIdSchema, z.strictObject({ name: stringOrNumberSchema, server: z.boolean() }))
      .default({}),
    /** The address at which the CLI last reached the cluster. */
    reached: stringOrNumberSchema.nullable().default(null),
    /** When the cluster was last seen, as an ISO 8601 time. */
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
  current: stringOrNumberSchema.nullable().default(null),
  contexts: z.record(z.string(), z.unknown()).nullable().default({}),
})

/**
 * The expected format of each key in contexts.yaml, for error messages. `entry` and `file` are not real keys: they
 * describe one cluster's entry and the file as a whole.
 */
const EXPECTED_FORMATS: Readonly<Record<string, string>> = {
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
  readonly byName: ReadonlyMap<string, ClusterContext>
  /** The errors of invalid entries. These entries are left out of `byName`, so the other clusters remain usable. */
  readonly invalidEntries: ReadonlyMap<string, UsageError>
}

/**
 * A partial update of contexts.yaml. A null entry removes a cluster, undefined removes a key, and omitted keys are
 * kept.
 */
export interface ContextsChange {
  readonly current?: string | null
  readonly sites?: ReadonlyMap<string, Partial<ClusterContext> | null>
}

const SHARED_ADDRESS_COMMENT = 'shared by the servers; muster keeps it up to date'
const FILE_HEADER =
  ' Clusters that `muster --cluster NAME` reaches from here. `muster context` changes this file, and so may you.'
/** The size limit for contexts.yaml, which is enough for thousands of clusters. */
const FILE_BYTES_MAX = 4 * 1024 * 1024

export const readContexts = (path: string): ClusterContexts => toClusterContexts(parseContextsFile(path))

interface ParsedFile {
  readonly document: Document
  readonly current: string | null
  readonly sites: ReadonlyMap<string, z.infer<typeof siteSchema>>
  readonly invalidEntries: ClusterContexts['invalidEntries']
}

function toClusterContexts({ document, current, sites, invalidEntries }: ParsedFile): ClusterContexts {
  const entries = entriesOf(document)
  const contexts = [...sites].map(([name, site]) => {
    const sharedIndex = findSharedIndex(findAddressList(entries.get(name), document))
    const addresses = site.addresses.filter((_, index) => index !== sharedIndex)
    return [name, { ...site, addresses, shared: site.addresses[sharedIndex] ?? null }] as const
  })
  return { current, byName: new Map(contexts), invalidEntries }
}

function findAddressList(entry: YAMLMap | undefined, document: Document): YAMLSeq | null {
  const addressesNode = entry?.get('addresses', true)
  const list = isAlias(addressesNode) ? addressesNode.resolve(document) : addressesNode
  return isSeq(list) ? list : null
}

/**
 * Returns the index of the cluster's virtual IP in an address list, or -1 if there is none. A list with only one
 * address also yields -1, because callers remove the item at this index and the list must not become empty.
 */
const findSharedIndex = (list: YAMLSeq | null): number =>
  list === null || list.items.length < 2
    ? -1
    : list.items.findLastIndex((item) => isScalar(item) && item.comment?.trim() === SHARED_ADDRESS_COMMENT)

function setShared(list: YAMLSeq | null, shared: string | null, document: Document): void {
  const sharedIndex = findSharedIndex(list)
  if (list === null || (sharedIndex >= 0 && list.get(sharedIndex) === shared)) return
  if (sharedIndex >= 0) list.delete(sharedIndex)
  if (shared === null || list.items.length >= ADDRESSES_MAX) return
  const item = document.createNode(shared)
  item.comment = ` ${SHARED_ADDRESS_COMMENT}`
  list.add(item)
}

function parseContextsFile(path: string): ParsedFile {
  const text = readContextsText(path)
  const lineCounter = new LineCounter()
  const document =
    text === null || text.trim() === ''
      ? new Document({})
      : parseDocument(text, { lineCounter, uniqueKeys: false })
  keepNamesAsWritten(document)

  const [syntaxError] = document.errors
  if (syntaxError !== undefined) {
    const line = syntaxError.linePos?.[0].line
    throw unusableFileError(
      path,
      `${line === undefined ? '' : `line ${line}: `}this is not valid YAML (${syntaxError.code})`,
    )
  }

  const buildKeyError = (keyPath: readonly PropertyKey[], reason: string): UsageError => {
    const line = lineOfKeyPath(document, lineCounter, keyPath)
    return unusableFileError(
      path,
      `${line === null ? '' : `line ${line}: `}${keyPath.join('.') || 'the file'}: ${reason}`,
    )
  }

  const file = fileSchema.safeParse(documentData(document, path))
  if (!file.success) throw buildKeyError(...describeSchemaError(file.error, []))

  const invalidEntries = new Map<string, UsageError>()
  for (const keyPath of findDuplicateKeys(document.contents, [], DUPLICATE_CHECK_DEPTH)) {
    const duplicateError = buildKeyError(keyPath, 'appears twice; keep one of the two')
    if (keyPath.length === 1) throw duplicateError
    invalidEntries.set(String(keyPath[1]), duplicateError)
  }

  const sites = new Map<string, z.infer<typeof siteSchema>>()
  for (const [name, entry] of Object.entries(file.data.contexts ?? {})) {
    const site = siteSchema.safeParse(entry)
    if (!CONTEXT_NAME_PATTERN.test(name)) {
      invalidEntries.set(name, buildKeyError(['contexts', name], NAME_RULE))
    } else if (!site.success) {
      invalidEntries.set(name, buildKeyError(...describeSchemaError(site.error, ['contexts', name])))
    } else if (!invalidEntries.has(name)) {
      sites.set(name, site.data)
    }
  }
  return { document, current: file.data.current, sites, invalidEntries }
}

/** How many YAML nesting levels are checked for duplicate keys. This covers every level of a valid contexts.yaml. */
const DUPLICATE_CHECK_DEPTH = 5
const NAME_RULE = 'a name has up to 64 letters, digits, dots, _ and -, and no spaces, such as shop-12'

/** Describes a schema error. `parentPath` is the path of the cluster's entry, or empty for the whole file. */
function describeSchemaError(
  { issues }: z.ZodError,
  parentPath: readonly string[],
): [keyPath: PropertyKey[], reason: string] {
  const isFile = parentPath.length === 0
  // Report an unknown key first. A typo such as `address:` also causes a less helpful error about a missing key.
  const unknownKeyIssue = issues.find(({ code, path }) => code === 'unrecognized_keys' && path.length === 0)
  if (unknownKeyIssue?.code === 'unrecognized_keys') {
    const [key = ''] = unknownKeyIssue.keys
    const validKeys = Object.keys((isFile ? fileSchema : siteSchema).shape)
    return [[...parentPath, key], `unknown key; ${didYouMeanHint(key, validKeys, 'keys here')}`]
  }

  const path = issues[0]?.path.slice(0, 1) ?? []
  return [
    [...parentPath, ...path],
    `must be ${EXPECTED_FORMATS[String(path[0] ?? (isFile ? 'file' : 'entry'))]}`,
  ]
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
  const aliasValues = new Map<Alias, unknown>()
  visit(document, { Alias: (_, alias) => void aliasValues.set(alias, alias.toJS(document)) })
  return () =>
    visit(document, {
      Alias: (_, alias) =>
        alias.resolve(document) === undefined ? document.createNode(aliasValues.get(alias)) : undefined,
    })
}

function documentData(document: Document, path: string): unknown {
  try {
    return document.toJS({ maxAliasCount: 100 }) ?? {}
  } catch {
    throw unusableFileError(path, 'an alias (*) has no anchor, or expands to too much')
  }
}

const unusableFileError = (path: string, reason: string): UsageError =>
  new UsageError(
    `${path}: ${reason}`,
    'correct the file, or move it away and add the clusters again with `muster context add`',
  )

function readContextsText(path: string): string | null {
  let fd: number
  try {
    fd = openSync(path, 'r')
  } catch (error) {
    if (errorCode(error) === 'ENOENT') return null
    throw unusableFileError(path, `it cannot be read (${errorCode(error) ?? errorText(error)})`)
  }

  try {
    const { mode, size } = fstatSync(fd)
    if ((mode & 0o022) !== 0) {
      throw new UsageError(
        `${path} is writable by other users, who could add their own machines as trusted cluster members`,
        `chmod 600 ${path}`,
      )
    }
    if (size > FILE_BYTES_MAX) throw unusableFileError(path, 'it is too large')
    const { text, brokenLine } = decodeText(readFileSync(fd))
    if (text === null) throw unusableFileError(path, `line ${brokenLine}: this is not text`)
    return text
  } finally {
    closeSync(fd)
  }
}

/** Rereads and updates contexts.yaml under a lock. Unrelated entries and comments are preserved. */
export async function changeContexts(
  givenPath: string,
  change: (sites: ClusterContexts) => ContextsChange,
): Promise<void> {
  // Follow symbolic links, because some users keep the file in a dotfiles repository.
  const path = existsSync(givenPath) ? realpathSync(givenPath) : givenPath
  try {
    const owner = statSync(nearestExisting(path))
    const firstCreated = await mkdir(dirname(path), { recursive: true, mode: 0o700 })
    if (firstCreated !== undefined) restoreOwner(dirname(path), firstCreated, owner)

    const unlock = await lockFile(path)
    try {
      const file = parseContextsFile(path)
      applyChange(file.document, change(toClusterContexts(file)), !existsSync(path))
      writeDurablySync(path, file.document.toString({ lineWidth: 0 }))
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

/** Edits the YAML document in place, so that its comments and unrelated entries are preserved. */
function applyChange(document: Document, { current, sites }: ContextsChange, isNewFile: boolean): void {
  expandAliasedEntries(document)
  const expandDanglingAliases = trackAliases(document)
  if (isNewFile) document.commentBefore = FILE_HEADER
  if (current !== undefined) document.set('current', current)
  if (!isMap(document.get('contexts', true))) document.set('contexts', document.createNode({}))

  const existingEntries = entriesOf(document)
  for (const [name, site] of sites ?? []) {
    if (site === null) {
      document.deleteIn(['contexts', name])
      continue
    }
    const { shared, ...keys } = site
    const entry = existingEntries.get(name) ?? new YAMLMap()
    for (const [key, item] of Object.entries(keys)) {
      if (item === undefined) entry.delete(key)
      else entry.set(key, document.createNode(item))
    }
    if (shared !== undefined) setShared(findAddressList(entry, document), shared, document)
    if (!existingEntries.has(name)) document.setIn(['contexts', name], entry)
  }

  expandDanglingAliases()
}

const nearestExisting = (path: string): string => (existsSync(path) ? path : nearestExisting(dirname(path)))

/** Under `sudo -E`, root writes in the user's home. Gives a path and its parents, up to `top`, to that user. */
function restoreOwner(path: string, top: string, owner: Stats): void {
  if (process.geteuid?.() !== 0) return
  lchownSync(path, owner.uid, owner.gid)
  if (resolve(path) !== resolve(top)) restoreOwner(dirname(path), top, owner)
}

/** The age at which a lock file is assumed to be left over from a killed process. Updates take milliseconds. */
const LOCK_STALE_AFTER_MS = 10_000
const LOCK_TIMEOUT_MS = 15_000
const LOCK_RETRY_DELAY_MS = 20

async function lockFile(path: string): Promise<() => void> {
  const lockPath = `${path}.lock`
  const deadline = performance.now() + LOCK_TIMEOUT_MS
  for (;;) {
    try {
      closeSync(openSync(lockPath, 'wx', 0o600))
      return () => rmSync(lockPath, { force: true })
    } catch (error) {
      if (errorCode(error) !== 'EEXIST' || performance.now() > deadline) throw error
    }

    const lockedAt = statSync(lockPath, { throwIfNoEntry: false })?.mtimeMs
    if (lockedAt !== undefined && Math.abs(Date.now() - lockedAt) > LOCK_STALE_AFTER_MS) {
      rmSync(lockPath, { force: true })
    } else {
      await sleep(LOCK_RETRY_DELAY_MS)
    }
  }
}
