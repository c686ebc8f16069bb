/** Finds and parses the configuration files, and checks their top-level keys. */
import { existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import { distance } from 'fastest-levenshtein'
import { type ConfigIssue, keyText, NOWHERE, REPORTED_KEYS_MAX } from '../config-error.ts'
import { RECIPE_KEYS } from '../image/system-recipe.ts'
import { KAIROS_BLOCKS, KNOWN_BLOCKS } from '../kairos/kairos.ts'
import { MACHINE_KEYS } from '../machine/machine-config.ts'
import { MANIFEST_BYTES_MAX } from '../manifest/read-manifest.ts'
import { inManual } from '../manual.ts'
import { writtenLater } from '../reading/cloud-init.ts'
import {
  type ConfigFile,
  defaultFiles,
  defaultPlaces,
  readConfigFile,
  USER_DATA_COPY,
} from '../reading/config-files.ts'
import { ConfigDocument, mentions } from '../reading/document.ts'
import { oldToken, overlookedFiles } from './overlooked.ts'

const SETUP_HINT =
  'make a token with `muster token new --expect N --network NAME` and write it into /etc/muster/muster.yaml: `muster: {token: muster1…}`'

/** Finds and parses the configuration files. No file is required if the environment provides the token (`hasToken`). */
export function readDocuments(
  named: readonly string[],
  variable: string | undefined,
  root: string,
  hasToken: boolean,
  errors: ConfigIssue[],
  texts: Map<string, string>,
): ConfigDocument[] {
  const fromVariable = (variable ?? '').split(/[:,]/).filter((file) => file !== '')
  const explicit = named.length > 0 ? named : fromVariable
  const before = errors.length
  const places = explicit.length > 0 ? explicitSources(explicit) : defaultSources(root)
  const sources = places
    .flatMap((place) => readSource(place, texts.get(place.file), errors) ?? [])
    .map((source) => ({ ...source, text: texts.get(source.file) ?? source.text }))
  for (const { file, text } of sources) texts.set(file, text)
  const documents = sources
    .filter((source) => !isManifest(source, sources) && (explicit.length > 0 || !hasOnlyObjects(source)))
    .flatMap((source) => ConfigDocument.parse(source, KNOWN_BLOCKS, errors) ?? [])
  for (const document of documents) checkTopKeys(document, errors)
  const ours = documents.filter((document) => document.topKeys().some((key) => KNOWN_BLOCKS.includes(key)))
  if (errors.length === before) {
    if (explicit.length > 0) {
      for (const document of documents.filter((one) => !ours.includes(one))) {
        errors.push(withoutBlock(document))
      }
    } else if (
      !ours.some((document) => document.topKeys().some((key) => key === 'muster' || key === 'p2p'))
    ) {
      const overlooked = overlookedFiles(root)
      const isUnconfigured = ours.length === 0 && overlooked.length === 0 && !hasToken
      const unreadable: ConfigIssue[] = []
      const userData = isUnconfigured ? userDataWithBlock(root, unreadable) : null
      if (userData !== null) return [ConfigDocument.parse(userData, KNOWN_BLOCKS, errors) ?? []].flat()
      const message = `no configuration found in ${defaultPlaces(root)}`
      const hint =
        overlooked.length > 0
          ? 'correct the files that muster ignores'
          : `${SETUP_HINT}; for an example see ${inManual('config/minimal.yaml')}`
      if (!hasToken || overlooked.length > 0) {
        errors.push({ ...NOWHERE, message, hint }, ...overlooked, ...unreadable)
      }
    }
  }
  return ours
}

/** Returns cloud-init's local copy of the user data, if it has a top-level `muster:` block. */
function userDataWithBlock(root: string, errors: ConfigIssue[]): ConfigFile | null {
  const file = join(root, USER_DATA_COPY)
  const source = existsSync(file) ? readConfigFile(file, true, errors) : null
  return source !== null && mentions(source.text, ['muster']) ? source : null
}

/**
 * Reports that the `muster:` block in cloud-init's user data is ignored because another configuration file exists. This
 * explains to the user why no token was found.
 */
export function ignoredUserData(root: string, [first]: readonly ConfigDocument[]): ConfigIssue[] {
  const file = userDataWithBlock(root, [])?.file
  if (file === undefined || first === undefined || first.file === file) return []
  const message = `is ignored, because ${first.file} configures muster`
  return [{ file, line: null, key: 'muster', message, hint: `copy the block into ${first.file}` }]
}

/** Whether the file is a Kubernetes manifest that another configuration file refers to. */
const isManifest = ({ file, text }: ConfigFile, all: readonly ConfigFile[]): boolean =>
  /^apiVersion:/m.test(text) &&
  all.some((other) => other.file !== file && other.text.includes(basename(file)))

/** Detects a Kubernetes manifest, so that an unused manifest left in /etc/muster does not prevent startup. */
const hasOnlyObjects = ({ text }: ConfigFile): boolean =>
  mentions(text, ['apiVersion']) && mentions(text, ['kind']) && !mentions(text, KNOWN_BLOCKS)

/** Users may keep Kubernetes manifests among the configuration files. Those may be larger, and encrypted. */
function readSource(
  { file, isFound }: Place,
  text: string | undefined,
  errors: ConfigIssue[],
): ConfigFile | null {
  if (text !== undefined && !existsSync(file)) {
    return { file, text, isFound, isPublic: false, brokenLine: null }
  }
  const source = readConfigFile(file, true, [], NOWHERE, MANIFEST_BYTES_MAX)
  return source !== null && hasOnlyObjects(source)
    ? { ...source, isFound }
    : readConfigFile(file, isFound, errors)
}

interface Place {
  readonly file: string
  readonly isFound: boolean
}

const explicitSources = (files: readonly string[]): Place[] => files.map((file) => ({ file, isFound: false }))

function defaultSources(root: string): Place[] {
  const { own, cloud } = defaultFiles(root)
  return [...own.map((file) => ({ file, isFound: false })), ...cloud.map((file) => ({ file, isFound: true }))]
}

/** Rejects top-level keys other than `muster:`, except in a cloud-config, so that no setting is silently ignored. */
export function checkTopKeys(document: ConfigDocument, errors: ConfigIssue[]): void {
  if (document.isCloudConfig) return
  const { almostHeader } = document
  const almost = almostHeader === null ? '' : `, but line ${almostHeader} is spelled differently`
  const misplaced = [...new Set(document.topKeys())].filter((key) => key !== 'muster')
  for (const key of misplaced.slice(0, REPORTED_KEYS_MAX)) {
    errors.push({
      ...document.place([key]),
      key: keyText([key]),
      message: 'this key is outside the `muster:` block, so muster cannot use it',
      hint: hintForStray(key, `must begin with the line #cloud-config${almost}`),
    })
  }
  const next = misplaced[REPORTED_KEYS_MAX]
  if (next === undefined) return
  const message = `and ${misplaced.length - REPORTED_KEYS_MAX} more keys from here on are outside the \`muster:\` block`
  errors.push({ ...document.place([next]), message, hint: 'check that you specified the correct file' })
}

function hintForStray(key: string, needsHeader: string): string {
  if (isMuster(key)) return 'did you mean `muster:`?'
  if (KAIROS_BLOCKS.includes(key)) return `a file with Kairos’ blocks ${needsHeader}`
  if ([...RECIPE_KEYS, ...MACHINE_KEYS].includes(key)) {
    return `a file with \`${key}:\` at the top ${needsHeader}`
  }
  return `put it under \`muster:\`; a file that other programs read too ${needsHeader}`
}

const isMuster = (key: string): boolean => distance('muster', key.toLowerCase().slice(0, 16)) <= 2

function withoutBlock(document: ConfigDocument): ConfigIssue {
  const elsewhere = oldToken(document) ?? writtenLater(document)
  if (elsewhere !== null) return elsewhere
  const meant = document.topKeys().find(isMuster)
  return {
    ...document.place(meant === undefined ? [] : [meant]),
    key: meant === undefined ? null : keyText([meant]),
    message: 'there is no `muster:` block in this file',
    hint:
      meant === undefined ? 'add that block, or do not pass this file to muster' : 'did you mean `muster:`?',
  }
}
