/** Finds and parses the configuration files, and checks their top-level keys. */
import { existsSync } from 'node:fs'
import { basename, join } from 'node:path'
import { distance } from 'fastest-levenshtein'
import { type ConfigIssue, formatKeyPath, NO_LOCATION, REPORTED_KEYS_MAX } from '../config-error.ts'
import { RECIPE_KEYS } from '../image/system-recipe.ts'
import { KAIROS_BLOCKS, KNOWN_BLOCKS } from '../kairos/kairos.ts'
import { MACHINE_KEYS } from '../machine/machine-config.ts'
import { MANIFEST_BYTES_MAX } from '../manifest/read-manifest.ts'
import { manualPath } from '../manual.ts'
import { embeddedConfigError } from '../reading/cloud-init.ts'
import {
  type ConfigFile,
  defaultFiles,
  describeDefaultLocations,
  readConfigFile,
  USER_DATA_COPY,
} from '../reading/config-files.ts'
import { ConfigDocument, mentionsTopLevelKey } from '../reading/document.ts'
import { legacyTokenBlockError, overlookedFileErrors } from './overlooked.ts'

const SETUP_HINT =
  'make a token with `muster token new --expect N --network NAME` and write it into /etc/muster/muster.yaml: `muster: {token: muster1…}`'

/** Finds and parses the configuration files. No file is required if the environment provides the token (`hasToken`). */
export function readConfigDocuments(
  providedFiles: readonly string[],
  configVariable: string | undefined,
  root: string,
  hasToken: boolean,
  errors: ConfigIssue[],
  texts: Map<string, string>,
): ConfigDocument[] {
  const filesFromVariable = (configVariable ?? '').split(/[:,]/).filter((file) => file !== '')
  const explicitFiles = providedFiles.length > 0 ? providedFiles : filesFromVariable
  const errorCountBefore = errors.length

  const candidates = explicitFiles.length > 0 ? explicitSources(explicitFiles) : defaultSources(root)
  const sources = candidates
    .flatMap((candidate) => readSource(candidate, texts.get(candidate.file), errors) ?? [])
    .map((source) => ({ ...source, text: texts.get(source.file) ?? source.text }))
  for (const { file, text } of sources) texts.set(file, text)

  const documents = sources
    .filter((source) => !isManifest(source, sources) && (explicitFiles.length > 0 || !hasOnlyObjects(source)))
    .flatMap((source) => ConfigDocument.parse(source, KNOWN_BLOCKS, errors) ?? [])
  for (const document of documents) checkTopKeys(document, errors)

  const musterDocuments = documents.filter((document) =>
    document.topKeys().some((key) => KNOWN_BLOCKS.includes(key)),
  )
  if (errors.length !== errorCountBefore) return musterDocuments

  if (explicitFiles.length > 0) {
    for (const document of documents.filter((candidate) => !musterDocuments.includes(candidate))) {
      errors.push(missingBlockError(document))
    }
    return musterDocuments
  }

  const hasClusterBlock = musterDocuments.some((document) =>
    document.topKeys().some((key) => key === 'muster' || key === 'p2p'),
  )
  return hasClusterBlock ? musterDocuments : fallBackToUserData(musterDocuments, root, hasToken, errors)
}

/**
 * Handles a machine whose default files have no `muster:` or `p2p:` block. Returns cloud-init's user data if nothing
 * else configures muster. Otherwise returns `musterDocuments`, and reports the missing configuration if it is required.
 */
function fallBackToUserData(
  musterDocuments: ConfigDocument[],
  root: string,
  hasToken: boolean,
  errors: ConfigIssue[],
): ConfigDocument[] {
  const overlookedErrors = overlookedFileErrors(root)
  const isUnconfigured = musterDocuments.length === 0 && overlookedErrors.length === 0 && !hasToken
  const readErrors: ConfigIssue[] = []
  const userData = isUnconfigured ? userDataWithBlock(root, readErrors) : null
  if (userData !== null) return [ConfigDocument.parse(userData, KNOWN_BLOCKS, errors) ?? []].flat()

  const message = `no configuration found in ${describeDefaultLocations(root)}`
  const hint =
    overlookedErrors.length > 0
      ? 'correct the files that muster ignores'
      : `${SETUP_HINT}; for an example see ${manualPath('config/minimal.yaml')}`
  if (!hasToken || overlookedErrors.length > 0) {
    errors.push({ ...NO_LOCATION, message, hint }, ...overlookedErrors, ...readErrors)
  }
  return musterDocuments
}

/** Returns cloud-init's local copy of the user data, if it has a top-level `muster:` block. */
function userDataWithBlock(root: string, errors: ConfigIssue[]): ConfigFile | null {
  const file = join(root, USER_DATA_COPY)
  const source = existsSync(file) ? readConfigFile(file, true, errors) : null
  return source !== null && mentionsTopLevelKey(source.text, ['muster']) ? source : null
}

/**
 * Reports that the `muster:` block in cloud-init's user data is ignored because another configuration file exists. This
 * explains to the user why no token was found.
 */
export function ignoredUserDataErrors(
  root: string,
  [firstDocument]: readonly ConfigDocument[],
): ConfigIssue[] {
  const file = userDataWithBlock(root, [])?.file
  if (file === undefined || firstDocument === undefined || firstDocument.file === file) return []
  const message = `is ignored, because ${firstDocument.file} configures muster`
  return [{ file, line: null, key: 'muster', message, hint: `copy the block into ${firstDocument.file}` }]
}

/** Whether the file is a Kubernetes manifest that another configuration file refers to. */
const isManifest = ({ file, text }: ConfigFile, sources: readonly ConfigFile[]): boolean =>
  /^apiVersion:/m.test(text) &&
  sources.some((other) => other.file !== file && other.text.includes(basename(file)))

/** Detects a Kubernetes manifest, so that an unused manifest left in /etc/muster does not prevent startup. */
const hasOnlyObjects = ({ text }: ConfigFile): boolean =>
  mentionsTopLevelKey(text, ['apiVersion']) &&
  mentionsTopLevelKey(text, ['kind']) &&
  !mentionsTopLevelKey(text, KNOWN_BLOCKS)

/** Users may keep Kubernetes manifests among the configuration files. Those may be larger, and encrypted. */
function readSource(
  { file, isFound }: CandidateFile,
  text: string | undefined,
  errors: ConfigIssue[],
): ConfigFile | null {
  if (text !== undefined && !existsSync(file)) {
    return { file, text, isDiscovered: isFound, isWorldReadable: false, brokenLine: null }
  }

  const source = readConfigFile(file, true, [], NO_LOCATION, MANIFEST_BYTES_MAX)
  return source !== null && hasOnlyObjects(source)
    ? { ...source, isDiscovered: isFound }
    : readConfigFile(file, isFound, errors)
}

interface CandidateFile {
  readonly file: string
  /** Whether the file is in a directory that other programs use too. It becomes `ConfigFile.isDiscovered`. */
  readonly isFound: boolean
}

const explicitSources = (files: readonly string[]): CandidateFile[] =>
  files.map((file) => ({ file, isFound: false }))

function defaultSources(root: string): CandidateFile[] {
  const { local: localFiles, cloud: cloudFiles } = defaultFiles(root)
  return [
    ...localFiles.map((file) => ({ file, isFound: false })),
    ...cloudFiles.map((file) => ({ file, isFound: true })),
  ]
}

/** Rejects top-level keys other than `muster:`, except in a cloud-config, so that no setting is silently ignored. */
export function checkTopKeys(document: ConfigDocument, errors: ConfigIssue[]): void {
  if (document.isCloudConfig) return

  const { misspelledHeaderLine } = document
  const headerNote =
    misspelledHeaderLine === null ? '' : `, but line ${misspelledHeaderLine} is spelled differently`
  const misplacedKeys = [...new Set(document.topKeys())].filter((key) => key !== 'muster')
  for (const key of misplacedKeys.slice(0, REPORTED_KEYS_MAX)) {
    errors.push({
      ...document.locationOf([key]),
      key: formatKeyPath([key]),
      message: 'this key is outside the `muster:` block, so muster cannot use it',
      hint: hintForMisplacedKey(key, `must begin with the line #cloud-config${headerNote}`),
    })
  }

  const firstUnreportedKey = misplacedKeys[REPORTED_KEYS_MAX]
  if (firstUnreportedKey === undefined) return
  const message = `and ${misplacedKeys.length - REPORTED_KEYS_MAX} more keys from here on are outside the \`muster:\` block`
  errors.push({
    ...document.locationOf([firstUnreportedKey]),
    message,
    hint: 'check that you specified the correct file',
  })
}

function hintForMisplacedKey(key: string, headerAdvice: string): string {
  if (resemblesMuster(key)) return 'did you mean `muster:`?'
  if (KAIROS_BLOCKS.includes(key)) return `a file with Kairos’ blocks ${headerAdvice}`
  if ([...RECIPE_KEYS, ...MACHINE_KEYS].includes(key)) {
    return `a file with \`${key}:\` at the top ${headerAdvice}`
  }
  return `put it under \`muster:\`; a file that other programs read too ${headerAdvice}`
}

const resemblesMuster = (key: string): boolean => distance('muster', key.toLowerCase().slice(0, 16)) <= 2

function missingBlockError(document: ConfigDocument): ConfigIssue {
  const misplacedConfigError = legacyTokenBlockError(document) ?? embeddedConfigError(document)
  if (misplacedConfigError !== null) return misplacedConfigError

  const misspelledKey = document.topKeys().find(resemblesMuster)
  return {
    ...document.locationOf(misspelledKey === undefined ? [] : [misspelledKey]),
    key: misspelledKey === undefined ? null : formatKeyPath([misspelledKey]),
    message: 'there is no `muster:` block in this file',
    hint:
      misspelledKey === undefined
        ? 'add that block, or do not pass this file to muster'
        : 'did you mean `muster:`?',
  }
}
